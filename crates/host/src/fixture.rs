//! Minimal values for the tests of this crate.

use std::path::{Path, PathBuf};

use stead_node::action::{ContainerRef, ContainerSpec, Resources, Security, TerminationMessage};

use crate::record::SandboxRecord;

pub fn container(pod: &str, name: &str, attempt: u32) -> ContainerSpec {
    ContainerSpec {
        has_fence: false,
        container: ContainerRef { pod: pod.into(), name: name.into(), attempt },
        image_id: String::new(),
        command: vec![],
        args: vec![],
        env: vec![],
        file_values: vec![],
        working_dir: None,
        mounts: vec![],
        devices: vec![],
        filled_claims: Vec::new(),
        device_requests: vec![],
        etc_hosts: None,
        security: Security::default(),
        resources: Resources::default(),
        ulimits: stead_node::policy::ulimits::UlimitPolicy::default().of_pod("").unwrap(),
        single_process_oom_kill: false,
        log_rotation: Default::default(),
        oom_score_adj: 0,
        process_namespace_of: None,
        tty: false,
        stdin: false,
        stdin_once: false,
        termination_message: TerminationMessage {
            path: "/dev/termination-log".into(),
            fallback_to_logs_on_error: false,
        },
    }
}

pub fn sandbox_record(uid: &str) -> SandboxRecord {
    SandboxRecord {
        uid: uid.into(),
        namespace: "default".into(),
        name: "web-0".into(),
        attempt: 0,
        ip: None,
        netns: None,
        hostname: "web-0".into(),
        host_network: false,
        host_pid: false,
        host_ipc: false,
        share_pid: false,
        created_at: jiff::Timestamp::UNIX_EPOCH,
        boot_id: String::new(),
        ready: true,
    }
}

/// A directory that is removed with the value.
pub struct Scratch(PathBuf);

impl Scratch {
    pub fn new(name: &str) -> Scratch {
        let path = std::env::temp_dir().join(format!("stead-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).unwrap();
        Scratch(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
