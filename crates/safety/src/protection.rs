//! The SetBackups that `stead protect` and the dashboard create.

use stead_json::{Value, json};

pub struct Protection<'a> {
    pub namespace: &'a str,
    pub set: &'a str,
    pub repository: Option<&'a str>,
}

impl Protection<'_> {
    pub fn name(&self) -> String {
        format!("{}-{}", self.set, self.repository.unwrap_or("local"))
    }

    pub fn collection(&self) -> String {
        format!("/apis/stead.local/v1/namespaces/{}/setbackups", self.namespace)
    }

    /// One backup, taken now.
    pub fn backup(&self) -> Value {
        self.object(json!({"namespace": self.namespace, "generateName": format!("{}-", self.name())}))
    }

    /// The same with the drill of a new schedule, so that a mistake in either shows at once.
    pub fn first_backup(&self, schedule: &Value) -> Value {
        let mut backup = self.backup();
        let command = schedule["spec"]["drill"].get("command");
        backup["spec"]["drill"] = command.map_or(json!({}), |command| json!({"command": command}));
        backup
    }

    pub fn schedule(&self) -> Value {
        let mut object = self.object(json!({"namespace": self.namespace, "name": self.name()}));
        let spec = &mut object["spec"];
        spec["drill"] = json!({"schedule": "30 4 * * 0"});
        if self.repository.is_some() {
            spec["schedule"] = json!("0 * * * *");
            spec["keep"] = json!(24);
            spec["keepDaily"] = json!(7);
            spec["keepWeekly"] = json!(4);
        } else {
            // Without reflinks, each of these takes as much of the disk as the volumes do.
            spec["schedule"] = json!("0 3 * * *");
            spec["keep"] = json!(3);
        }
        object
    }

    fn object(&self, metadata: Value) -> Value {
        let spec = match self.repository {
            Some(repository) => json!({"statefulSet": self.set, "repository": repository}),
            None => json!({"statefulSet": self.set, "whenNamespaceDeleted": "Retain"}),
        };
        json!({"apiVersion": "stead.local/v1", "kind": "SetBackup", "metadata": metadata, "spec": spec})
    }
}
