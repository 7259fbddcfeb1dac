//! `stead addons`: what minikube installs on request and Stead has built in.
//!
//! Guarantees: an addon is called enabled only if the cluster's objects say that it works.

mod wireguard;

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use stead_cli::flags::{Addons, Output};
use stead_client::{Client, profile};
use stead_json::{Value, json};

use super::service::localhost;
use crate::tell;
use crate::terminal::out;
use crate::terminal::table::Table;

const STORAGE_CLASS: &str = "/apis/storage.k8s.io/v1/storageclasses/standard";
const INGRESS_CLASSES: &str = "/apis/networking.k8s.io/v1/ingressclasses";
const INGRESS_CLASS: &str = "/apis/networking.k8s.io/v1/ingressclasses/nginx";
const IS_DEFAULT_INGRESS_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";
/// On the namespace `kube-system`: the server has an Ingress controller, and has made its class once.
const HAS_INGRESS: &str = "stead.local/ingress-class";
const SYSTEM: &str = "/api/v1/namespaces/kube-system";
/// On the namespace `kube-system`: where the image registry serves.
const REGISTRY_PORT: &str = "stead.local/registry-port";
/// The first port that a registry takes, and how many it may try: other clusters of the machine have registries, too.
const REGISTRY_PORTS: std::ops::Range<u16> = 5000..5100;
const REGISTRY_HOSTING: &str = "/api/v1/namespaces/kube-public/configmaps/local-registry-hosting";
/// The class that minikube's tutorial on snapshots names.
const SNAPSHOT_CLASS: &str = "/apis/snapshot.storage.k8s.io/v1/volumesnapshotclasses/csi-hostpath-snapclass";
const REGISTRY_WAIT: Duration = Duration::from_secs(20);
const LOOK_PAUSE: Duration = Duration::from_millis(50);
const METRICS: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.metrics.k8s.io";
const IS_DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Addon {
    CsiHostpath,
    Dashboard,
    DefaultStorageClass,
    Ingress,
    MetalLb,
    MetricsServer,
    Registry,
    StorageProvisioner,
    LocalPath,
    VolumeSnapshots,
    WireGuard,
}

impl Addon {
    /// In the order of their names.
    const ALL: [Addon; 11] = [
        Addon::CsiHostpath,
        Addon::Dashboard,
        Addon::DefaultStorageClass,
        Addon::Ingress,
        Addon::MetalLb,
        Addon::MetricsServer,
        Addon::Registry,
        Addon::StorageProvisioner,
        Addon::LocalPath,
        Addon::VolumeSnapshots,
        Addon::WireGuard,
    ];

    fn name(self) -> &'static str {
        match self {
            Addon::CsiHostpath => "csi-hostpath-driver",
            Addon::MetalLb => "metallb",
            Addon::LocalPath => "storage-provisioner-rancher",
            Addon::VolumeSnapshots => "volumesnapshots",
            Addon::Dashboard => "dashboard",
            Addon::DefaultStorageClass => "default-storageclass",
            Addon::Ingress => "ingress",
            Addon::MetricsServer => "metrics-server",
            Addon::Registry => "registry",
            Addon::StorageProvisioner => "storage-provisioner",
            Addon::WireGuard => "wireguard",
        }
    }

    fn of_name(name: &str) -> Result<Addon> {
        let Some(addon) = Addon::ALL.into_iter().find(|addon| addon.name() == name) else {
            let all = Addon::ALL.map(Addon::name).join(", ");
            bail!("'{name}' is not a valid addon; there are {all}");
        };
        Ok(addon)
    }

    fn is_enabled(self, data_dir: &Path) -> Result<bool> {
        Ok(match self {
            Addon::Registry => registry_port(data_dir)?.is_some(),
            Addon::DefaultStorageClass => Client::new(data_dir)
                .find(STORAGE_CLASS)?
                .is_some_and(|class| class["metadata"]["annotations"][IS_DEFAULT_CLASS] == "true"),
            Addon::Ingress => Client::new(data_dir).find(INGRESS_CLASS)?.is_some(),
            Addon::MetricsServer => Client::new(data_dir).find(METRICS)?.is_some(),
            Addon::WireGuard => wireguard::is_enabled(data_dir)?,
            // They are part of the binary.
            Addon::Dashboard
            | Addon::StorageProvisioner
            | Addon::CsiHostpath
            | Addon::MetalLb
            | Addon::LocalPath
            | Addon::VolumeSnapshots => true,
        })
    }
}

/// Performs `stead addons …`.
///
/// # Errors
/// When the cluster is down, there is no such addon, or it cannot be changed.
pub fn run(command: &Addons) -> Result<()> {
    match command {
        Addons::List { cluster, output } => list(&cluster.data_dir, *output),
        Addons::Enable { name, cluster } => enable(&cluster.data_dir, name),
        Addons::Disable { name, cluster } => disable(&cluster.data_dir, Addon::of_name(name)?),
    }
}

fn list(data_dir: &Path, output: Option<Output>) -> Result<()> {
    let own = profile::name_of(data_dir).map_or_else(|| data_dir.display().to_string(), str::to_owned);
    let mut table = Table::new(&["Addon Name", "Profile", "Status", "Maintainer"]);
    let mut report = json!({});
    for addon in Addon::ALL {
        let is_enabled = addon.is_enabled(data_dir)?;
        let status = if is_enabled { "enabled" } else { "disabled" };
        report[addon.name()] = json!({"Profile": own, "Status": status});

        table.row([addon.name().into(), own.clone(), status.into(), "built in".into()]);
    }
    match output {
        Some(Output::Json) => tell!("{report}"),
        None => out::text(format_args!("{table}")),
    }
    Ok(())
}

/// Performs `stead addons enable`.
///
/// # Errors
/// When Stead has no such addon.
pub fn enable(data_dir: &Path, name: &str) -> Result<()> {
    let addon = Addon::of_name(name)?;
    match addon {
        Addon::Dashboard => tell!("* To open it, run: stead dashboard{}", profile::place(data_dir)),
        Addon::CsiHostpath => tell!("* Built in: claims of the class csi-hostpath-sc get volumes, with snapshots"),
        Addon::LocalPath => tell!("* Built in: claims of the class local-path get volumes"),
        Addon::MetalLb => tell!("* Built in: LoadBalancer Services get addresses from `stead up --load-balancer-cidr`"),
        Addon::VolumeSnapshots => tell!("* Built in: the kinds of snapshots and their controller"),
        _ => {}
    }
    if matches!(addon, Addon::CsiHostpath | Addon::VolumeSnapshots)
        && Client::new(data_dir).find(SNAPSHOT_CLASS)?.is_none()
    {
        let class = json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotClass",
            "metadata": {"name": "csi-hostpath-snapclass"}, "driver": "hostpath.csi.k8s.io", "deletionPolicy": "Delete"});
        apply(data_dir, SNAPSHOT_CLASS, &class)?;
    }
    if !addon.is_enabled(data_dir)? {
        match addon {
            Addon::Ingress => enable_ingress(data_dir)?,
            Addon::Registry => enable_registry(data_dir)?,
            Addon::WireGuard => wireguard::enable(data_dir)?,
            Addon::DefaultStorageClass => apply(data_dir, STORAGE_CLASS, &default_class(true))?,
            _ => bail!("the cluster has no {name}: it works on nodes that run containers; `stead node add` adds one"),
        }
    }
    if addon == Addon::Ingress {
        localhost::name_way_in(data_dir);
    }
    if addon == Addon::Registry
        && let Some(port) = registry_port(data_dir)?
    {
        // Tools such as Tilt find the registry through it (KEP-1755).
        let data = json!({"localRegistryHosting.v1": format!("host: \"localhost:{port}\"\n")});
        apply(
            data_dir,
            REGISTRY_HOSTING,
            &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "local-registry-hosting"}, "data": data}),
        )?;
        tell!("* Push images to localhost:{port}/NAME, and name them so in manifests");
    }
    tell!("* The '{name}' addon is enabled");
    Ok(())
}

fn disable(data_dir: &Path, addon: Addon) -> Result<()> {
    let client = Client::new(data_dir);
    let name = addon.name();
    if addon.is_enabled(data_dir)? {
        match addon {
            Addon::Ingress => client.delete_if_present(INGRESS_CLASS)?,
            Addon::Dashboard => tell!("* The dashboard runs only while `stead dashboard` does"),
            Addon::Registry => {
                client.delete_if_present(REGISTRY_HOSTING)?;
                set_registry_port(data_dir, None)?;
            }
            Addon::WireGuard => wireguard::disable(data_dir)?,
            Addon::DefaultStorageClass => apply(data_dir, STORAGE_CLASS, &default_class(false))?,
            Addon::StorageProvisioner => bail!(
                "'{name}' is built in and cannot be disabled; `stead addons disable default-storageclass` has claims without a class \
                 wait for another"
            ),
            _ => bail!("'{name}' is built in and cannot be disabled; it does no work unless somebody asks"),
        }
    }
    tell!("* The '{name}' addon is disabled");
    Ok(())
}

fn registry_port(data_dir: &Path) -> Result<Option<u16>> {
    Ok(system_annotation(data_dir, REGISTRY_PORT)?.and_then(|port| port.parse().ok()))
}

fn set_registry_port(data_dir: &Path, port: Option<u16>) -> Result<()> {
    annotate_system(data_dir, REGISTRY_PORT, port.map(|port| port.to_string()).as_deref())
}

fn system_annotation(data_dir: &Path, name: &str) -> Result<Option<String>> {
    let system = Client::new(data_dir).find(SYSTEM)?.unwrap_or_default();
    Ok(system["metadata"]["annotations"][name].as_str().map(str::to_owned))
}

fn annotate_system(data_dir: &Path, name: &str, value: Option<&str>) -> Result<()> {
    let patch = json!({"metadata": {"annotations": {name: value}}});
    Ok(Client::new(data_dir).patch(SYSTEM, &patch)?)
}

/// Has the server listen at a port that is free, and waits until the registry answers.
fn enable_registry(data_dir: &Path) -> Result<()> {
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let (first, last) = (REGISTRY_PORTS.start, REGISTRY_PORTS.end - 1);
    let port = REGISTRY_PORTS.into_iter().find(is_free);
    let port = port.with_context(|| format!("the ports {first} to {last} are all taken"))?;
    set_registry_port(data_dir, Some(port))?;
    if localhost::is_needed(data_dir) {
        localhost::forward(data_dir, localhost::ADDRESS, &port.into())?;
    }
    tell!("* Verifying registry addon...");
    let begun = Instant::now();
    while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
        if begun.elapsed() > REGISTRY_WAIT {
            set_registry_port(data_dir, None)?;
            bail!("no registry answers at port {port}; `stead logs` tells why");
        }
        std::thread::sleep(LOOK_PAUSE);
    }
    Ok(())
}

/// Makes the class again that a new cluster has: the controller serves while it is there.
fn enable_ingress(data_dir: &Path) -> Result<()> {
    if system_annotation(data_dir, HAS_INGRESS)?.is_none() {
        let place = profile::place(data_dir);
        bail!(
            "the server that runs is of a version without an Ingress controller; this starts the present one: stead down \
             --keep-containers{place} && stead up{place}"
        );
    }
    let classes = Client::new(data_dir).get(INGRESS_CLASSES)?;
    let mut others = classes["items"].as_array().into_iter().flatten();
    let has_default = others.any(|class| class["metadata"]["annotations"][IS_DEFAULT_INGRESS_CLASS] == "true");
    // The marks by which Helm takes over what it did not make: the chart of ingress-nginx has a class of this name.
    let annotations = json!({IS_DEFAULT_INGRESS_CLASS: (!has_default).to_string(),
        "meta.helm.sh/release-name": "ingress-nginx", "meta.helm.sh/release-namespace": "ingress-nginx"});
    let labels = json!({"app.kubernetes.io/managed-by": "Helm"});
    let class = json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": {"name": "nginx", "labels": labels, "annotations": annotations},
        "spec": {"controller": "k8s.io/ingress-nginx"}});
    apply(data_dir, INGRESS_CLASS, &class)
}

/// The class as a new cluster has it, or no longer the default one.
fn default_class(is_default: bool) -> Value {
    json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {"name": "standard", "annotations": {IS_DEFAULT_CLASS: is_default.to_string()}},
        "provisioner": "stead.local/directory", "reclaimPolicy": "Delete", "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true})
}

fn apply(data_dir: &Path, path: &str, object: &Value) -> Result<()> {
    Client::new(data_dir).apply(&format!("{path}?fieldManager=stead&force=true"), object)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_lists_the_known_ones() {
        assert_eq!(Addon::of_name("ingress").unwrap(), Addon::Ingress);
        let told = Addon::of_name("ingres").unwrap_err().to_string();
        assert!(
            told.starts_with("'ingres' is not a valid addon; there are csi-hostpath-driver, dashboard, default-storageclass, ingress, "),
            "{told}"
        );
        let names = Addon::ALL.map(Addon::name);
        assert!(names.is_sorted(), "{names:?}");
    }
}
