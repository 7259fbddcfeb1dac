//! The security settings of a container, as the machine applies them.

/// The merged securityContext of pod and container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Security {
    /// `None`: the image's user.
    pub run_as_user: Option<u32>,
    pub run_as_group: Option<u32>,
    /// `supplementalGroups` and `fsGroup`, to which the user's groups in the image are added.
    pub supplementary_groups: Vec<u32>,
    /// `supplementalGroupsPolicy: Strict`: the user's groups in the image are not added.
    pub strict_groups: bool,
    pub privileged: bool,
    /// Added to or dropped from the runtime's default set. Names with or without `CAP_`, or `ALL`.
    pub capabilities_add: Vec<String>,
    pub capabilities_drop: Vec<String>,
    pub read_only_root: bool,
    /// `allowPrivilegeEscalation: false`.
    pub no_new_privileges: bool,
    pub seccomp: Seccomp,
    pub app_armor: AppArmor,
    /// `seLinuxOptions` as `user:role:type:level`. Empty parts get the runtime's defaults.
    pub selinux_label: Option<String>,
    /// `procMount: Unmasked`.
    pub unmasked_proc: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum AppArmor {
    /// The runtime's default profile, if the machine has loaded it.
    #[default]
    Unset,
    Unconfined,
    RuntimeDefault,
    /// A profile that the machine has loaded.
    Localhost(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Seccomp {
    #[default]
    Unconfined,
    RuntimeDefault,
    /// A profile file on the node, relative to `seccomp/` in the data directory.
    Localhost(String),
}
