//! The pods of one controller, grouped by their labels. There may be a group for each pod, if an operator gives each a label of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::{LabelSelector, TextMap};
use stead_json::Name;

use super::{read_count, storage};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelGroups<G> {
    groups: BTreeMap<Arc<TextMap>, G>,
    /// The groups with each label and value.
    labels: BTreeMap<(Name, Name), BTreeSet<Arc<TextMap>>>,
}

impl<G: Default + PartialEq> LabelGroups<G> {
    pub const NONE: LabelGroups<G> = LabelGroups { groups: BTreeMap::new(), labels: BTreeMap::new() };

    /// Changes a group. It exists as long as it differs from the default.
    pub fn change(&mut self, labels: &TextMap, change: impl FnOnce(&mut G)) {
        let mut index = |group: &Arc<TextMap>, is_added| {
            for (name, value) in labels.iter() {
                storage::change(&mut self.labels, &(Name::new(name), Name::new(value)), Arc::clone(group), is_added);
            }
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

    fn values_of(&self, label: &str) -> impl Iterator<Item = (&Name, &BTreeSet<Arc<TextMap>>)> {
        let labels = self.labels.range((Name::new(label), Name::default())..);
        labels.map_while(move |((name, value), groups)| (name == label).then_some((value, groups)))
    }

    /// The groups that do not match a selector. If there are none, which is the usual case, it reads none.
    pub fn unselected<'g, 's>(&'g self, selector: &'s LabelSelector) -> impl Iterator<Item = &'g G> + use<'g, 's, G> {
        let groups = (!self.are_all_selected(selector)).then_some(&self.groups).into_iter().flatten();
        groups
            .inspect(|_| read_count::add(1))
            .filter(|(labels, _)| !selector.matches(labels.as_ref()))
            .map(|(_, group)| group)
    }

    fn are_all_selected(&self, selector: &LabelSelector) -> bool {
        *selector != LabelSelector::Nothing
            && selector.requirements().iter().all(|requirement| {
                let labelled = self
                    .values_of(requirement.key())
                    .try_fold(0, |sum, (value, groups)| requirement.matches(Some(value)).then_some(sum + groups.len()));
                labelled.is_some_and(|labelled| labelled == self.groups.len() || requirement.matches(None))
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unselected_groups_are_found_and_none_is_read_if_there_are_none() {
        let labels: [&[_]; 4] = [&[], &[("a", "1")], &[("a", "2"), ("b", "1")], &[("a", "1"), ("b", "2")]];
        let labels = labels.map(|pairs| TextMap::from_iter(pairs.iter().copied()));
        let mut groups = LabelGroups::<bool>::NONE;
        for subset in (0..16).rev() {
            let is_in = |index: usize| subset >> index & 1 == 1;
            (0..4).for_each(|index| groups.change(&labels[index], |group| *group = is_in(index)));
            for text in ["a=1", "a!=2", "a", "!b", "a in (1,2),b", "b notin (1)", "c=1"] {
                let selector = LabelSelector::parse(text).unwrap();
                let expected = (0..4).filter(|index| is_in(*index) && !selector.matches(&labels[*index])).count();
                assert_eq!(groups.unselected(&selector).count(), expected, "{text} in {subset:b}");
                assert_eq!(read_count::take() == 0, expected == 0, "{text} in {subset:b}");
            }
        }
        assert_eq!(groups, LabelGroups::NONE);
    }
}
