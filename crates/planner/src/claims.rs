//! Finds the application of each claim, and the claims that have to come from one moment.

use std::collections::BTreeMap;

use jiff::Timestamp;
use stead_api::{Key, KindName, LabelSelector, creation};
use stead_json::{Value, json};
use stead_kinds::names::{CLAIM, CRON_JOB, DAEMON_SET, DEPLOYMENT, POD, SERVICE, STATEFUL_SET};
use stead_kinds::persistentvolume::directory::EXCLUDE_FROM_BACKUP;
use stead_kinds::statefulset::options::{RESERVE_ORDINALS, ordinals, replica_ranges};
use stead_kinds::stead::set_backup::BackupStatus;

use crate::application::labels_of;
use crate::history::{History, Restore};
use crate::list;
use crate::replacements::Beginning;
use crate::selection::{Objects, controller, is_built_in};
use crate::start::Start;
use crate::target::Target;

/// What [`claims_in`] has to see. Other objects only add the owners of owners.
pub const KINDS: [KindName; 7] = [CLAIM, STATEFUL_SET, DEPLOYMENT, DAEMON_SET, CRON_JOB, POD, SERVICE];
/// References may form a circle.
const OWNERS_MAX: usize = 8;

/// By `NAMESPACE/NAME`.
pub type Claims = BTreeMap<String, Claim>;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Claim {
    /// The workload that mounts it, or else the claim itself.
    pub application: Target,
    /// The owners of that workload, the nearest first.
    pub owners: Vec<Target>,
    /// The same for all claims that one pod writes to.
    pub group: String,
    /// Whether the application is whole without it: a scale-down has left it, or it is read-only or excluded.
    pub is_spare: bool,
    pub created: Option<Timestamp>,
    pub beginning: Beginning,
    pub history: History,
    /// For an heir: the restores of all claims with its name. They do not tell which of those had its data.
    pub of_namesakes: History,
    /// See [`Traces`](crate::traces::Traces).
    pub first_trace: Option<Timestamp>,
    /// Whether `created` is when it had [lost its files](crate::seen_files).
    pub was_found_empty: bool,
}

/// A claim in a backup or a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SavedClaim {
    /// The moment of its data.
    pub time: Timestamp,
    /// When it was created, if the backup has recorded that.
    pub created: Option<Timestamp>,
}

impl SavedClaim {
    /// `None` while the SetBackup has no data.
    pub fn in_backup(status: &BackupStatus, claim: &str) -> Option<SavedClaim> {
        Some(SavedClaim { time: status.time()?, created: status.volume_of(claim).and_then(|volume| volume.created) })
    }

    /// Whether it is an earlier claim than the one with its name that was created at this time.
    pub fn precedes(self, successor: Timestamp) -> bool {
        match self.created {
            // The record counts first, because the time of the data may come from the clock of another machine.
            Some(created) if created == successor => false,
            // A server of an earlier release records whole seconds.
            Some(created) if created.as_second() < successor.as_second() => true,
            _ => self.is_from_before(successor),
        }
    }

    /// A volume notes only the second of its last backup. Such a time stands for all of that second.
    fn is_from_before(self, event: Timestamp) -> bool {
        let is_only_second = self.created.is_none() && self.time.subsec_nanosecond() == 0;
        if is_only_second { self.time.as_second() < event.as_second() } else { self.time < event }
    }
}

impl Claim {
    /// What its object says without those of its application.
    pub fn alone(claim: &Value) -> Claim {
        let created = creation::of(claim);
        let made_anew = claim["metadata"]["annotations"][creation::MADE_ANEW].as_str();
        Claim {
            created,
            was_found_empty: made_anew.is_some_and(|text| text.parse().ok() == created),
            beginning: Beginning::of(claim),
            history: History::of(claim),
            ..Claim::default()
        }
    }

    /// Whether the saved data is its own or what it has inherited, and not that of another claim with its name.
    pub fn owns(&self, saved: SavedClaim) -> bool {
        let is_of_predecessor = self.created.is_some_and(|created| saved.precedes(created));
        !is_of_predecessor || self.history.origin().is_some_and(|origin| !saved.is_from_before(origin))
    }

    /// Whether it has got the data of an earlier claim with its name. It does not know when that one began.
    pub fn is_heir(&self) -> bool {
        self.history.origin().is_some_and(|origin| Some(origin) < self.created)
    }

    /// The restore that has made it an heir.
    pub fn inheritance(&self) -> Option<&Restore> {
        self.history.inheritance(self.created)
    }

    /// How the data that it has now has started.
    pub fn start(&self) -> Start {
        match (self.beginning, self.inheritance()) {
            (Beginning::AcceptedAt(_) | Beginning::Intended, _) => Start::Settled,
            (_, Some(restore)) => restore.start,
            (Beginning::Copied(start), None) => start,
            (Beginning::Emptied, None) => Start::Emptied,
            (Beginning::Unknown | Beginning::OfElasticSet, None) => self.created.map_or(Start::Settled, Start::EmptyAt),
        }
    }

    /// Whether the saved data is of an earlier claim with its name, and its own data does not come from that.
    pub fn lacks(&self, saved: SavedClaim) -> bool {
        let copied = if let Beginning::Copied(start) = self.beginning { Some(start) } else { None };
        match self.inheritance().map(|restore| restore.start).or(copied) {
            Some(Start::Settled) => false,
            Some(Start::EmptyAt(time)) => saved.created != Some(time) && saved.is_from_before(time),
            Some(Start::Emptied) | None => !self.owns(saved),
        }
    }

    /// Whether it [lacks](Claim::lacks) data that has left a trace, or that it has had itself before its last restore.
    pub fn lacks_traced_data(&self) -> bool {
        let mut received = self.history.received();
        let own_start = self.start();
        received.retain(|(start, _)| ![own_start, Start::Emptied].contains(start));
        let mut times = received.into_iter().map(|(_, time)| time).chain(self.first_trace);
        times.any(|time| self.lacks(SavedClaim { time, created: None }))
    }

    /// Whether the saved data was given up, by this claim or by one before it.
    pub fn gives_up(&self, saved: SavedClaim) -> bool {
        self.history.gives_up(saved.time) || !self.owns(saved) && self.of_namesakes.gives_up(saved.time)
    }

    /// See [`History::rejects`].
    pub fn rejects(&self, time: Timestamp) -> bool {
        self.history.rejects(time) || self.of_namesakes.rejects(time)
    }

    /// Whether its data was made empty in the place of another claim's, and nobody has accepted that.
    pub fn is_emptied(&self) -> bool {
        self.start() == Start::Emptied
    }

    /// What its user would protect and restore: for the pods of an operator, their outermost owner.
    pub fn whole(&self) -> &Target {
        match self.owners.last() {
            Some(owner) if !self.application.has_built_in_kind() && !owner.has_built_in_kind() => owner,
            _ => &self.application,
        }
    }

    /// Such a claim stays in the group of its pod. A read-only or excluded claim is a group by itself.
    pub fn is_left_by_scale_down(&self, name: &str) -> bool {
        self.is_spare && self.group != name
    }

    pub fn is_part_of(&self, name: &str, target: &Target) -> bool {
        target.contains(&self.application) || self.owners.contains(target) || *target == Target::claim(name)
    }
}

pub fn name_of(key: &Key) -> String {
    format!("{}/{}", key.namespace, key.name)
}

pub fn key_of(claim: &str) -> Key {
    let (namespace, name) = claim.split_once('/').unwrap_or_default();
    Key::new(CLAIM, namespace, name)
}

/// The spec of a pod, or that in the template of a workload.
pub fn pod_spec(object: &Value) -> &Value {
    let spec = &object["spec"];
    let templates = [&spec["template"]["spec"], &spec["jobTemplate"]["spec"]["template"]["spec"]];
    templates.into_iter().find(|template| template.is_object()).unwrap_or(spec)
}

/// The claims of a target, with the others of their pods.
pub fn part_of(all: &Claims, target: &Target) -> Claims {
    let mut groups = Vec::new();
    for (name, claim) in all {
        if claim.is_part_of(name, target) {
            groups.push(&claim.group);
        }
    }
    groups.sort();
    let mut part = all.clone();
    part.retain(|_, claim| groups.binary_search(&&claim.group).is_ok());
    part
}

/// The backup of a claim has no workload. This gives the claims of its pod the one that another view of it shows.
pub fn join_application(claims: &mut Claims, name: &str, other_view: &Claim) {
    let is_alone = |claim: &Claim| claim.application.is_claim();
    let Some(known) = claims.get(name).filter(|known| is_alone(known) && !is_alone(other_view)) else { return };
    let group = known.group.clone();
    for claim in claims.values_mut().filter(|claim| claim.group == group) {
        claim.application = other_view.application.clone();
        claim.owners = other_view.owners.clone();
        claim.group = other_view.group.clone();
        claim.is_spare |= other_view.is_spare;
    }
}

/// All claims that have a volume, except the ephemeral ones.
pub fn claims_in(objects: &Objects) -> Claims {
    let mut search = Search { objects, by_uid: BTreeMap::new(), domains: Vec::new(), found: Claims::new() };
    let mut users = Vec::new();
    for (key, object) in objects {
        search.by_uid.extend(object["metadata"]["uid"].as_str().map(|uid| (uid, object)));
        search.domains.extend(Domain::of(key, object));
        // A claim is its database's, also if a job or a pod for debugging mounts it too.
        let rank = match key.kind {
            STATEFUL_SET => 0,
            POD if controller(object).is_some_and(|owner| !is_built_in(owner)) => 1,
            DEPLOYMENT | DAEMON_SET => 2,
            CRON_JOB => 3,
            POD => 4,
            CLAIM => 5,
            _ => continue,
        };
        users.push((rank, key));
    }
    users.sort();
    for (_, key) in users {
        match key.kind {
            STATEFUL_SET => search.add_set(key),
            CLAIM => search.add(key, key, None, false),
            _ => search.add_mounts(key, Some(format!("{} {}", key.kind, name_of(key)))),
        }
    }
    search.found
}

/// A headless Service of a custom resource. An operator may tie several groups of pods and their claims to that
/// resource only by the labels that this Service selects.
pub(crate) struct Domain<'a> {
    service: &'a Key,
    pub members: LabelSelector,
}

impl<'a> Domain<'a> {
    pub fn of(key: &'a Key, object: &Value) -> Option<Domain<'a>> {
        let selector = &object["spec"]["selector"];
        let is_headless = key.kind == SERVICE && object["spec"]["clusterIP"] == "None";
        if !is_headless || is_built_in(owner_of(object)?) || selector.as_object()?.is_empty() {
            return None;
        }
        let members = LabelSelector::from_value(Some(&json!({"matchLabels": selector}))).ok()?;
        Some(Domain { service: key, members })
    }
}

fn owner_of(object: &Value) -> Option<&Value> {
    controller(object).or(list(&object["metadata"]["ownerReferences"]).first())
}

struct Search<'a> {
    objects: &'a Objects,
    by_uid: BTreeMap<&'a str, &'a Value>,
    domains: Vec<Domain<'a>>,
    found: Claims,
}

impl Search<'_> {
    fn add_set(&mut self, set: &Key) {
        let spec = &self.objects[set]["spec"];
        let first = spec["ordinals"]["start"].as_i64().unwrap_or(0).clamp(0, i32::MAX.into());
        let replicas = spec["replicas"].as_i64().unwrap_or(1).clamp(0, i32::MAX.into());
        let reserved = self.objects[set]["metadata"]["annotations"][RESERVE_ORDINALS].as_str().unwrap_or_default();
        let wanted = replica_ranges(first, replicas, &ordinals(reserved).unwrap_or_default());
        let group = |ordinal: i64| format!("{POD} {}-{ordinal}", name_of(set));
        for template in list(&spec["volumeClaimTemplates"]) {
            let prefix = format!("{}-{}-", template["metadata"]["name"].as_str().unwrap_or_default(), set.name);
            for (claim, _) in self.objects.range(Key::new(CLAIM, &set.namespace, &prefix)..) {
                if claim.kind != CLAIM || claim.namespace != set.namespace || !claim.name.starts_with(&prefix) {
                    break;
                }
                let Ok(ordinal) = claim.name[prefix.len()..].parse::<u32>().map(i64::from) else { continue };
                // The pod of a scale-down may still run.
                let pod = Key::new(POD, &set.namespace, &format!("{}-{ordinal}", set.name));
                let is_used = wanted.iter().any(|range| range.contains(&ordinal)) || self.objects.contains_key(&pod);
                self.add(claim, set, Some(group(ordinal)), !is_used);
                if spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete"
                    && let Some(found) = self.found.get_mut(&name_of(claim))
                    && matches!(found.start(), Start::EmptyAt(_))
                    && (found.is_heir() || found.beginning == Beginning::Unknown)
                {
                    found.beginning = Beginning::OfElasticSet;
                }
            }
        }
        // A claim that several replicas share cannot go back in time with one of them.
        self.add_mounts(set, (replicas <= 1).then(|| group(first)));
    }

    fn add_mounts(&mut self, user: &Key, group: Option<String>) {
        for volume in list(&pod_spec(&self.objects[user])["volumes"]) {
            let source = &volume["persistentVolumeClaim"];
            let Some(name) = source["claimName"].as_str() else { continue };
            let is_read_only = source["readOnly"] == true;
            let group = if is_read_only { None } else { group.clone() };
            self.add(&Key::new(CLAIM, &user.namespace, name), user, group, is_read_only);
        }
    }

    fn add(&mut self, key: &Key, user: &Key, group: Option<String>, is_spare: bool) {
        let name = name_of(key);
        let Some(claim) = self.objects.get(key) else { return };
        let is_ephemeral = controller(claim).is_some_and(|owner| owner["kind"] == "Pod");
        if is_ephemeral || !claim["spec"]["volumeName"].is_string() {
            return;
        }
        // One who writes to it takes it from one who only reads it.
        let is_writer = group.is_some();
        if self.found.get(&name).is_some_and(|known| !is_writer || !known.is_spare || known.group != name) {
            return;
        }
        let is_excluded = claim["metadata"]["annotations"][EXCLUDE_FROM_BACKUP] == "true";
        let mut owners = self.owners_of(user);
        for owner in self.owners_of_domain(user) {
            if !owners.contains(&owner) {
                owners.push(owner);
            }
        }
        let application = if [POD, CLAIM].contains(&user.kind) && !owners.is_empty() {
            owners.remove(0)
        } else {
            let plural = user.kind.split('.').next().unwrap_or_default();
            Target::new(plural.trim_end_matches('s'), &user.namespace, &user.name)
        };
        if is_excluded && self.found.contains_key(&name) {
            return;
        }
        let claim = Claim {
            application,
            owners,
            group: if is_excluded { name.clone() } else { group.unwrap_or_else(|| name.clone()) },
            is_spare: is_spare || is_excluded,
            ..Claim::alone(claim)
        };
        self.found.insert(name, claim);
    }

    /// For the pod of an operator, and for a claim while its pod is away.
    fn owners_of_domain(&self, key: &Key) -> Vec<Target> {
        let object = &self.objects[key];
        let may_be_member = match owner_of(object) {
            Some(owner) => [POD, CLAIM].contains(&key.kind) && !is_built_in(owner),
            None => key.kind == CLAIM,
        };
        if !may_be_member {
            return Vec::new();
        }
        let labels = labels_of(object);
        let has_member =
            |domain: &&Domain| domain.service.namespace == key.namespace && domain.members.matches(&labels);
        self.domains.iter().find(has_member).map_or_else(Vec::new, |domain| self.owners_of(domain.service))
    }

    fn owners_of(&self, key: &Key) -> Vec<Target> {
        let mut owners = Vec::new();
        let mut next = self.objects.get(key);
        while let Some(object) = next
            && let Some(owner) = owner_of(object)
            && owners.len() < OWNERS_MAX
        {
            let [kind, name, uid] = ["kind", "name", "uid"].map(|field| owner[field].as_str().unwrap_or_default());
            owners.push(Target::new(kind, &key.namespace, name));
            next = self.by_uid.get(uid).copied();
        }
        owners
    }
}
