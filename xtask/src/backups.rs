//! `cargo xtask backups`: the kinds of the group `stead.local`.

use anyhow::Result;
use serde_json::{Value, json};

use crate::openapi::{described, immutable, list, object, text, with_rule};

pub fn run() -> Result<()> {
    crate::shipped::write("backups", &definitions())
}

/// Returns the definition and the schema of each kind.
pub fn definitions() -> Vec<(Value, Value)> {
    let of_backup = [
        ("StatefulSet", ".spec.statefulSet"),
        ("State", ".status.phase"),
        ("Size", ".status.size"),
        ("Schedule", ".spec.schedule"),
    ];
    let of_restore = [("Backup", ".spec.backup"), ("State", ".status.phase"), ("Message", ".status.message")];
    let of_repository = [("URL", ".spec.url"), ("State", ".status.phase"), ("Message", ".status.message")];
    let of_move = [
        ("Namespace", ".spec.namespace"),
        ("Claim", ".spec.claim"),
        ("From", ".status.from"),
        ("To", ".status.to"),
        ("State", ".status.phase"),
        ("Message", ".status.message"),
    ];
    let of_cluster = |(mut definition, schema): (Value, Value), plural: &str| {
        (definition["spec"]["scope"], definition["spec"]["names"]["plural"]) = (json!("Cluster"), json!(plural));
        (definition, schema)
    };
    vec![
        definition("SetBackup", &of_backup, backup()),
        definition("SetRestore", &of_restore, restore()),
        of_cluster(definition("BackupRepository", &of_repository, repository()), "backuprepositories"),
        of_cluster(definition("VolumeMove", &of_move, volume_move()), "volumemoves"),
    ]
}

fn definition(kind: &str, columns: &[(&str, &str)], mut schema: Value) -> (Value, Value) {
    let columns = columns.iter().map(|(name, path)| json!({"name": name, "type": "string", "jsonPath": path}));
    let columns: Value =
        columns.chain([json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"})]).collect();
    for (name, of) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        schema["properties"][name] = json!({"type": of});
    }
    let singular = kind.to_lowercase();
    let spec = json!({"group": "stead.local", "scope": "Namespaced",
        "names": {"kind": kind, "listKind": format!("{kind}List"), "plural": format!("{singular}s"), "singular": singular},
        "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "additionalPrinterColumns": columns}]});
    (json!({"spec": spec}), schema)
}

fn backup() -> Value {
    let ordinal = json!({"type": "integer", "minimum": 0});
    let fields = json!({
        "statefulSet": described("The StatefulSet in the same namespace.", immutable(text())),
        "ordinal": described("Backs up this replica only.", immutable(ordinal.clone())),
        "repository": described("The BackupRepository that gets the data. Without one it stays beside the volumes.", immutable(text())),
        "whenNamespaceDeleted": described("Whether the data goes with the namespace. The default is Delete.", json!({"type": "string", "enum": ["Delete", "Retain"]})),
        "retainedFrom": described("Copies nothing, and takes the place of the retained backup with this id.", immutable(text())),
        "drill": drill(),
    });
    let mut spec = object(&["statefulSet"], with_schedule(fields));
    for (rule, message) in [
        ("has(self.schedule) || !has(self.keep)", "keep needs a schedule"),
        ("has(self.schedule) == has(oldSelf.schedule)", "a schedule cannot be added or removed"),
        ("has(self.retainedFrom) == has(oldSelf.retainedFrom)", "retainedFrom is immutable"),
        ("!has(self.schedule) || !has(self.retainedFrom)", "a schedule cannot have retainedFrom"),
        ("has(self.repository) == has(oldSelf.repository)", "repository is immutable"),
        (
            "!has(self.repository) || !has(self.retainedFrom) && !has(self.whenNamespaceDeleted)",
            "a backup in a repository always outlives its namespace",
        ),
        (
            "has(self.schedule) && has(self.repository) || !has(self.keepDaily) && !has(self.keepWeekly) && !has(self.keepMonthly)",
            "keepDaily, keepWeekly and keepMonthly need a schedule and a repository",
        ),
        ("has(self.ordinal) == has(oldSelf.ordinal)", "ordinal is immutable"),
    ] {
        spec = with_rule(spec, rule, message);
    }
    let any = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let volume = object(
        &[],
        json!({"template": text(), "ordinal": ordinal, "claim": text(), "size": text(), "snapshot": text(), "content": text(), "spec": any, "source": any}),
    );
    let status = status(json!({
        "phase": described("Pending, Preparing, Copying, Resuming, Uploading, Ready, Unavailable or Failed. Scheduled or Suspended for a schedule.", text()),
        "size": described("The capacity of all volumes.", text()),
        "volumes": described("Each claim with its VolumeSnapshot.", list(volume)),
        "statefulSet": described("The StatefulSet as it was.", any),
        "service": described("The spec of its headless Service as it was.", json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})),
        "ordinals": described("The replicas in which the hooks run.", list(ordinal)),
        "leftOut": described("The claims that the pods mount and that are not copied.", list(object(&[], json!({"claim": text(), "reason": text()})))),
        "lastSuccessfulTime": described("When the last complete backup of a schedule began.", text()),
        "id": described("Of the backup in its repository.", text()),
        "progress": described("How much is uploaded.", text()),
        "repositoryError": described("Why the repository does not have it.", text()),
        "configuration": described("The Secrets and ConfigMaps that the pods name, each with its copy or the reason why it has none.",
            list(object(&[], json!({"resource": text(), "name": text(), "copy": text(), "type": text(), "reason": text()})))),
        "drill": drill_status(),
        "drillError": described("Why the last drill that has ended has failed.", text()),
        "lastProvenRestoreTime": described("When a drill has last passed.", text()),
        "startTime": text(),
        "lastScheduleTime": text(),
    }));
    described(
        "Snapshots of all volumes of a StatefulSet at one moment, taken between its hooks.",
        object(&["spec"], json!({"spec": spec, "status": status})),
    )
}

fn drill() -> Value {
    let command =
        json!({"type": "array", "minItems": 1, "maxItems": 32, "items": {"type": "string", "maxLength": 4096}});
    let fields = json!({
        "schedule": described("When the newest backup is tried. The default is after each backup.", text()),
        "command": described("Has to succeed in each pod of the restored set.", command),
        "container": described("Where the command runs. The default is the first container.", text()),
        "timeoutSeconds": described("For the restore and the command together. The default is 1800.",
            json!({"type": "integer", "minimum": 1, "maximum": 86400})),
    });
    let drill =
        with_rule(object(&[], fields), "has(self.command) || !has(self.container)", "container needs a command");
    described("Proves backups by restoring them into an isolated namespace.", drill)
}

fn drill_status() -> Value {
    let fields = json!({
        "phase": described("Restoring, Checking, Passed or Failed.", text()),
        "backup": text(), "namespace": text(), "startTime": text(), "message": text(),
        "request": described("The last value of the annotation stead.local/drill-request that has caused a drill.", text()),
        "restoreSeconds": described("From the start until the set was ready.", json!({"type": "integer"})),
        "seconds": described("From the start until the result.", json!({"type": "integer"})),
    });
    described("The drill that is under way, or else the last one.", object(&[], fields))
}

fn restore() -> Value {
    let spec = object(
        &["backup"],
        json!({"backup": described("A SetBackup in the same namespace, or the name or id of a backup in the repository.", immutable(text())),
        "repository": described("The BackupRepository to read the backup from. No SetBackup has to exist.", immutable(text())),
        "fromNamespace": described("The namespace that the backup in the repository was made in.", immutable(text())),
            "sharedClaims": described("Claims that the pods mount by name, and that the new set uses as they are.", list(text()))}),
    );
    let spec = with_rule(spec, "has(self.repository) || !has(self.fromNamespace)", "fromNamespace needs a repository");
    let rule =
        "has(self.repository) == has(oldSelf.repository) && has(self.fromNamespace) == has(oldSelf.fromNamespace)";
    let spec = with_rule(spec, rule, "repository and fromNamespace are immutable");
    let status = status(json!({"phase": described("Pending, Restoring, Ready or Failed.", text()),
        "backup": described("The SetBackup as the repository has it.", json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})),
        "repositoryError": described("Why that cannot be read.", text()),
        "claims": described("The claims that get the data of the backup.", list(text()))}));
    described(
        "Creates a StatefulSet of this name from a SetBackup.",
        object(&["spec"], json!({"spec": spec, "status": status})),
    )
}

fn count() -> Value {
    json!({"type": "integer", "minimum": 1, "maximum": 1000})
}

fn with_schedule(mut fields: Value) -> Value {
    fields["schedule"] = described("Creates a backup at these times, written as for a CronJob and in UTC.", text());
    fields["keep"] = described(
        "How many complete backups of the schedule are kept. Without another rule the default is 7.",
        count(),
    );
    for (field, periods) in [("keepDaily", "days"), ("keepWeekly", "weeks"), ("keepMonthly", "months")] {
        fields[field] = described(&format!("The repository also keeps the last backup of so many {periods}."), count());
    }
    fields
}

fn repository() -> Value {
    let check = json!({"schedule": described("The default is Sunday at 05:00 UTC.", text()),
        "parts": described("Each check reads the next of so many parts of the data. The default is 1.", count())});
    let minimum = json!({"keep": count(), "keepDaily": count(), "keepWeekly": count(), "keepMonthly": count(),
        "daysAfterChange": described("For so many days after a change of a schedule's times or rules, its earlier backups stay. The default is 7.",
            json!({"type": "integer", "minimum": 0, "maximum": 3650}))});
    let spec = json!({
        "access": described("With AppendOnly this cluster removes no backups. The default is ReadWrite.",
            json!({"type": "string", "enum": ["ReadWrite", "AppendOnly", "ReadOnly"]})),
        "minimumRetention": described("What stays of each SetBackup schedule, whatever its own rules say.", object(&[], minimum)),
        "url": described("s3://BUCKET/PATH, s3:https://HOST/BUCKET/PATH or local:/DIRECTORY.", immutable(text())),
        "secretRef": described("A Secret with RESTIC_PASSWORD and the AWS_ variables.", object(&["namespace", "name"], json!({"namespace": text(), "name": text()}))),
        "namespaces": described("Those whose SetBackups and SetRestores may use it. The default is all.", list(text())),
        "clusterBackups": described("Backups of all objects and the volumes of all machines.", object(&["schedule"], with_schedule(json!({})))),
        "check": described("When the data is read back and pruned.", object(&[], check)),
    });
    let status = status(json!({
        "phase": described("Pending, Ready or Unavailable.", text()),
        "id": described("Of the restic repository. No other is accepted in its place.", text()),
        "observedGeneration": {"type": "integer"}, "checks": {"type": "integer"}, "progress": text(),
        "lastOpenTime": text(), "lastScheduleTime": text(), "lastSuccessfulTime": text(), "lastCheckTime": text(),
        "openError": text(), "backupError": text(), "pruneError": text(),
        "checkError": described("The damage that the last complete check has found.", text()),
        "damagedBackups": described("The ids of the backups that it concerns.", list(text())),
        "checkFailure": described("Why the last check did not run to its end.", text()),
    }));
    let spec = with_rule(
        object(&["url", "secretRef"], spec),
        "!has(self.clusterBackups) || !has(self.access) || self.access != 'ReadOnly'",
        "a read-only repository cannot have clusterBackups",
    );
    described("A restic repository for backups.", object(&["spec"], json!({"spec": spec, "status": status})))
}

fn volume_move() -> Value {
    let spec = json!({"namespace": text(), "claim": text(),
        "to": described("The node. The pods are deleted after the first copy. Without one the move follows a pod that is evicted or cannot be scheduled.", text()),
        "rebalance": described("In place of `to`: a node that spreads the pod's StatefulSet better. The pod is evicted.", json!({"type": "boolean"}))});
    let pod = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let status = json!({
        "phase": described("Pending, Copying, Waiting, Stopping, Finishing, Copied, Switching, and Moved, Failed or Skipped.", text()),
        "from": text(), "to": text(), "volumes": list(text()), "message": text(), "endTime": text(),
        "copiedBytes": {"type": "integer"}, "totalBytes": {"type": "integer"}, "hasStoppedPods": {"type": "boolean"},
        "reserved": described("The pods for which the scheduler keeps a place on the target.", list(pod)),
        "reached": described("How far the job has got: Nothing, FirstCopy, LastCopy or Installed.", text()),
        "job": job(),
    });
    let fields = json!({"spec": immutable(object(&["namespace", "claim"], spec)), "status": object(&[], status)});
    described(
        "Takes the volumes of a claim's pods to another node. Deleting it cancels that.",
        object(&["spec"], fields),
    )
}

fn job() -> Value {
    let bytes = json!({"type": "integer", "minimum": 0});
    let kind = described("Unreachable, Busy, Transient, Damaged or Refused.", text());
    let fields = json!({
        "progress": described("The bytes that the job has transferred.", object(&[], json!({"done": bytes, "total": bytes}))),
        "failure": described("Why its last attempt has failed.", object(&["kind", "message"], json!({"kind": kind, "message": text()}))),
    });
    described("The server's job that transfers the data.", object(&[], fields))
}

fn status(mut fields: Value) -> Value {
    fields["job"] = job();
    fields["message"] = described("What it waits for, or why it failed.", text());
    fields["conditions"] = list(object(
        &[],
        json!({"type": text(), "status": text(), "reason": text(), "message": text(), "lastTransitionTime": text()}),
    ));
    object(&[], fields)
}
