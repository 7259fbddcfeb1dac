//! What the administrator has decided about the pods of a node, by flags or in a file.

pub mod sysctls;

use self::sysctls::AllowedSysctls;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy {
    pub unsafe_sysctls: AllowedSysctls,
}
