//! Describes the annotations that users set. The page also lists every other name that the code declares, so a new
//! annotation cannot stay out of the manual.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

const SET_OPTIONS: &str = "crates/kinds/src/statefulset/options.rs";
const INTRODUCTION: &str = "\
# Annotations

These annotations turn on what Stead adds to Kubernetes. Other clusters ignore them. Each value is a string, so write
`\"true\"` and `\"60\"` with quotes in YAML. The [annotations of ingress-nginx](ingress-annotations.md) have their own page.
";
const OTHERS: &str = "
## Names that Stead writes

Stead keeps its own records in annotations, labels, finalizers and taints, and names its provisioners and controllers,
under the same prefix. Leave these as they are, unless a page of this manual tells you to change one.

";

struct Place {
    heading: &'static str,
    annotations: &'static [Annotation],
}

struct Annotation {
    name: &'static str,
    values: &'static str,
    default: &'static str,
    effect: &'static str,
    /// The page of the manual that explains it.
    page: &'static str,
}

pub fn page() -> Result<String> {
    let mut others = declared_names()?;
    let mut text = INTRODUCTION.to_owned();
    for place in PLACES {
        text += &format!("\n## {}\n\n| annotation | values | default | effect |\n|---|---|---|---|\n", place.heading);
        for Annotation { name, values, default, effect, page } in place.annotations {
            ensure!(others.remove(*name), "no code reads the annotation {name}");
            text += &format!("| [`stead.local/{name}`]({page}) | {values} | {default} | {effect} |\n");
        }
    }
    let others: Vec<String> = others.iter().map(|name| format!("`{name}`")).collect();
    Ok(format!("{text}{OTHERS}{}.\n", others.join(",\n")))
}

/// Returns the names of all constants with Stead's prefix, and the options of StatefulSets.
fn declared_names() -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::from_iter(super::names_after(SET_OPTIONS, "            \"")?);
    for file in crate::tidy::sources(Path::new("crates"))? {
        for rest in fs::read_to_string(file)?.split(": &str = \"stead.local/").skip(1) {
            names.extend(rest.split('"').next().map(str::to_owned));
        }
    }
    // The API version and the built-in image have the prefix too.
    names.retain(|name| !name.is_empty() && name.chars().all(|c| c.is_ascii_lowercase() || c == '-'));
    Ok(names)
}

const PLACES: &[Place] = &[
    Place {
        heading: "On a StatefulSet",
        annotations: &[
            Annotation {
                name: "paused",
                values: "`true`, `false`",
                default: "`false`",
                effect: "Stops a rollout before its next pod.",
                page: "statefulset.md",
            },
            Annotation {
                name: "progress-deadline-seconds",
                values: "seconds, from 1",
                default: "none",
                effect: "Reports a rollout that makes no progress for this long.",
                page: "statefulset.md#rollouts-that-go-wrong",
            },
            Annotation {
                name: "auto-rollback",
                values: "`true`, `false`",
                default: "`false`",
                effect: "Puts the last good template back after that deadline, which has to be set.",
                page: "statefulset.md#rollouts-that-go-wrong",
            },
            Annotation {
                name: "rollback-passes-partition",
                values: "`true`, `false`",
                default: "`false`",
                effect: "Lets a rollback also replace the withdrawn pods below the partition.",
                page: "statefulset.md",
            },
            Annotation {
                name: "leader-label",
                values: "a label selector",
                default: "`role=primary` with `switchover` or `update-order`, otherwise none",
                effect: "Selects the pod that leads, so that a rollout updates it alone.",
                page: "statefulset.md#leaders",
            },
            Annotation {
                name: "update-order",
                values: "`LeaderLast`, `LeaderFirst`",
                default: "`LeaderLast`",
                effect: "Says when the leader is updated.",
                page: "statefulset.md#leaders",
            },
            Annotation {
                name: "switchover",
                values: "a shell command, or a JSON list",
                default: "none",
                effect: "Runs in the leader before it is stopped.",
                page: "statefulset.md#leaders",
            },
            Annotation {
                name: "update-policy",
                values: "`Recreate`, `InPlaceIfPossible`",
                default: "`Recreate`",
                effect: "Says whether a new image or new resources replace a pod or change it.",
                page: "statefulset.md#updates-in-place",
            },
            Annotation {
                name: "reserve-ordinals",
                values: "ordinals and ranges, such as `1, 4-6`",
                default: "none",
                effect: "Leaves these ordinals without a pod.",
                page: "statefulset.md#remove-a-member-in-the-middle",
            },
            Annotation {
                name: "remove-pod",
                values: "the name of a pod",
                default: "none",
                effect: "Reserves that pod's ordinal and lowers `replicas` by one.",
                page: "statefulset.md#remove-a-member-in-the-middle",
            },
            Annotation {
                name: "depends-on",
                values: "up to 32 workloads, such as `statefulset/db, job/migrate`",
                default: "none",
                effect: "Delays the start until these are ready. Deployments, DaemonSets and Jobs take it too.",
                page: "statefulset.md#start-after-others",
            },
            Annotation {
                name: "before-snapshot",
                values: "a shell command, or a JSON list",
                default: "none",
                effect: "Runs in each pod before a backup copies its volumes.",
                page: "storage.md#back-up-a-set",
            },
            Annotation {
                name: "after-snapshot",
                values: "a shell command, or a JSON list",
                default: "none",
                effect: "Runs in each pod afterwards, also if the backup has failed, and after a restore.",
                page: "storage.md#back-up-a-set",
            },
            Annotation {
                name: "hook-container",
                values: "the name of a container",
                default: "the first",
                effect: "Says where the set's commands run.",
                page: "statefulset.md#commands",
            },
            Annotation {
                name: "hook-timeout-seconds",
                values: "seconds, from 1",
                default: "`60`",
                effect: "Kills such a command after this time.",
                page: "statefulset.md#commands",
            },
            Annotation {
                name: "auto-rebalance",
                values: "`true`, `false`",
                default: "`true`",
                effect: "Spreads the replicas over the nodes again after a drain.",
                page: "moves.md#spreading-a-set-again",
            },
            Annotation {
                name: "lost-volume",
                values: "`Wait`, `CloneFromPeer`, `RestoreFromBackup`",
                default: "`Wait`",
                effect: "Says where a replica gets its data when its node is gone.",
                page: "storage.md#a-replica-whose-node-is-gone",
            },
        ],
    },
    Place {
        heading: "In a pod template",
        annotations: &[
            Annotation {
                name: "overrides",
                values: "a YAML list of up to 100 entries",
                default: "none",
                effect: "Gives some ordinals of a StatefulSet other nodes, sizes, variables or resources.",
                page: "statefulset.md#ordinals-that-differ",
            },
            Annotation {
                name: "stable-address",
                values: "`true`, `false`",
                default: "`false`",
                effect: "Lets each ordinal of a StatefulSet keep its IP address.",
                page: "statefulset.md#stable-addresses",
            },
            Annotation {
                name: "fence",
                values: "`true`, `false`",
                default: "`false`",
                effect: "Kills the pod when its machine is cut off, so that it can be replaced safely.",
                page: "cluster.md#a-machine-is-lost",
            },
            Annotation {
                name: "ulimits",
                values: "limits, such as `memlock=unlimited,nofile=1024:65536`",
                default: "those of the node",
                effect: "Sets the limits of the pod's processes.",
                page: "nodes.md",
            },
        ],
    },
    Place {
        heading: "On a claim or a claim template",
        annotations: &[
            Annotation {
                name: "grow-up-to",
                values: "a size, such as `100Gi`",
                default: "none",
                effect: "Lets the claim grow by itself up to this size.",
                page: "data-safety.md#claims-that-fill-up",
            },
            Annotation {
                name: "follow-pod",
                values: "`true`, `false`",
                default: "as its class says; `true` for the default class",
                effect: "Moves the volume when its pod has to leave the node.",
                page: "moves.md#which-volumes-follow",
            },
            Annotation {
                name: "exclude-from-backup",
                values: "`true`, `false`",
                default: "`false`",
                effect: "Leaves the volume out of backups.",
                page: "operate.md#back-up-and-restore",
            },
            Annotation {
                name: "exclude-paths-from-backup",
                values: "up to 64 paths, such as `cache, logs/*.log`",
                default: "none",
                effect: "Leaves these paths out of archives and repositories.",
                page: "operate.md#exclude-paths",
            },
            Annotation {
                name: "may-start-empty",
                values: "`true`, `false`",
                default: "`false`",
                effect: "Says that the claim needs nothing of a deleted claim with its name.",
                page: "restores.md#a-claim-was-deleted",
            },
            Annotation {
                name: "data-source",
                values: "`predecessor`",
                default: "none",
                effect: "In a template, starts each new replica with a copy of the one before it.",
                page: "storage.md#a-new-replica-starts-with-the-data-of-the-one-before",
            },
        ],
    },
    Place {
        heading: "On a CustomResourceDefinition",
        annotations: &[Annotation {
            name: "sandbox-operator",
            values: "`NAMESPACE/DEPLOYMENT`",
            default: "none",
            effect: "Lets this operator run in the sandboxes and drills of its resources.",
            page: "sandboxes.md#operators",
        }],
    },
    Place {
        heading: "On a SetBackup",
        annotations: &[
            Annotation {
                name: "drill-request",
                values: "any text",
                default: "none",
                effect: "Starts one drill for each new value.",
                page: "drills.md#one-drill-now",
            },
            Annotation {
                name: "may-copy",
                values: "`configmaps`, `secrets`, both with a comma, or empty",
                default: "what its author may read",
                effect: "Says which of the objects that the pods name are copied.",
                page: "repositories.md#secrets-and-configmaps",
            },
        ],
    },
    Place {
        heading: "On a Node",
        annotations: &[
            Annotation {
                name: "keep-volumes",
                values: "`true`, `false`",
                default: "`false`",
                effect: "Keeps the volumes on the node during a drain, as for a reboot.",
                page: "moves.md#drains",
            },
            Annotation {
                name: "tunnel",
                values: "`true`, `false`",
                default: "`false`",
                effect: "Sends the traffic of pods through VXLAN, also to machines on the same link.",
                page: "servers.md#ports",
            },
        ],
    },
    Place {
        heading: "On a StorageClass",
        annotations: &[Annotation {
            name: "local-volumes",
            values: "`true`, `false`",
            default: "`false`",
            effect: "Gives its volumes the type `local`, for backup tools that skip `hostPath`.",
            page: "storage.md#velero",
        }],
    },
    Place {
        heading: "On an Ingress",
        annotations: &[Annotation {
            name: "ingress-pod",
            values: "the name of a pod; `*` is the first label of the host",
            default: "none",
            effect: "Sends all requests to that pod.",
            page: "ingress.md#sessions",
        }],
    },
    Place {
        heading: "On the namespace kube-system",
        annotations: &[Annotation {
            name: "cluster-name",
            values: "a name",
            default: "the server's host name",
            effect: "Names the cluster in its backups.",
            page: "repositories.md#several-clusters-and-restored-ones",
        }],
    },
];
