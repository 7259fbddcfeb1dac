//! A virtual machine with Debian's kernel, for what the kernel of a test machine may lack: NFS, project quotas, DRBD
//! and WireGuard.
//!
//! QEMU emulates it in software. It sees this machine's files through an overlay, so it changes none of them, and it
//! reaches no network. kubectl would take seconds to start there, so it runs on this machine and reaches the API
//! through a forwarded port.
//! It also shows that Stead runs on an older kernel and with cgroup v2 alone.

mod drbd;
mod machines;
mod nfs;
mod quotas;
mod rootless;
mod systemd;
mod wireguard;

use std::cell::RefCell;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::cluster::{Cluster, Outcome, binary};
use crate::processor::Processor;
use crate::{images, install};

/// Emulation is slow, and slower with other tests beside.
const WAIT_SECONDS: u32 = 170;

const QEMU: &str = "qemu-system-x86_64";

pub struct Guest {
    qemu: Command,
    process: RefCell<Child>,
    answers: RefCell<BufReader<ChildStdout>>,
    /// Runs kubectl on this machine. No cluster is started in it.
    pub host: Cluster,
    _processor: Option<Processor>,
}

impl Guest {
    /// Boots a machine whose working directory has the image `box:1` as `box.tar`.
    pub fn boot(name: &str) -> Guest {
        Guest::boot_with(name, "")
    }

    /// The same with more words on the kernel's command line.
    fn boot_with(name: &str, options: &str) -> Guest {
        let processor = Processor::take();
        let place = Cluster::new(name);
        let qemu = qemu_for(&place);
        Guest::start(place, qemu, Some(processor), options)
    }

    /// Boots systemd, with Stead's unit installed but not enabled. `modprobe nvme` connects the empty disk
    /// `/dev/nvme0n1`.
    pub fn boot_systemd(name: &str) -> Guest {
        let processor = Processor::take();
        let place = Cluster::new(name);
        place.sh("truncate -s 4G first.img second.img && mkfs.ext4 -q first.img").ok();
        let mut qemu = qemu_for(&place);
        let directory = place.dir.display();
        qemu.args(["-drive", &format!("file={directory}/first.img,format=raw,if=virtio")]);
        qemu.args(["-drive", &format!("file={directory}/second.img,format=raw,if=none,id=second")]);
        qemu.args(["-device", "nvme,drive=second,serial=second"]);
        Guest::start(place, qemu, Some(processor), &format!("NEXT=systemd.sh STEAD={}", binary().display()))
    }

    /// Has systemd shut the machine down, and boots it again.
    pub fn reboot(&mut self) {
        // The shutdown may or may not leave time for the answer.
        self.send("systemctl reboot");
        let process = self.process.get_mut();
        std::io::copy(self.answers.get_mut(), &mut std::io::sink()).expect("the pipe is read until QEMU ends");
        process.wait().expect("QEMU was started");
        let console = fs::read_to_string(self.host.dir.join("console")).expect("QEMU has written it");
        assert!(console.contains("reboot: Restarting system"), "{console}");
        *process = self.qemu.spawn().expect("it has started before");
        self.answers.replace(BufReader::new(process.stdout.take().expect("it is a pipe")));
        assert_eq!(self.answer(), "ready");
    }

    fn start(place: Cluster, mut qemu: Command, _processor: Option<Processor>, options: &str) -> Guest {
        let kernel = kernel();
        let image = images::archive(&place.dir, &images::busybox("box:1"));
        let root = "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap";
        // With two emulated processors the kernel has locked up. If it ever does with one, it panics, which ends the
        // test.
        let words = format!(
            "console=ttyS0 panic=-1 softlockup_panic=1 watchdog_thresh=60 mitigations=off quiet {options} KERNEL={} AGENT={}",
            kernel.display(),
            install::sources("guest").join("agent.sh").display()
        );
        let mut process = qemu
            .args("-accel tcg -cpu max -smp 1 -m 3G -nodefaults -display none -no-reboot".split(' '))
            .args(["-virtfs", root, "-append", &words, "-kernel", "vmlinuz", "-initrd", "initrd"])
            .args(["-serial", &format!("file:{}/console", place.dir.display()), "-serial", "stdio"])
            .current_dir(&kernel)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the package qemu-system-x86 is installed");
        let answers = RefCell::new(BufReader::new(process.stdout.take().expect("it is a pipe")));
        let guest = Guest { qemu, process: RefCell::new(process), answers, host: place, _processor };
        assert_eq!(guest.answer(), "ready");
        guest.sh(&format!("ln -s {} bin/stead && ln -s {} box.tar", binary().display(), image.display())).ok();
        guest
    }

    /// Starts a cluster in the directory `data`.
    pub fn up(&self) {
        self.sh("stead up --data-dir data --eviction-hard 'nodefs.available<1Mi' && stead image load box.tar --data-dir data").ok();
        self.connect();
    }

    /// Gives kubectl on this machine the context that `stead up` has written.
    fn connect(&self) {
        let config = self.sh("cat .kube/config").ok().replace(":6443", &format!(":{}", self.host.api_port));
        fs::write(self.host.kubeconfig(), config).expect("the scratch directory is writable");
    }

    /// Joins a second machine, `near`. The server is 192.168.1.1 on the link `lan`, and `near COMMAND` runs a command
    /// over there.
    pub fn join(&self) {
        self.sh(r#"set -e
            touch net uts; unshare --net=net --uts=uts sh -c 'hostname near; ip link set lo up'
            printf '#!/bin/sh\nexec nsenter --net=$HOME/net --uts=$HOME/uts "$@"' > bin/near; chmod +x bin/near
            ip link add lan up type veth peer name eth0 netns $HOME/net; ip address add 192.168.1.1/24 dev lan
            ip route add default via 192.168.1.254
            near sh -c 'ip address add 192.168.1.2/24 dev eth0; ip link set eth0 up; ip route add default via 192.168.1.254'"#)
            .ok();
        self.up();
        self.sh("near $(stead token create --print-join-command --data-dir data) --data-dir near").ok();
        self.sh("stead image load box.tar --data-dir near").ok();
        self.wait("node/node-0 node/near", "condition=Ready");
    }

    fn send(&self, command: &str) {
        let mut process = self.process.borrow_mut();
        writeln!(process.stdin.as_mut().expect("it is a pipe"), "{}", STANDARD.encode(command)).expect("QEMU runs");
    }

    pub fn sh(&self, command: &str) -> Outcome {
        self.send(command);
        let answer = self.answer();
        let [code, out, err] = answer.split(':').collect::<Vec<_>>()[..] else { panic!("{command}: {answer}") };
        let text = |part: &str| String::from_utf8_lossy(&STANDARD.decode(part).expect("it is base64")).into_owned();
        Outcome { command: command.into(), code: code.parse().expect("it is a number"), out: text(out), err: text(err) }
    }

    fn answer(&self) -> String {
        let mut line = String::new();
        let length = self.answers.borrow_mut().read_line(&mut line).expect("the answer is text");
        assert!(
            length > 0,
            "the machine ended:\n{}",
            fs::read_to_string(self.host.dir.join("console")).unwrap_or_default()
        );
        line.trim_end().into()
    }

    #[track_caller]
    pub fn wait(&self, objects: &str, condition: &str) {
        self.host.kubectl(&format!("wait {objects} --for='{condition}' --timeout={WAIT_SECONDS}s")).ok();
    }

    /// Repeats a shell command in the virtual machine until it succeeds, and returns its output.
    #[track_caller]
    pub fn eventually(&self, command: &str) -> String {
        let retry = format!("[ $SECONDS -lt {WAIT_SECONDS} ] || {{ cat last; exit 1; }}; sleep 0.5");
        self.sh(&format!("until {{ {command}; }} > last; do {retry}; done; cat last")).ok()
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        if std::thread::panicking() && self.process.borrow_mut().try_wait().is_ok_and(|status| status.is_none()) {
            eprintln!("{}", self.host.sh("kubectl get nodes,pods,pvc,pv -o wide; kubectl events | tail -30"));
            let logs = "tail -n 20 */stead.log; journalctl -u stead -n 30; dmesg | tail";
            // The machine may end meanwhile, and a panic that leaves this function would abort all tests.
            let _ = catch_unwind(AssertUnwindSafe(|| eprintln!("{}", self.sh(logs))));
        }
        let mut process = self.process.borrow_mut();
        let _ = process.kill().and_then(|()| process.wait());
    }
}

/// QEMU with a network that only forwards the API port of `place`.
fn qemu_for(place: &Cluster) -> Command {
    let forward = format!("hostfwd=tcp:127.0.0.1:{}-:6443", place.api_port);
    let mut qemu = Command::new(QEMU);
    qemu.args(["-nic", &format!("user,model=virtio-net-pci,restrict=on,ipv6=off,{forward}")]);
    qemu
}

/// A pod that sleeps, with the volume at `/data`.
pub fn pod(name: &str, node: &str, volume: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{name: {name}}}}}\nspec: {{nodeSelector: {{kubernetes.io/hostname: {node}}}, \
         terminationGracePeriodSeconds: 0, volumes: [{{name: data, {volume}}}], \
         containers: [{{name: box, image: 'box:1', command: [sleep, '9999'], volumeMounts: [{{name: data, mountPath: /data}}]}}]}}\n"
    )
}

/// The directory with `vmlinuz`, `initrd` and the modules. The package is unpacked there, not installed.
fn kernel() -> PathBuf {
    let script = install::sources("guest").join("kernel.sh");
    install::installed("kernel", &script, |place: &Path| {
        fs::create_dir_all(place).expect("the target directory is writable");
        install::run(Command::new("bash").arg(&script).current_dir(place));
    })
}
