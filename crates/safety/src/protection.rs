//! The schedules and backups that `stead protect` and the dashboard create.

use stead_json::{Value, json};
use stead_kinds::stead::KeepRules;
use stead_kinds::stead::drill::DrillSpec;
use stead_kinds::stead::repository::ClusterBackups;
use stead_kinds::stead::set_backup::{BackupSpec, DeletionPolicy};
use stead_planner::target::{SET, Target};

pub fn of_cluster() -> ClusterBackups {
    let rules = KeepRules { keep_daily: Some(7), keep_weekly: Some(4), ..KeepRules::default() };
    ClusterBackups { schedule: "0 2 * * *".into(), rules }
}

pub struct Protection<'a> {
    pub target: Target,
    pub repository: Option<&'a str>,
}

pub fn weekly_drill() -> DrillSpec {
    DrillSpec { schedule: Some("30 4 * * 0".into()), ..DrillSpec::default() }
}

impl Protection<'_> {
    pub fn name(&self) -> String {
        let name = format!("{}-{}", self.target.name, self.repository.unwrap_or("local"));
        if self.target.kind == SET { name } else { format!("{}-{name}", self.target.kind) }
    }

    /// Other applications get them with a check.
    pub fn has_drills(&self) -> bool {
        self.target.kind == SET
    }

    pub fn collection(&self) -> String {
        format!("/apis/stead.local/v1/namespaces/{}/setbackups", self.target.namespace)
    }

    /// One backup, taken now.
    pub fn backup(&self) -> Value {
        self.taken_now(None)
    }

    /// The same with the drill of a new schedule, so that a mistake in either shows at once.
    pub fn first_backup(&self, schedule: &Value) -> Value {
        // A drill without the schedule's command would prove too little, so an unreadable schedule gets none.
        let drill = BackupSpec::of_value(schedule).ok().map(|spec| spec.drill.unwrap_or_default());
        self.taken_now(drill.map(|drill| DrillSpec { schedule: None, ..drill }))
    }

    pub fn schedule(&self) -> Value {
        let mut spec = self.spec(Some(weekly_drill()));
        if self.repository.is_some() {
            spec.schedule = Some("0 * * * *".into());
            spec.rules = KeepRules { keep: Some(24), keep_daily: Some(7), keep_weekly: Some(4), keep_monthly: None };
        } else {
            // Without reflinks, each of these takes as much of the disk as the volumes do.
            spec.schedule = Some("0 3 * * *".into());
            spec.rules.keep = Some(3);
        }
        spec.object(json!({"namespace": self.target.namespace, "name": self.name()}))
    }

    fn taken_now(&self, drill: Option<DrillSpec>) -> Value {
        self.spec(drill)
            .object(json!({"namespace": self.target.namespace, "generateName": format!("{}-", self.name())}))
    }

    fn spec(&self, drill: Option<DrillSpec>) -> BackupSpec {
        let repository = self.repository.map(str::to_owned);
        if self.target.kind != SET {
            return BackupSpec {
                application: Some(self.target.to_string()),
                repository,
                drill: drill.filter(|drill| drill.command.is_some()),
                ..BackupSpec::default()
            };
        }
        BackupSpec {
            repository,
            when_namespace_deleted: self.repository.is_none().then_some(DeletionPolicy::Retain),
            drill,
            ..BackupSpec::of_set(&self.target.name)
        }
    }
}
