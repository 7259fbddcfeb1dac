//! Chooses the restore point of each claim. Restores, recoveries and `stead status` all ask [`plan`].
//!
//! Guarantees: the claims of a pod come from one point. Among the points that have most of them, the choice is, in this
//! order: one whose drill has not failed; one whose data no restore has given up; one that is surely of the claim's own
//! data; if the whole application is restored, one that lacks none of its replicas; the newest. The points of an
//! earlier claim with the same name count only for its heir. Each newer point that is passed over is named, and so is
//! an application whose replicas come from different points.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;
use stead_kinds::stead::drill::DrillResult;

use crate::claims::{Claim, Claims, join_application, part_of};
use crate::point::{Extent, Fate, Form, Loss, Point};
use crate::replacements;
use crate::target::{SET, Target};

/// A plan names the last backup of so many earlier claims with one name: of the latest, and of the first ones.
const EARLIER_CLAIMS_NAMED_MAX: usize = 3;
const CLAIMS_NAMED_MAX: usize = 4;

#[derive(Debug, Default)]
pub struct Plan<'a> {
    /// By claim. It also has the claims that are intact, but share a pod with one that is restored.
    pub sources: BTreeMap<String, Source<'a>>,
    /// The wanted claims that get no data.
    pub lost: BTreeSet<String>,
    pub passed_over: Vec<PassedOver<'a>>,
    pub splits: Vec<Split<'a>>,
    /// Whether an heir goes back beyond the data that it has got, where that may be of yet another claim.
    pub takes_earlier_claim: bool,
    /// The restored claims that may be empty in their point, while a deleted claim with their name has left data.
    pub replacements: BTreeSet<String>,
    /// A source names only its worst doubt, which may be another.
    has_given_up_source: bool,
}

/// A point from which a whole application is restored, except for a replica that goes back further.
#[derive(Debug)]
pub struct Split<'a> {
    pub application: Target,
    pub newer: &'a Point,
    /// The claim that goes back furthest, and its point.
    pub claim: String,
    pub older: &'a Point,
    /// Why that claim does not take the newer point. `None` if that point does not have it.
    pub why: Option<Doubt>,
}

#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    pub point: &'a Point,
    pub doubt: Option<Doubt>,
}

#[derive(Debug)]
pub struct PassedOver<'a> {
    pub point: &'a Point,
    pub application: Target,
    pub why: Doubt,
}

/// What speaks against a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    Damaged,
    LacksClaimOfPod,
    FailedDrill,
    LacksReplicas,
    /// It has the writes that a restore has since taken back.
    Undone,
    /// A restore has taken another replica back to before it.
    UndoneForPeer,
    /// It has had no drill, and the last drill before it has failed.
    AfterFailedDrill,
    Misdated,
    Partial,
    FailedHook,
    Suspect,
    OfEarlierClaim,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Doubt::Damaged => "which cannot be read",
            Doubt::LacksClaimOfPod => "which lacks another claim of the pod",
            Doubt::FailedDrill => "whose drill has failed",
            Doubt::LacksReplicas => "which lacks other volumes",
            Doubt::Undone => "which has data that you have since given up",
            Doubt::UndoneForPeer => "whose data you have given up for another replica",
            Doubt::AfterFailedDrill => "which has had no drill since that of an earlier backup has failed",
            Doubt::Misdated => "whose date is in the future",
            Doubt::Partial => "which has only a part of the claim",
            Doubt::Suspect => "whose drill has failed, perhaps only because it had no sandbox",
            Doubt::FailedHook => "whose hook before-snapshot has failed",
            Doubt::OfEarlierClaim => "which has the data from before a claim was made anew",
        })
    }
}

impl fmt::Display for PassedOver<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PassedOver { point, application, why } = self;
        let age = if *why == Doubt::OfEarlierClaim { "older" } else { "newer" };
        write!(f, "{} also has the {age} {point} of {:.0}, {why}", application.arguments(), point.time)?;
        if matches!(why, Doubt::LacksReplicas | Doubt::LacksClaimOfPod) {
            if point.is_fragment {
                write!(f, " (it has only {})", first_names(point.held.keys()))?;
            } else if !point.lacking.is_empty() {
                write!(f, " ({})", first_names(point.lacking.iter()))?;
            }
        }
        if *why == Doubt::OfEarlierClaim && part_of(&point.claims, application).values().any(Claim::is_emptied) {
            f.write_str(", but may be EMPTY too")?;
        }
        // Only its own name finds the backup of a claim.
        let target = if point.is_backup_of_claim() { &point.scope } else { application };
        match point.any_damage().filter(|_| matches!(why, Doubt::Damaged | Doubt::LacksReplicas)) {
            Some(damage) => write!(f, ": {damage}"),
            None => write!(f, "; `stead restore {} --backup {}` takes that", target.arguments(), point.id),
        }
    }
}

fn first_names<'a>(claims: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = claims.len().saturating_sub(CLAIMS_NAMED_MAX);
    let names = Vec::from_iter(claims.take(CLAIMS_NAMED_MAX).map(String::as_str)).join(", ");
    if more == 0 { names } else { format!("{names} and {more} more") }
}

impl fmt::Display for Split<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Split { application, newer, claim, older, why } = self;
        let application = application.arguments();
        write!(f, "the replicas of {application} come from DIFFERENT moments, and may not fit together: ")?;
        match why {
            Some(why) => write!(
                f,
                "claim {claim} passes over {newer}, {why}; `stead restore {application} --backup {}` takes all from \
                 the older one",
                older.id
            ),
            None => write!(
                f,
                "{newer} lacks claim {claim}, which comes from the older {older}. See which replica has the newest \
                 data before you let another copy it"
            ),
        }
    }
}

/// The claims that a target has had, as the newest point of each of its applications shows them.
pub fn claims_of(points: &[&Point], target: &Target) -> Claims {
    let mut newest_first = points.to_vec();
    newest_first.sort_by_key(|point| point.age());
    let mut claims = Claims::new();
    let mut shown: BTreeSet<Target> = BTreeSet::new();
    for point in newest_first {
        let mut own = part_of(&point.claims, target);
        let shows_target = !own.is_empty();
        own.retain(|_, claim| !shown.iter().any(|newer| newer.contains(&claim.application)));
        // The backup of a claim shows all that earlier ones of that claim could.
        if !point.is_fragment || point.is_backup_of_claim() {
            shown.extend(own.values().map(|claim| claim.application.clone()));
        }
        // An application that this backup does not show was deleted by then. Nobody wants an emptied namespace back.
        if point.scope.is_wide() && (target.is_cluster() || shows_target) {
            shown.insert(point.scope.clone());
        }
        for (name, claim) in own {
            join_application(&mut claims, &name, &claim);
            claims.entry(name).or_insert(claim);
        }
    }
    claims
}

/// The points that are left after a loss, with at least this certainty.
pub fn after(points: &[Point], loss: Loss, least: Fate) -> Vec<&Point> {
    points.iter().filter(|point| point.form != Form::Undo && point.place.fate(loss) >= least).collect()
}

/// Plans the restore of those claims for which `is_wanted` holds.
pub fn plan<'a>(points: &[&'a Point], claims: &Claims, is_wanted: &dyn Fn(&str) -> bool) -> Plan<'a> {
    let mut holders: BTreeMap<&str, Vec<&Point>> = BTreeMap::new();
    for point in points {
        for claim in point.held.keys() {
            holders.entry(claim).or_default().push(point);
        }
    }
    let mut applications: BTreeMap<&Target, BTreeMap<&str, Vec<Member>>> = BTreeMap::new();
    for (name, claim) in claims {
        let holders = holders.remove(name.as_str()).unwrap_or_default();
        let member = Member { name, claim, holders, is_wanted: is_wanted(name) };
        applications.entry(&claim.application).or_default().entry(&claim.group).or_default().push(member);
    }
    let mut plan = Plan::default();
    for groups in applications.values() {
        // What no point has, such as a claim on NFS, speaks against none.
        let mut together: Vec<&Member> = groups.values().flatten().collect();
        together.retain(|member| !member.claim.is_spare && member.is_saved());
        // Replicas that stay are newer than any point, so then each of the others takes its newest.
        let stays = |group: &Vec<Member>| group.iter().all(|member| !member.is_wanted && !member.claim.is_spare);
        if together.iter().any(|member| !member.is_wanted) || groups.values().any(stays) {
            together.clear();
        }
        for group in groups.values().filter(|group| group.iter().any(|member| member.is_wanted)) {
            plan.add_group(group, &together);
        }
        plan.add_split(groups, &together);
        plan.doubt_what_peers_gave_up(groups);
    }
    let with_earlier_backup = with_earlier_backup(points, claims);
    let in_question = replacements::in_question(claims, &|name| with_earlier_backup.contains(name));
    for (name, Source { point, .. }) in &plan.sources {
        let claim = &claims[name];
        // The point of a snapshot has today's claim, which says nothing of that data.
        let has_earlier_data =
            with_earlier_backup.contains(name.as_str()) || point.form == Form::Backup && claim.lacks_traced_data();
        if has_earlier_data && replacements::may_be_empty_at(point.time, claim, in_question.contains(name.as_str())) {
            plan.replacements.insert(name.clone());
        }
    }
    plan
}

/// The claims that lack what some backup has of an earlier claim with their name.
pub fn with_earlier_backup<'a>(points: &[&'a Point], claims: &Claims) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    for point in points.iter().filter(|point| point.form == Form::Backup) {
        for name in point.held.keys().chain(point.listed.keys()) {
            if !point.is_damaged_for(name) && claims.get(name).is_some_and(|claim| claim.lacks(point.saved(name))) {
                found.insert(name.as_str());
            }
        }
    }
    found
}

struct Member<'a, 'c> {
    name: &'c str,
    claim: &'c Claim,
    holders: Vec<&'a Point>,
    is_wanted: bool,
}

impl Member<'_, '_> {
    fn is_in(&self, point: &Point) -> bool {
        point.held.contains_key(self.name) && (self.owns(point) || self.claim.is_heir())
    }

    fn owns(&self, point: &Point) -> bool {
        self.claim.owns(point.saved(self.name))
    }

    fn is_saved(&self) -> bool {
        self.holders.iter().any(|point| !point.is_damaged_for(self.name) && self.is_in(point))
    }
}

/// What made that drill fail is probably in this point, too, unless a restore has removed it.
fn follows_failed_drill(point: &Point, member: &Member) -> bool {
    let drilled = member.holders.iter().filter(|other| other.drill.is_some() && other.time <= point.time);
    let last = drilled.filter(|other| member.is_in(other)).max_by_key(|other| other.time);
    last.is_some_and(|last| last.has_failed_drill() && !member.claim.history.gives_up(last.time))
}

/// The lowest is the best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Flaws {
    is_damaged: bool,
    lacking_of_pod: usize,
    has_failed_drill: bool,
    is_given_up: bool,
    /// Tells the points apart when an adoption has given up all of them.
    is_rejected: bool,
    is_of_earlier_claim: bool,
    is_misdated: bool,
    lacks_replicas: bool,
}

impl Flaws {
    fn of(point: &Point, group: &[Member], together: &[&Member]) -> Flaws {
        let gives_up = |member: &&Member| member.claim.gives_up(point.saved(member.name));
        Flaws {
            is_damaged: group.iter().any(|member| point.is_damaged_for(member.name)),
            lacking_of_pod: group.iter().filter(|member| !member.is_in(point)).count(),
            has_failed_drill: point.has_failed_drill(),
            is_given_up: group.iter().any(|member| gives_up(&member)),
            is_rejected: group.iter().filter(gives_up).any(|member| member.claim.rejects(point.time)),
            is_of_earlier_claim: group.iter().any(|member| member.is_in(point) && !member.owns(point)),
            is_misdated: point.is_misdated,
            lacks_replicas: together.iter().any(|member| point.lacks(member.name)),
        }
    }

    fn worst(&self) -> Option<Doubt> {
        if self.is_damaged {
            Some(Doubt::Damaged)
        } else if self.has_failed_drill {
            Some(Doubt::FailedDrill)
        } else if self.is_given_up {
            Some(Doubt::Undone)
        } else if self.is_misdated {
            Some(Doubt::Misdated)
        } else {
            (self.lacking_of_pod > 0).then_some(Doubt::LacksClaimOfPod)
        }
    }
}

impl<'a> Plan<'a> {
    /// The claims of the members that have joined a set since the point to which the others go back, each with the time
    /// of that point. Left as they are, they could lead the set with the data that its owner wants to be rid of.
    pub fn later_members(&self, live: &Claims) -> BTreeMap<String, Timestamp> {
        let mut later = BTreeMap::new();
        for (name, claim) in live.iter().filter(|(_, claim)| claim.application.kind == SET && !claim.is_spare) {
            let source_of = |(other, _): (&String, &Claim)| self.sources.get(other).map(|source| source.point);
            let peers = || live.iter().filter(|(_, other)| other.application == claim.application);
            let is_whole = |point: &&Point| point.form == Form::Backup && !point.is_fragment;
            let newest = peers().filter_map(source_of).max_by_key(|point| point.time).filter(is_whole);
            let mut of_pod = peers().filter(|(_, other)| other.group == claim.group);
            if let Some(point) = newest
                && claim.group != *name
                && of_pod.all(|one| source_of(one).is_none() && one.1.created > Some(point.time))
            {
                later.insert(name.clone(), point.time);
            }
        }
        later
    }

    fn add_group(&mut self, group: &[Member<'a, '_>], together: &[&Member]) {
        let flaws = |point: &Point| Flaws::of(point, group, together);
        let wanted = || group.iter().filter(|member| member.is_wanted);
        let mut points: Vec<&Point> = wanted().flat_map(|member| member.holders.iter().copied()).collect();
        points.sort_by_key(|point| Reverse(point.time));
        let is_own = |point: &Point| wanted().any(|member| member.is_in(point));
        let usable = points.iter().copied().filter(|point| !flaws(point).is_damaged && is_own(point));
        let chosen = usable.min_by_key(|point| flaws(point));
        if let Some(Flaws { is_given_up, is_of_earlier_claim, .. }) = chosen.map(flaws) {
            self.has_given_up_source |= is_given_up;
            self.takes_earlier_claim |= is_of_earlier_claim;
        }
        for member in group {
            if let Some(point) = chosen.filter(|point| member.is_in(point)) {
                let of_earlier_claim = flaws(point).is_of_earlier_claim.then_some(Doubt::OfEarlierClaim);
                let doubt = flaws(point).worst().or(of_earlier_claim).or(match point.held[member.name] {
                    Extent::Whole if follows_failed_drill(point, member) => Some(Doubt::AfterFailedDrill),
                    Extent::Whole => (point.drill == Some(DrillResult::Inconclusive)).then_some(Doubt::Suspect),
                    Extent::Partial => Some(Doubt::Partial),
                    Extent::WithoutHook => Some(Doubt::FailedHook),
                });
                self.sources.insert(member.name.into(), Source { point, doubt });
            } else if member.is_wanted {
                self.lost.insert(member.name.into());
            }
        }
        let application = &group[0].claim.application;
        let is_newer = |point: &Point| chosen.is_none_or(|chosen| point.time > chosen.time);
        for point in points.iter().filter(|point| is_own(point) && is_newer(point)) {
            self.pass_over(point, application, flaws(point).worst().unwrap_or(Doubt::LacksReplicas));
        }
        // After two accidents in a row, the last claim before this one was empty, too.
        let mut creations = BTreeSet::new();
        let creation = |point: &Point| wanted().find_map(|member| point.claims.get(member.name)?.created);
        let mut earlier =
            Vec::from_iter(points.iter().filter(|point| !is_own(point) && creations.insert(creation(point))));
        // After many, the data is that of the claim before all of them.
        if earlier.len() > EARLIER_CLAIMS_NAMED_MAX {
            earlier.drain(1..=earlier.len() - EARLIER_CLAIMS_NAMED_MAX);
        }
        for point in earlier {
            self.pass_over(point, application, Doubt::OfEarlierClaim);
        }
    }

    fn add_split(&mut self, groups: &BTreeMap<&str, Vec<Member>>, together: &[&Member]) {
        let mut taken: Vec<(&Member, &'a Point)> = Vec::new();
        for member in together {
            taken.extend(self.sources.get(member.name).map(|source| (*member, source.point)));
        }
        taken.sort_by_key(|(_, point)| point.time);
        let (Some(&(member, older)), Some(&(_, newer))) = (taken.first(), taken.last()) else { return };
        if older.time == newer.time {
            return;
        }
        let flaws = Flaws::of(newer, &groups[member.claim.group.as_str()], together);
        let why = member.is_in(newer).then(|| flaws.worst().unwrap_or(Doubt::LacksReplicas));
        let application = member.claim.application.clone();
        // The other replicas take that point, so the split says more.
        self.passed_over.retain(|one| one.application != application || !std::ptr::eq(one.point, newer));
        self.splits.push(Split { application, newer, claim: member.name.into(), older, why });
    }

    /// Such a replica would be ahead of the one that its owner has taken back, with writes that the owner did not want.
    fn doubt_what_peers_gave_up(&mut self, groups: &BTreeMap<&str, Vec<Member>>) {
        let members = || groups.values().flatten().filter(|member| !member.claim.is_spare);
        let mut is_given_up_at: BTreeMap<Timestamp, bool> = BTreeMap::new();
        for member in members() {
            let Some(Source { point, doubt: doubt @ None }) = self.sources.get_mut(member.name) else { continue };
            let gives_up = |peer: &Member| peer.claim.history.gives_up(point.time) && peer.is_in(point);
            if *is_given_up_at.entry(point.time).or_insert_with(|| members().any(gives_up)) {
                *doubt = Some(Doubt::UndoneForPeer);
            }
        }
    }

    /// Whether a replica gets data of a time that its owner has given up, for it or for another. That may be all there
    /// is, or right for a shard, but a person has to agree.
    pub fn takes_given_up_data(&self) -> bool {
        self.has_given_up_source
            || self.sources.values().any(|source| source.doubt == Some(Doubt::UndoneForPeer))
            || self.splits.iter().any(|split| split.why == Some(Doubt::Undone))
    }

    fn pass_over(&mut self, point: &'a Point, application: &Target, why: Doubt) {
        let mut own = self.passed_over.iter().rev().take_while(|known| known.application == *application);
        if !own.any(|known| std::ptr::eq(known.point, point)) {
            self.passed_over.push(PassedOver { point, application: application.clone(), why });
        }
    }
}
