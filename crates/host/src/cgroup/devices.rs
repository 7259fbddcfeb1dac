//! Which devices a container may open, on cgroup v1 and v2.
//!
//! Guarantees: the rules are in force before the container's command starts, and apply to every process that joins the
//! container later. They also apply to device nodes that the container creates itself, so containers may keep
//! CAP_MKNOD, as with other runtimes.
//! Upstream: the default device lists of container runtimes; cgroup-v1/devices.rst and `struct bpf_cgroup_dev_ctx` in
//! the kernel.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use libcontainer::oci_spec::runtime::Spec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};

use crate::cgroup::Cgroups;
use crate::container::spec::DeviceNode;
use crate::sys;

/// null, zero, full, random, urandom, tty, ptmx and the terminals of devpts. Not 5:1: `/dev/console` of a container is
/// one of its own terminals, while 5:1 is the console of the machine.
const DEFAULT: [(u32, Option<u32>); 8] =
    [(1, Some(3)), (1, Some(5)), (1, Some(7)), (1, Some(8)), (1, Some(9)), (5, Some(0)), (5, Some(2)), (136, None)];

/// More devices than any machine has. Every privileged container gets a node for each of them.
const DEVICES_MAX: usize = 16_384;

/// `linux.resources.devices` of `config.json`; later rules override earlier ones. Any device node may be created: the
/// rules restrict who can open it.
pub fn oci(is_privileged: bool, given: &[DeviceNode]) -> Vec<Value> {
    if is_privileged {
        return vec![json!({"allow": true, "access": "rwm"})];
    }
    let mut rules = vec![json!({"allow": false, "access": "rwm"})];
    rules.extend(["b", "c"].map(|kind| json!({"allow": true, "type": kind, "access": "m"})));
    rules.extend(DEFAULT.iter().map(|(major, minor)| {
        let mut rule = json!({"allow": true, "type": "c", "major": major, "access": "rwm"});
        if let Some(minor) = minor {
            rule["minor"] = json!(minor);
        }
        rule
    }));
    rules.extend(given.iter().map(|device| {
        let kind = if device.is_block { "b" } else { "c" };
        let access = if device.read_only { "rm" } else { "rwm" };
        json!({"allow": true, "type": kind, "major": device.major, "minor": device.minor, "access": access})
    }));
    rules
}

/// Applies the device rules of the bundle's `config.json` to the container's cgroup. libcontainer's own rules are less
/// strict on v1, and it applies none on v2.
pub fn enforce(cgroups: &Cgroups, group: &str, config: &Spec) -> io::Result<()> {
    let resources = config.linux().as_ref().and_then(|linux| linux.resources().as_ref());
    let rules: Vec<Rule> =
        resources.and_then(|all| all.devices().as_ref()).into_iter().flatten().map(Rule::of).collect();
    // A privileged container: nothing is denied. In a user namespace, nobody can create a device node.
    if rules.iter().all(|rule| rule.allow) || stead_io::user::is_mapped() {
        return Ok(());
    }
    let Some(dir) = cgroups.controller_dir("devices", group) else { return Ok(()) };
    if !cgroups.is_v2 {
        return rules.iter().try_for_each(|rule| {
            let file = if rule.allow { "devices.allow" } else { "devices.deny" };
            fs::write(dir.join(file), rule.text())
        });
    }
    let program = load(&rules)?;
    sys::attach_device_program(File::open(&dir)?.as_fd(), program.as_fd())
        .map_err(|e| io::Error::new(e.kind(), format!("attach device rules to {}: {e}", dir.display())))
}

/// Whether this kernel can enforce device rules.
pub fn are_supported(cgroups: &Cgroups) -> bool {
    if cgroups.is_v2 { load(&[]).is_ok() } else { cgroups.controller_dir("devices", "").is_some() }
}

fn load(rules: &[Rule]) -> io::Result<OwnedFd> {
    let program = program(rules);
    let loaded = sys::load_device_program(&program).or_else(|_| {
        // Before Linux 5.11 BPF programs count against RLIMIT_MEMLOCK, which may be too low.
        let own = getrlimit(Resource::Memlock);
        setrlimit(Resource::Memlock, Rlimit { current: None, maximum: None })?;
        let loaded = sys::load_device_program(&program);
        setrlimit(Resource::Memlock, own)?;
        loaded
    });
    loaded.map_err(|e| io::Error::new(e.kind(), format!("load device rules: {e}")))
}

/// The machine's devices, for a privileged container; without those that every container gets its own version of.
pub fn of_machine() -> Vec<DeviceNode> {
    const OWN: [&str; 7] = ["pts", "shm", "fd", "mqueue", "console", "ptmx", ".udev"];
    let mut found = Vec::new();
    let mut directories = vec![PathBuf::from("/dev")];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let path = entry.path();
            // The device was removed in the meantime.
            let Ok(meta) = entry.metadata() else { continue };
            let is_own = directory == Path::new("/dev") && OWN.iter().any(|name| entry.file_name() == *name);
            if is_own || found.len() == DEVICES_MAX {
                continue;
            }
            if meta.is_dir() {
                directories.push(path);
            } else if meta.file_type().is_block_device() || meta.file_type().is_char_device() {
                found.push(DeviceNode::of(&meta, path.display().to_string()));
            }
        }
    }
    found
}

struct Rule {
    allow: bool,
    /// `b`, `c`, or `a` for both.
    kind: char,
    major: Option<u32>,
    minor: Option<u32>,
    access: String,
}

impl Rule {
    fn of(rule: &libcontainer::oci_spec::runtime::LinuxDeviceCgroup) -> Rule {
        use libcontainer::oci_spec::runtime::LinuxDeviceType;
        let number = |of: Option<i64>| of.and_then(|number| u32::try_from(number).ok());
        Rule {
            allow: rule.allow(),
            kind: match rule.typ() {
                Some(LinuxDeviceType::B) => 'b',
                Some(LinuxDeviceType::C | LinuxDeviceType::U) => 'c',
                _ => 'a',
            },
            major: number(rule.major()),
            minor: number(rule.minor()),
            access: rule.access().clone().unwrap_or_else(|| "rwm".into()),
        }
    }

    /// The rule in the format of `devices.allow` and `devices.deny` (v1).
    fn text(&self) -> String {
        let number = |of: Option<u32>| of.map_or("*".to_string(), |number| number.to_string());
        format!("{} {}:{} {}", self.kind, number(self.major), number(self.minor), self.access)
    }

    /// The instructions for one rule: each condition jumps to the next rule unless it is met. See [`program`] for the
    /// order of the registers.
    fn instructions(&self) -> Vec<u64> {
        let kind = match self.kind {
            'b' => Some(KIND_BLOCK),
            'c' => Some(KIND_CHARACTER),
            _ => None,
        };
        let bits = [('m', 1), ('r', 2), ('w', 4)];
        let open: u32 = bits.iter().filter(|(letter, _)| self.access.contains(*letter)).map(|(_, bit)| bit).sum();
        let mut code = vec![instruction(RETURN_VALUE, 0, 0, 0, u32::from(self.allow)), instruction(EXIT, 0, 0, 0, 0)];
        // In reverse order, because each jump has to know the distance to the next rule.
        let equal = [(MINOR, self.minor), (MAJOR, self.major), (KIND, kind)];
        for (register, number) in equal {
            if let Some(number) = number {
                code.insert(0, instruction(JUMP_UNLESS_EQUAL, register, 0, code.len(), number));
            }
        }
        // The kinds of access that were requested and that the rule does not include.
        code.insert(0, instruction(JUMP_UNLESS_EQUAL, SCRATCH, 0, code.len(), 0));
        code.insert(0, instruction(AND, SCRATCH, 0, 0, !open & 7));
        code.insert(0, instruction(COPY, SCRATCH, ACCESS, 0, 0));
        code
    }
}

const KIND_BLOCK: u32 = 1;
const KIND_CHARACTER: u32 = 2;

// Registers. The first one points to the `bpf_cgroup_dev_ctx` until everything has been loaded; it and the last one are
// free afterwards.
const CONTEXT: u8 = 1;
const KIND: u8 = 2;
const ACCESS: u8 = 3;
const MAJOR: u8 = 4;
const MINOR: u8 = 5;
const SCRATCH: u8 = 0;

// Opcodes of eBPF (Documentation/bpf/standardization/instruction-set.rst).
const READ_WORD: u8 = 0x61;
const AND: u8 = 0x54;
const SHIFT_RIGHT: u8 = 0x74;
const COPY: u8 = 0xbc;
const RETURN_VALUE: u8 = 0xb4;
const JUMP_UNLESS_EQUAL: u8 = 0x55;
const EXIT: u8 = 0x95;

/// Encodes one instruction: opcode, destination and source register, jump offset, immediate value.
fn instruction(operation: u8, target: u8, source: u8, offset: usize, number: u32) -> u64 {
    // A rule has eight instructions, so offsets stay far below the limit of 16 bits.
    u64::from(operation)
        | u64::from(target) << 8
        | u64::from(source) << 12
        | (offset as u64 & 0xffff) << 16
        | u64::from(number) << 32
}

/// A BPF program that returns 1 if access is allowed, else 0. The last matching rule decides, so the rules are tested
/// in reverse order.
fn program(rules: &[Rule]) -> Vec<u64> {
    let mut code = vec![
        instruction(READ_WORD, KIND, CONTEXT, 0, 0),
        instruction(READ_WORD, ACCESS, CONTEXT, 0, 0),
        instruction(READ_WORD, MAJOR, CONTEXT, 4, 0),
        instruction(READ_WORD, MINOR, CONTEXT, 8, 0),
        instruction(AND, KIND, 0, 0, 0xffff),
        instruction(SHIFT_RIGHT, ACCESS, 0, 0, 16),
    ];
    code.extend(rules.iter().rev().flat_map(Rule::instructions));
    code.extend([instruction(RETURN_VALUE, 0, 0, 0, 0), instruction(EXIT, 0, 0, 0, 0)]);
    code
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    fn device(major: u32, minor: u32) -> DeviceNode {
        DeviceNode { path: "/dev/x".into(), is_block: true, major, minor, read_only: true, mode: 0o660, uid: 0, gid: 0 }
    }

    fn rules(given: &[DeviceNode]) -> Vec<Rule> {
        oci(false, given).into_iter().map(|rule| Rule::of(&serde_json::from_value(rule).unwrap())).collect()
    }

    #[test]
    fn rules_are_written_in_the_format_of_cgroup_v1() {
        let disk = device(7, 250);
        let all: Vec<String> = rules(&[disk]).iter().map(Rule::text).collect();
        assert_eq!(all[..4], ["a *:* rwm", "b *:* m", "c *:* m", "c 1:3 rwm"]);
        assert_eq!(all[all.len() - 2..], ["c 136:* rwm", "b 7:250 rm"]);
    }

    /// Asks the kernel itself, in a v2 cgroup of the test's own and with nodes of devices that do not exist: the kernel
    /// denies access before it looks for the device.
    #[test]
    #[ignore = "needs root"]
    fn cgroup_v2_denies_every_device_without_a_rule() {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let root = mounts.lines().find(|line| line.contains(" - cgroup2 ")).and_then(|line| line.split(' ').nth(4));
        let root = root.expect("this test needs a mounted cgroup2, alone or beside version 1");
        let group = Path::new(root).join(format!("stead-device-rules-{}", std::process::id()));
        fs::create_dir(&group).unwrap();
        let program = load(&rules(&[device(240, 7)])).unwrap();
        sys::attach_device_program(File::open(&group).unwrap().as_fd(), program.as_fd()).unwrap();
        let dir = std::env::temp_dir().join(format!("stead-device-rules-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let script = "echo $$ > $0/cgroup.procs; cd $1; mknod given b 240 7; mknod other b 240 8; mknod char c 240 7
            for node in given other char; do (: < $node) 2>&1; done; (: >> given) 2>&1; : > /dev/null && echo null";
        let output = Command::new("/bin/sh").args(["-c", script]).args([&group, &dir]).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        fs::remove_dir_all(dir).unwrap();
        fs::remove_dir(group).unwrap();
        let refused: Vec<bool> = said.lines().map(|line| line.contains("not permitted")).collect();
        assert_eq!(refused, [false, true, true, true, false], "{said}{}", String::from_utf8_lossy(&output.stderr));
    }
}
