//! What the administrator has decided about the pods of a node, by flags or in a file.

pub mod sysctls;
pub mod ulimits;

use self::sysctls::AllowedSysctls;
use self::ulimits::UlimitPolicy;
use crate::eviction::disk::ImageCollection;
use crate::eviction::gauge::EvictionPolicy;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy {
    pub unsafe_sysctls: AllowedSysctls,
    pub ulimits: UlimitPolicy,
    pub eviction: EvictionPolicy,
    pub images: ImageCollection,
}
