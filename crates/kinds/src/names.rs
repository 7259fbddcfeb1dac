//! The storage names of kinds, and the labels and annotations that Kubernetes defines.

use stead_api::KindName;

pub const POD: KindName = "pods";
pub const NODE: KindName = "nodes";
pub const NAMESPACE: KindName = "namespaces";
pub const SERVICE: KindName = "services";
pub const SERVICE_CIDR: KindName = "servicecidrs.networking.k8s.io";
pub const IP_ADDRESS: KindName = "ipaddresses.networking.k8s.io";
pub const ENDPOINTS: KindName = "endpoints";
pub const CONFIG_MAP: KindName = "configmaps";
pub const SERVICE_ACCOUNT: KindName = "serviceaccounts";
pub const EVENT: KindName = "events";
pub const CLAIM: KindName = "persistentvolumeclaims";
pub const VOLUME: KindName = "persistentvolumes";
pub const SNAPSHOT: KindName = "volumesnapshots.snapshot.storage.k8s.io";
pub const SNAPSHOT_CONTENT: KindName = "volumesnapshotcontents.snapshot.storage.k8s.io";
pub const GROUP_SNAPSHOT: KindName = "volumegroupsnapshots.groupsnapshot.storage.k8s.io";
pub const GROUP_CONTENT: KindName = "volumegroupsnapshotcontents.groupsnapshot.storage.k8s.io";
pub const GROUP_CLASS: KindName = "volumegroupsnapshotclasses.groupsnapshot.storage.k8s.io";
pub const SNAPSHOT_CLASS: KindName = "volumesnapshotclasses.snapshot.storage.k8s.io";
pub const CSI_DRIVER: KindName = "csidrivers.storage.k8s.io";
pub const CSI_NODE: KindName = "csinodes.storage.k8s.io";
pub const STORAGE_CAPACITY: KindName = "csistoragecapacities.storage.k8s.io";
pub const ATTACHMENT: KindName = "volumeattachments.storage.k8s.io";
pub const ATTRIBUTES_CLASS: KindName = "volumeattributesclasses.storage.k8s.io";
pub const SET_BACKUP: KindName = "setbackups.stead.local";
pub const SET_RESTORE: KindName = "setrestores.stead.local";
pub const REPOSITORY: KindName = "backuprepositories.stead.local";
pub const VOLUME_MOVE: KindName = crate::persistentvolume::moves::KIND;
pub const ENDPOINT_SLICE: KindName = "endpointslices.discovery.k8s.io";
pub const STATEFUL_SET: KindName = "statefulsets.apps";
pub const CONTROLLER_REVISION: KindName = "controllerrevisions.apps";
pub const DEPLOYMENT: KindName = "deployments.apps";
pub const REPLICA_SET: KindName = "replicasets.apps";
pub const STORAGE_CLASS: KindName = "storageclasses.storage.k8s.io";
pub const QUOTA: KindName = "resourcequotas";
pub const REPLICATION_CONTROLLER: KindName = "replicationcontrollers";
pub const DAEMON_SET: KindName = "daemonsets.apps";
pub const JOB: KindName = "jobs.batch";
pub const CRON_JOB: KindName = "cronjobs.batch";
pub const AUTOSCALER: KindName = "horizontalpodautoscalers.autoscaling";
pub const LEASE: KindName = "leases.coordination.k8s.io";
pub const DISRUPTION_BUDGET: KindName = "poddisruptionbudgets.policy";
pub const CUSTOM_RESOURCE: KindName = "customresourcedefinitions.apiextensions.k8s.io";
pub const CLUSTER_ROLE: KindName = "clusterroles.rbac.authorization.k8s.io";
pub const CERTIFICATE_REQUEST: KindName = "certificatesigningrequests.certificates.k8s.io";
pub const VALIDATING_POLICY: KindName = "validatingadmissionpolicies.admissionregistration.k8s.io";
pub const SECRET: KindName = "secrets";
pub const LIMIT_RANGE: KindName = "limitranges";
pub const NETWORK_POLICY: KindName = "networkpolicies.networking.k8s.io";
pub const INGRESS: KindName = "ingresses.networking.k8s.io";
pub const INGRESS_CLASS: KindName = "ingressclasses.networking.k8s.io";
pub const FLOW_SCHEMA: KindName = "flowschemas.flowcontrol.apiserver.k8s.io";
pub const PRIORITY_LEVEL: KindName = "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io";

/// The namespace of node leases.
pub const NODE_LEASES: &str = "kube-node-lease";

/// The label of pods and ControllerRevisions with the revision of the template.
pub const REVISION_LABEL: &str = "controller-revision-hash";
/// The label that tells the ReplicaSets of a Deployment and their pods apart.
pub const TEMPLATE_HASH_LABEL: &str = "pod-template-hash";
/// The annotation with the number of a Deployment's revision.
pub const DEPLOYMENT_REVISION: &str = "deployment.kubernetes.io/revision";

/// Set by a node on its own object: the directory in which it creates and deletes provisioned volumes.
pub const VOLUMES_DIRECTORY: &str = "stead.local/volumes-directory";
/// The provisioner of directory volumes, and the finalizer that the node removes when it has deleted the directory.
pub const DIRECTORY_PROVISIONER: &str = "stead.local/directory";

/// The label of nodes by which volumes name theirs.
pub const HOSTNAME: &str = "kubernetes.io/hostname";

pub const ACCOUNT_OF_TOKEN: &str = "kubernetes.io/service-account.name";
