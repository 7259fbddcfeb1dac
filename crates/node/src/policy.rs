//! What the administrator has decided about the pods of a node, by flags or in a file.

pub mod sysctls;
pub mod ulimits;

use self::sysctls::AllowedSysctls;
use self::ulimits::UlimitPolicy;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy {
    pub unsafe_sysctls: AllowedSysctls,
    pub ulimits: UlimitPolicy,
}
