//! The pods or ReplicaSets of one controller, grouped by their labels. There may be a group for each, if each has a
//! label of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::selector::{Operator, Requirement};
use stead_api::{LabelSelector, TextMap};
use stead_json::Name;

use super::counts::{count_down, count_up};
use super::{read_count, storage};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelGroups<G> {
    groups: BTreeMap<Arc<TextMap>, G>,
    /// The groups with each label and value.
    labels: BTreeMap<(Name, Name), Groups>,
    /// The groups by the names of all their labels, to find those that lack one.
    by_names: BTreeMap<Vec<Name>, Groups>,
    /// How many groups have each label.
    with_name: BTreeMap<Name, usize>,
}

type Groups = BTreeSet<Arc<TextMap>>;

impl<G: Default + PartialEq> LabelGroups<G> {
    pub const NONE: LabelGroups<G> = LabelGroups {
        groups: BTreeMap::new(),
        labels: BTreeMap::new(),
        by_names: BTreeMap::new(),
        with_name: BTreeMap::new(),
    };

    /// Changes a group. It exists as long as it differs from the default.
    pub fn change(&mut self, labels: &TextMap, change: impl FnOnce(&mut G)) {
        let mut index = |group: &Arc<TextMap>, is_added| {
            let names = Vec::from_iter(labels.iter().map(|(name, _)| Name::new(name)));
            for (name, (_, value)) in names.iter().zip(labels.iter()) {
                storage::change(&mut self.labels, &(name.clone(), Name::new(value)), Arc::clone(group), is_added);
                if is_added { count_up(&mut self.with_name, name) } else { count_down(&mut self.with_name, name) }
            }
            storage::change(&mut self.by_names, &names, Arc::clone(group), is_added);
        };
        let group = match self.groups.get_mut(labels) {
            Some(group) => group,
            None => {
                let labels = Arc::new(labels.clone());
                index(&labels, true);
                self.groups.entry(labels).or_default()
            }
        };
        change(group);
        if *group == G::default()
            && let Some((labels, _)) = self.groups.remove_entry(labels)
        {
            index(&labels, false);
        }
    }

    /// The groups that match a selector. It reads those that meet its rarest requirement for a label.
    pub fn selected(&self, selector: &LabelSelector) -> Vec<&G> {
        let needing_a_label = selector.requirements().iter().filter(|requirement| !requirement.matches(None));
        let meeting = needing_a_label.map(|requirement| {
            let values = self.values_of(requirement.key()).filter(|(value, _)| requirement.matches(Some(value)));
            Vec::from_iter(values.map(|(_, groups)| groups))
        });
        let rarest = meeting.min_by_key(|sets| sets.iter().map(|groups| groups.len()).sum::<usize>());
        let all = rarest.is_none().then(|| self.groups.keys()).into_iter().flatten();
        let read = rarest.into_iter().flatten().flatten().chain(all).inspect(|_| read_count::add(1));
        read.filter(|labels| selector.matches(labels.as_ref())).map(|labels| &self.groups[labels]).collect()
    }

    fn values_of(&self, label: &str) -> impl Iterator<Item = (&Name, &Groups)> {
        let labels = self.labels.range((Name::new(label), Name::default())..);
        labels.map_while(move |((name, value), groups)| (name == label).then_some((value, groups)))
    }

    /// The groups that do not match a selector. It reads none of the others.
    pub fn unselected<'g>(&'g self, selector: &'g LabelSelector) -> impl Iterator<Item = &'g G> {
        let requirements = selector.requirements();
        let failing = requirements.iter().enumerate().flat_map(move |(index, requirement)| {
            let meets_earlier = move |labels: &&Arc<TextMap>| {
                requirements[..index].iter().all(|earlier| earlier.matches(labels.get(earlier.key())))
            };
            self.failing(requirement).flatten().inspect(|_| read_count::add(1)).filter(meets_earlier)
        });
        let all = (*selector == LabelSelector::Nothing).then(|| self.groups.keys()).into_iter().flatten();
        failing.chain(all).map(|labels| &self.groups[labels])
    }

    fn failing<'g>(&'g self, requirement: &'g Requirement) -> impl Iterator<Item = &'g Groups> {
        let name = requirement.key();
        let with_wrong_value: Box<dyn Iterator<Item = &Groups>> = match requirement.operator() {
            Operator::Exists => Box::new(std::iter::empty()),
            Operator::NotEquals | Operator::NotIn => {
                let listed = BTreeSet::from_iter(requirement.values().iter().map(Name::new));
                Box::new(listed.into_iter().filter_map(move |value| self.labels.get(&(Name::new(name), value))))
            }
            _ => Box::new(
                self.values_of(name).filter(|(value, _)| !requirement.matches(Some(value))).map(|(_, groups)| groups),
            ),
        };
        let is_missed = !requirement.matches(None) && self.with_name.get(name) != Some(&self.groups.len());
        let by_names = is_missed.then_some(&self.by_names).into_iter().flatten();
        let without = by_names.filter(move |(names, _)| !names.iter().any(|one| one == name));
        with_wrong_value.chain(without.map(|(_, groups)| groups))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unselected_groups_are_found_without_reading_the_others() {
        let labels: [&[_]; 4] = [&[], &[("a", "1")], &[("a", "2"), ("b", "1")], &[("a", "1"), ("b", "2")]];
        let labels = labels.map(|pairs| TextMap::from_iter(pairs.iter().copied()));
        let mut groups = LabelGroups::<bool>::NONE;
        for subset in (0..16).rev() {
            let is_in = |index: usize| subset >> index & 1 == 1;
            (0..4).for_each(|index| groups.change(&labels[index], |group| *group = is_in(index)));
            for text in ["a=1", "a!=2", "a", "!b", "a in (1,2),b", "b notin (1)", "c=1", "a=2,b=1"] {
                let selector = LabelSelector::parse(text).unwrap();
                let expected = (0..4).filter(|index| is_in(*index) && !selector.matches(&labels[*index])).count();
                assert_eq!(groups.unselected(&selector).count(), expected, "{text} in {subset:b}");
                assert!(read_count::take() <= expected * selector.requirements().len(), "{text} in {subset:b}");
            }
        }
        assert_eq!(groups, LabelGroups::NONE);
    }
}
