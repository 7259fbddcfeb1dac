//! The answers to a question about one object.

use super::*;

type Stored<'a> = (KindName, &'a str);

const SERVER: Stored = (
    POD,
    "{metadata: {labels: {app: x}}, spec: {nodeName: x, containers: []}, \
      status: {conditions: [{type: Ready, status: 'True'}]}}",
);
const FRONT: Stored = (SERVICE, "spec: {selector: {app: x}, ports: [{port: 80, targetPort: 8080, protocol: TCP}]}");

/// Explains the first object to a user who may list all kinds but one.
fn why_without(hidden: KindName, objects: &[Stored]) -> String {
    let snapshot = snapshot(&[objects, &[READY]].concat());
    let machine = Machine { hidden };
    let cluster = Cluster::new(&snapshot, Timestamp::from_second(3600).unwrap(), &machine);
    let answer = cluster.explain(snapshot.list(objects[0].0, "n").next().unwrap());
    let mut lines = Vec::from_iter(answer.items.iter().map(|one| format!("FAULT {}; {}", one.what, one.next)));
    lines.extend(answer.notes.iter().map(|one| format!("NOTE {}", one.what)));
    let ends = answer.paths.iter().filter_map(|path| path.steps.last());
    lines.extend(ends.map(|step| format!("{} {:?}", step.name, step.outcome)));
    lines.join("\n")
}

fn why(objects: &[Stored]) -> String {
    why_without("", objects)
}

#[track_caller]
fn says(objects: &[Stored], expected: &str) {
    let said = why(objects);
    assert!(said.contains(expected), "{said}");
}

fn warning(kind: KindName, reason: &str) -> String {
    format!(
        "{{involvedObject: {{uid: {kind}}}, type: Warning, reason: {reason}, message: m, \
          lastTimestamp: '1970-01-01T00:59:00Z'}}"
    )
}

#[test]
fn warnings_and_conditions_need_no_rule() {
    let event = warning(POD, "Odd");
    says(&[(POD, "spec: {nodeName: x, containers: []}"), (EVENT, &event)], "FAULT had the Warning Odd 60 s ago: m");
    assert_eq!(why(&[SERVER, (EVENT, &event)]), "NOTE had the Warning Odd 60 s ago: m");
    assert_eq!(why(&[SERVER, (EVENT, &event.replace(":59:", ":01:"))]), "");
    let custom = "status: {conditions: [{type: Ready, status: 'False', message: m}]}";
    says(&[("things.example.com", custom)], "FAULT has the condition Ready=False: m");
    assert_eq!(why(&[("things.example.com", &custom.replace("Ready", "Degraded"))]), "");
}

#[test]
fn a_path_ends_at_its_first_fault() {
    assert_eq!(why(&[FRONT, SERVER]), "connection Ok");
    says(&[FRONT], "endpoints Fails");
    says(&[(SERVICE, "spec: {ports: [{port: 80}]}")], "neither a selector nor ready endpoints");
    says(&[(SERVICE, &FRONT.1.replace("8080", "81")), SERVER], "ports Fails");
    says(&[(SERVICE, &FRONT.1.replace("TCP", "UDP")), SERVER], "protocol Fails");
    says(&[(SERVICE, "spec: {type: ExternalName, externalName: y.n.svc.cluster.local}")], "name Fails");
    let ingress = "{metadata: {annotations: {nginx.ingress.kubernetes.io/backend-protocol: HTTPS}}, \
        spec: {defaultBackend: {service: {name: x, port: {number: 80}}}}}";
    says(&[(INGRESS, ingress), FRONT, SERVER], "speaks plain HTTP");
}

#[test]
fn a_policy_is_blamed_only_if_it_refuses() {
    let open = "spec: {policyTypes: [Ingress], ingress: [{from: [{podSelector: {matchLabels: {app: x}}}], \
        ports: [{port: 8080, protocol: TCP}]}]}";
    assert_eq!(why(&[FRONT, SERVER, (NETWORK_POLICY, open)]), "connection Ok");
    for closed in [open.replace("8080", "80"), open.replace("app: x", "app: typo")] {
        let objects = [FRONT, SERVER, (NETWORK_POLICY, &closed)];
        says(&objects, "policies Fails");
        assert_eq!(why_without(NETWORK_POLICY, &objects), "connection Ok");
    }
    let client = "{metadata: {name: a}, spec: {nodeName: x, containers: [{name: c, args: ['http://x/']}]}}";
    assert_eq!(why(&[(POD, client), FRONT, SERVER]), "");
    says(&[(POD, client), FRONT, SERVER, (NETWORK_POLICY, open)], "FAULT cannot reach the Service x");
    says(&[(POD, client), FRONT, (NETWORK_POLICY, "spec: {policyTypes: [Egress]}")], "FAULT cannot reach DNS");
    says(&[(POD, &client.replace("x/", "x:8080/")), FRONT, SERVER], "which has no such port");
    says(&[(POD, client)], "NOTE names the host x");
}

#[test]
fn waiting_by_design_is_no_fault() {
    let waiting = (DEPLOYMENT, "metadata: {annotations: {stead.local/depends-on: job/x}}");
    assert_eq!(why(&[waiting, (JOB, "{}")]), "NOTE starts after job/x");
    says(&[waiting], "FAULT waits for job/x, which does not exist");
    let nightly = (CRON_JOB, "spec: {jobTemplate: {spec: {template: {metadata: {labels: {app: x}}}}}}");
    assert_eq!(why(&[FRONT, nightly]), "endpoints Waits");
    let instance = (SERVICE, "spec: {selector: {statefulset.kubernetes.io/pod-name: x-0}}");
    assert_eq!(why(&[instance, (STATEFUL_SET, "spec: {replicas: 0}")]), "NOTE is scaled to zero\nendpoints Waits");
}

#[test]
fn a_static_volume_needs_no_class() {
    let claim = (CLAIM, "spec: {storageClassName: manual, resources: {requests: {storage: 1Gi}}}");
    let volume = "spec: {storageClassName: manual, capacity: {storage: 1G}}";
    let event = warning(CLAIM, "ProvisioningFailed");
    let objects = [claim, (VOLUME, volume), (EVENT, &event)];
    says(&objects, "x is too small (1G for a request of 1Gi)");
    assert!(why_without(VOLUME, &objects).ends_with("of its class fits; ask an administrator for one"));
    says(&[claim, (VOLUME, &format!("{volume}\nstatus: {{phase: Released}}")), (EVENT, &event)], "x is Released");
}

#[test]
fn the_advice_fits_devices_and_imports() {
    let pending = "status: {conditions: [{type: PodScheduled, status: 'False', message: 1 Insufficient a.io/tun.}]}";
    says(&[(POD, pending)], "none offers the resource a.io/tun; start the device plugin");
    let waiting = "{spec: {nodeName: x, containers: []}, status: {containerStatuses: [{name: c, state: \
        {waiting: {reason: CreateContainerError, message: device plugin Allocate rpc failed}}}]}}";
    says(&[(POD, waiting)], "repair the device plugin");
    let import = "{spec: {source: {volumeSnapshotContentName: c}}, status: {error: {message: h is missing}}}";
    says(&[(SNAPSHOT, import)], "check the snapshotHandle");
}

#[test]
fn volumes_that_do_not_arrive() {
    says(&[(STATEFUL_SET, "spec: {volumeClaimTemplates: [{metadata: {name: data}}]}")], "which no container mounts");
    let pod = "spec: {nodeName: x, volumes: [{name: v, configMap: {name: x}}], \
        containers: [{name: c, volumeMounts: [{name: v, mountPath: /a, subPath: a}]}]}";
    assert_eq!(why(&[(POD, pod), (CONFIG_MAP, "data: {a: text}")]), "");
    let objects = [(POD, pod), (CONFIG_MAP, "data: {b: text}")];
    says(&objects, "has no such file; use one of: b");
    assert_eq!(why_without(CONFIG_MAP, &objects), "");
}

#[test]
fn the_secrets_and_rivals_of_an_ingress() {
    says(&[(INGRESS, "spec: {tls: [{secretName: x}]}"), (SECRET, "data: {tls.crt: ''}")], "lacks the key tls.key");
    says(&[(INGRESS, "metadata: {annotations: {nginx.ingress.kubernetes.io/auth-secret: x}}")], "auth-secret x");
    let route = "spec: {rules: [{host: h, http: {paths: [{path: /, pathType: Prefix, backend: {}}]}}]}";
    let newer = format!("{route}\nmetadata: {{name: a, creationTimestamp: THEN}}");
    says(&[(INGRESS, &newer), (INGRESS, route)], "shares the route h/ (Prefix) with the Ingress x");
}

#[test]
fn the_template_explains_a_command_that_fails() {
    let pod = |container: &str, end: &str| {
        format!(
            "{{spec: {{nodeName: x, restartPolicy: Never, containers: [{{name: c, {container}}}]}}, \
              status: {{containerStatuses: [{{name: c, state: {{terminated: {{exitCode: 1, {end}}}}}}}]}}}}"
        )
    };
    let hidden = pod("volumeMounts: [{mountPath: /bin}]", "reason: StartError, message: 'exec: \"sh\": not found'");
    says(&[(POD, &hidden)], "the volume at /bin hides");
    says(&[(POD, &pod("command: [sh, -c], args: [cp, a, b]", "reason: Error"))], "runs cp without the words after it");
}

#[test]
fn an_ingress_cannot_name_the_target_port() {
    let ingress = "spec: {ingressClassName: x, defaultBackend: {service: {name: x, port: {number: 8080}}}}";
    let class = format!("spec: {{controller: {}}}", stead_kinds::ingress::CONTROLLER);
    says(&[(INGRESS, ingress), (INGRESS_CLASS, &class), FRONT, SERVER], "has no such port");
}

#[test]
fn long_work_is_a_note_unless_it_cannot_end() {
    // A sidecar owns the pod's socket.
    let pod = |script: &str| {
        format!(
            "{{spec: {{nodeName: x, containers: [], initContainers: [{{name: side}}, {{name: i, args: ['{script}']}}]}}, \
              status: {{phase: Pending, conditions: [{{type: Ready, status: 'False', lastTransitionTime: LATELY}}], \
                initContainerStatuses: [{{name: side, ready: true, state: {{running: {{}}}}}}, \
                  {{name: i, state: {{running: {{startedAt: LATELY}}}}}}]}}}}"
        )
        .replace("LATELY", "'1970-01-01T00:58:00Z'")
    };
    assert_eq!(why(&[(POD, &pod("migrate"))]), "NOTE still waits for its init container i");
    assert_eq!(findings(&[READY, (POD, &pod("migrate"))]), "");
    says(&[(POD, &pod("while true; do ship; done"))], "FAULT still waits");
    says(&[(POD, &pod("until nc -z -w 2 db 5432; do sleep 1; done"))], "FAULT names the host db");
    says(&[(DAEMON_SET, "spec: {template: {spec: {nodeSelector: {gpu: a}}}}")], "NOTE runs on no node");
    says(&[(DAEMON_SET, "spec: {template: {}}")], "FAULT runs on no node");
}

#[test]
fn a_binding_that_grants_nothing() {
    let binding = (roles::ROLE_BINDING, "roleRef: {kind: Role, name: x}");
    says(&[binding], "FAULT refers to the Role x");
    assert_eq!(why_without(roles::ROLE, &[binding]), "");
    says(&[binding, (roles::ROLE, "rules: [{apiGroups: [''], resources: [deployments]}]")], "apiGroup \"apps\"");
    assert_eq!(why(&[binding, (roles::ROLE, "rules: [{apiGroups: ['', apps], resources: [pods, deployments]}]")]), "");
    says(&[(roles::ROLE_BINDING, "subjects: [{kind: ServiceAccount, name: a}]")], "FAULT names the ServiceAccount n/a");
}

#[test]
fn members_that_wait_for_each_other() {
    let set = "{spec: {replicas: 2, serviceName: x, template: {spec: {containers: [{name: c, args: [x-1.x]}]}}}, \
        status: {replicas: 1}}";
    let pod = "{metadata: {name: x-0, ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: x, \
          uid: statefulsets.apps, controller: true}]}, spec: {nodeName: x, containers: []}, \
        status: {conditions: [{type: Ready, status: 'False'}], containerStatuses: [{name: c, state: {running: {}}}]}}";
    says(&[(STATEFUL_SET, set), (POD, pod)], "NOTE creates x-1 only when x-0 is ready");
    let whole = set.replace("replicas: 1", "replicas: 2");
    says(&[(STATEFUL_SET, &whole), (POD, pod), (SERVICE, "spec: {clusterIP: None}")], "x-0.x resolves only once");
}

#[test]
fn data_that_misses_its_claim() {
    let set = "spec: {volumeClaimTemplates: [{metadata: {name: d}}], template: {spec: {containers: \
        [{name: c, env: [{name: PGDATA, value: /database}], volumeMounts: [{name: d, mountPath: /data}]}]}}}";
    assert!(findings(&[(STATEFUL_SET, set)]).contains("PGDATA to /database, which is on no volume"));
    assert_eq!(findings(&[(STATEFUL_SET, &set.replace("/database", "/data/base"))]), "");
}

#[test]
fn a_container_that_ended_with_its_node_has_not_crashed() {
    let pod = "
        spec: {nodeName: x, containers: [{name: c}]}
        status: {conditions: [{type: Ready, status: 'True'}], containerStatuses: [{name: c, restartCount: 2,
            state: {running: {startedAt: '1970-01-01T00:59:00Z'}}, lastState: {terminated: {exitCode: 137, reason: Error,
            startedAt: '1970-01-01T00:57:00Z', finishedAt: '1970-01-01T00:58:50Z'}}}]}";
    let event = warning(POD, "SandboxChanged").replace("Warning", "Normal");
    says(&[(POD, pod), (EVENT, &event)], "NOTE stopped 70 s ago");
    says(&[(POD, pod), (EVENT, &event.replace(":59:", ":57:"))], "FAULT crashed 70 s ago");
}

#[test]
fn a_claim_that_has_started_empty() {
    let claim = "{metadata: {annotations: {stead.local/emptied: THEN}}, spec: {volumeName: v}, status: {phase: Bound}}";
    says(
        &[(CLAIM, claim)],
        "FAULT was made anew, and may lack the data of a deleted claim; `stead backups pvc/x -n n`",
    );
}
