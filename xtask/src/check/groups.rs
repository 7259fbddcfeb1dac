//! The groups of tests that `cargo test` leaves out, each with what it needs.

use super::needs::Need::{self, Apt, Containers, File, Kubectl, Micromamba, NodeJs, Package, Python};

/// The unit tests that are marked `#[ignore = "needs …"]`.
pub const UNITS: &str = "units";
/// The others are the targets with `test = false`.
pub const SUITES: [&str; 6] = [UNITS, "kubectl", "machine", "clients", "package", "system"];

pub struct Group {
    pub name: &'static str,
    /// Beginnings of `SUITE::TEST`, separated by white space. A test runs if all groups that name it can, and counts
    /// for the last of them.
    pub tests: &'static str,
    pub needs: &'static [Need],
    /// It runs only in CI and with `--long`.
    pub compares_with_peer: bool,
}

impl Group {
    pub fn has(&self, test: &str) -> bool {
        self.tests.split_whitespace().any(|start| test.starts_with(start))
    }
}

const fn group(name: &'static str, tests: &'static str, needs: &'static [Need]) -> Group {
    Group { name, tests, needs, compares_with_peer: false }
}

const fn program(name: &'static str) -> Need {
    Package(name, name)
}

const BUSYBOX: Need = Package("busybox-static", "/bin/busybox");
const NGINX: Need = Package("nginx-light", "/usr/sbin/nginx");
const NFT: Need = Package("nftables", "nft");
const ETCD: Need = Package("etcd-server", "/usr/bin/etcd");
const ATTR: Need = Package("attr", "setfattr");
const ACL: Need = Package("acl", "setfacl");
const DNSMASQ: Need = Package("dnsmasq-base", "dnsmasq");
const HTPASSWD: Need = Package("apache2-utils", "htpasswd");

pub const ALL: &[Group] = &[
    group(
        "units with root or programs",
        "units::",
        &[
            Containers,
            NGINX,
            NFT,
            ATTR,
            ACL,
            Package("xfsprogs", "mkfs.xfs"),
            File("/dev/loop-control"),
            program("iptables"),
            program("restic"),
            program("curl"),
            program("openssl"),
        ],
    ),
    group("streams of kubectl", "kubectl::", &[Kubectl]),
    group(
        "whole system",
        "machine:: clients:: package:: system::",
        &[
            Containers,
            Kubectl,
            BUSYBOX,
            NFT,
            NGINX,
            Package("iproute2", "ip"),
            Package("bind9-dnsutils", "dig"),
            Package("procps", "pgrep"),
            program("iptables"),
            program("curl"),
            program("openssl"),
            program("python3"),
            program("jq"),
            Package("protobuf-compiler", "protoc"),
        ],
    ),
    group(
        "registries",
        "machine:: system::pulls:: system::registry:: system::replacements:: system::lessons:: system::containerd:: \
         system::umask:: clients::tutorials::",
        &[program("docker-registry"), program("skopeo"), program("zstd"), HTPASSWD, DNSMASQ],
    ),
    group(
        "image builds",
        "system::replacements::images_come",
        &[program("buildah"), Package("netavark", "/usr/libexec/podman/netavark")],
    ),
    group(
        "several servers",
        "system::alerts:: system::day_two:: system::etcd_releases:: system::examples:: system::failover:: system::health:: \
         system::losses:: system::noderights:: system::oidc:: system::own_etcd:: system::recovery:: system::repositories:: \
         system::servers:: system::site_addresses:: system::tenants:: system::upgrades:: system::paths::a_server",
        &[ETCD, Package("etcd-client", "etcdctl")],
    ),
    group(
        "disks and backups",
        "system::adversity:: system::data_ system::set_volumes:: system::volume system::named_disks:: system::hangs:: system::restores:: \
         system::cluster_hooks:: system::drills:: system::repositor system::reboot::",
        &[
            File("/dev/loop-control"),
            Package("e2fsprogs", "mkfs.ext4"),
            Package("xfsprogs", "mkfs.xfs"),
            Package("bindfs", "bindfs"),
            Package("btrfs-progs", "mkfs.btrfs"),
            Package("systemd", "systemd-analyze"),
            program("restic"),
            program("patchelf"),
            ATTR,
            ACL,
        ],
    ),
    group(
        "without root",
        "system::rootless:: system::image_store::",
        &[Package("uidmap", "newuidmap"), program("slirp4netns"), Package("passt", "pasta"), DNSMASQ],
    ),
    group("packages, firewalls, alert rules", "package:: system::firewalls:: system::alerts::each_rule", &[Apt]),
    group(
        "databases",
        "clients::patroni:: clients::postgres:: clients::tutorials:: system::examples:: system::traffic:: system::promises:: \
         system::sandboxes:: system::databases::",
        &[
            Apt,
            Package("postgresql", "pg_ctlcluster"),
            program("patroni"),
            program("redis-server"),
            Package("etcd-server", "etcd"),
            Package("etcd-client", "etcdctl"),
            Package("libzookeeper-java", "/usr/share/java/zookeeper.jar"),
            Package("default-jre-headless", "/usr/lib/jvm/default-java"),
            program("ncat"),
        ],
    ),
    group("Python clients and Helm", "clients::python:: clients::helm::", &[Python, Package("python3-venv", "pip3")]),
    group(
        "CSI and device plugins",
        "clients::csi:: clients::device_plugin::",
        &[Apt, Package("python3-grpcio", "/usr/lib/python3/dist-packages/grpc")],
    ),
    group("JavaScript client", "clients::node::", &[NodeJs]),
    group("dashboard", "system::dashboard::", &[NodeJs, program("chromium")]),
    group(
        "MinIO, Prometheus, kuberc",
        "system::repositories::a_spread_set system::repositories::a_retained_volume \
         system::repositories::the_earlier_form system::repository_model:: system::monitoring:: \
         system::volume_files::the_preferences system::databases:: system::promises::",
        &[Micromamba],
    ),
    Group {
        name: "comparisons with peers",
        tests: "system::apiserver:: system::kubelet:: system::containerd::",
        needs: &[Apt, Micromamba, ETCD],
        compares_with_peer: true,
    },
];

/// What the tests of `--long` need beside all of the above.
pub const LONG_PACKAGES: &[&str] = &[
    "apparmor",
    "dbus-user-session",
    "drbd-utils",
    "kmod",
    "mariadb-backup",
    "mariadb-server",
    "maven",
    "mmdebstrap",
    "nfs-kernel-server",
    "pgbackrest",
    "qemu-system-x86",
    "rabbitmq-server",
    "zookeeper",
];
