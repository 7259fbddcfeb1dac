//! The flags of `minikube start`, for `stead start`. They are not in the help: who begins with Stead needs none.

use clap::Args;

use self::Verdict::{Needless, Refused, Renamed};

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub struct MinikubeFlags {
    /// Enabled once the cluster is up.
    #[arg(long, hide = true, value_delimiter = ',')]
    pub addons: Vec<String>,
    /// Why given flags change nothing, one line for each.
    #[arg(skip)]
    pub notes: Vec<String>,
}

enum Verdict {
    Renamed(&'static str),
    /// With the reason.
    Needless(&'static str),
    /// With what to do instead. Going on without it would give a script something else than it has asked for.
    Refused(&'static str),
}

/// Names that end with `=` take a value.
const FLAGS: &[(&str, Verdict)] = &[
    ("apiserver-port=", Renamed("--api-port")),
    ("apiserver-ips= apiserver-name= apiserver-names=", Renamed("--tls-san")),
    ("dns-domain=", Renamed("--domain")),
    ("service-cluster-ip-range=", Renamed("--service-cidr")),
    ("driver= vm-driver= d=", Needless("containers run on this machine itself")),
    ("cpus= memory= m= disk-size=", Needless("pods may use all of this machine; their requests and limits divide it")),
    ("kubernetes-version=", Needless("`stead version` names the version, which is always the same")),
    ("container-runtime= c= cri-socket= force-systemd docker-opt=", Needless("the runtime is built in")),
    ("docker-env=", Needless("pulls follow HTTPS_PROXY and NO_PROXY of the environment")),
    ("cni= network-plugin= enable-default-cni", Needless("the network is built in")),
    ("force", Needless("the server runs as root anyway")),
    ("mount", Needless("a node sees the directories of this machine")),
    (
        "mount-string= mount-9p-version= mount-gid= mount-ip= mount-msize= mount-options= mount-port= mount-type= mount-uid= nfs-share= \
         nfs-shares-root= disable-driver-mounts",
        Needless("a `hostPath` volume names a directory of this machine itself"),
    ),
    ("embed-certs", Needless("the kubeconfig always has the certificates")),
    ("cert-expiration=", Needless("certificates are renewed by themselves")),
    ("interactive", Needless("a start asks nothing")),
    ("delete-on-failure", Needless("a start deletes no data")),
    (
        "install-addons disable-metrics disable-optimizations auto-pause-interval=",
        Needless("what is built in does no work until it is used"),
    ),
    (
        "auto-update-drivers base-image= binary-mirror= cache-images image-mirror-country= image-repository= iso-url= preload \
         preload-source= bootstrapper= b=",
        Needless("a start downloads and installs nothing"),
    ),
    (
        "dns-proxy host-dns-resolver host-only-cidr= host-only-nic-type= hyperkit-vpnkit-sock= hyperkit-vsock-ports= \
         hyperv-external-adapter= hyperv-use-external-switch hyperv-virtual-switch= kvm-hidden kvm-network= kvm-numa-count= kvm-qemu-uri= \
         nat-nic-type= native-ssh network= no-vtx-check qemu-firmware-path= rosetta socket-vmnet-client-path= socket-vmnet-path= uuid= vm",
        Needless("there is no virtual machine"),
    ),
    (
        "add_dir_header alsologtostderr log_backtrace_at= log_dir= log_file= log_file_max_size= logtostderr one_output skip_headers \
         skip_log_headers stderrthreshold= v= vmodule= skip-audit user= trace= disable-coredns-log",
        Needless("`stead logs` prints the log, and --log-level makes it longer"),
    ),
    (
        "extra-config=",
        Refused("the components are built in; see --controllers, --eviction-hard, --pod-cidr and --audit-policy-file"),
    ),
    ("feature-gates=", Refused("the gates are fixed; look yours up in docs/compatibility.md, and leave the flag out")),
    ("download-only", Refused("there is nothing to download; leave this step out")),
    ("dry-run", Refused("`stead doctor` checks the machine, and `stead run FLAGS -- true` the flags")),
    ("extra-disks=", Refused("use --volume-disk, or claims with volumeMode: Block")),
    ("gpus= g= kvm-gpu", Refused("install the vendor's device plugin; a privileged pod sees the machine's devices")),
    ("keep-context", Refused("give the cluster a file of its own with --kubeconfig")),
    ("namespace=", Refused("run `kubectl config set-context --current --namespace NAME` afterwards")),
    ("no-kubernetes", Refused("the machine is this one; leave this step out")),
    ("output= o=", Refused("run `stead status -o json` afterwards")),
    ("ports=", Refused("node ports are open on this machine already, and --listen-address 127.0.0.1 adds Ingresses")),
    ("rootless", Refused("containers need root; --no-node runs the control plane without it")),
    ("ssh-ip-address= ssh-key= ssh-port= ssh-user=", Refused("run `stead up` on that machine")),
    ("static-ip= subnet=", Refused("a node has the first address of --pod-cidr, which stays")),
];

#[derive(Default)]
pub struct Translation {
    pub words: Vec<String>,
    pub notes: Vec<String>,
    pub refusal: Option<String>,
}

pub fn translate(args: &[String]) -> Translation {
    let (mut out, mut words) = (Translation::default(), args.iter());
    while let Some(word) = words.next() {
        let (flag, given) = word.split_once('=').map_or((word.as_str(), None), |(flag, value)| (flag, Some(value)));
        let is_it = |name: &&str| flag.starts_with('-') && name.trim_end_matches('=') == flag.trim_start_matches('-');
        let Some((name, verdict)) =
            FLAGS.iter().find_map(|(names, verdict)| Some((names.split(' ').find(is_it)?, verdict)))
        else {
            out.words.push(word.clone());
            continue;
        };
        let value = given.or_else(|| name.ends_with('=').then(|| words.next().map(String::as_str))?);
        match (verdict, value) {
            (_, None) if name.ends_with('=') => out.refusal = Some(format!("{flag} needs a value")),
            (Renamed(own), value) => out.words.push(format!("{own}={}", value.unwrap_or_default())),
            (Needless(why), None) => out.notes.push(format!("{flag} changes nothing: {why}")),
            (Needless(why), Some(value)) => out.notes.push(format!("{flag} {value} changes nothing: {why}")),
            // These are minikube's defaults.
            (Refused(_), Some("" | "false" | "0" | "text" | "default")) => {}
            (Refused(instead), _) => out.refusal = Some(format!("{flag} is not supported: {instead}")),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_is_renamed_explained_or_refused() {
        let of = |text: &str| translate(&Vec::from_iter(text.split(' ').map(str::to_owned)));
        let taken = of("--mount start --apiserver-port 8443 --dry-run=false -p vm");
        assert_eq!((taken.words.join(" "), taken.refusal), ("start --api-port=8443 -p vm".into(), None));
        assert_eq!(taken.notes, ["--mount changes nothing: a node sees the directories of this machine"]);
        assert_eq!(of("start -o json").refusal.unwrap(), "-o is not supported: run `stead status -o json` afterwards");
    }
}
