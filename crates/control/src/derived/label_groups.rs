//! The pods of one controller, grouped by their labels. There may be a group for each pod, if an operator gives each a label of its own.

use std::collections::BTreeMap;

use stead_api::{LabelSelector, TextMap};
use stead_json::Name;

use super::counts::{count_down, count_up};
use super::read_count;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelGroups<G> {
    groups: BTreeMap<TextMap, G>,
    /// The number of groups with each label and value.
    labels: BTreeMap<(Name, Name), usize>,
}

impl<G: Default + PartialEq> LabelGroups<G> {
    pub const NONE: LabelGroups<G> = LabelGroups { groups: BTreeMap::new(), labels: BTreeMap::new() };

    /// Changes a group. It exists as long as it differs from the default.
    pub fn change(&mut self, labels: &TextMap, change: impl FnOnce(&mut G)) {
        let each_label = || labels.iter().map(|(name, value)| (Name::new(name), Name::new(value)));
        let group = match self.groups.get_mut(labels) {
            Some(group) => group,
            None => {
                each_label().for_each(|label| count_up(&mut self.labels, &label));
                self.groups.entry(labels.clone()).or_default()
            }
        };
        change(group);
        if *group == G::default() {
            self.groups.remove(labels);
            each_label().for_each(|label| count_down(&mut self.labels, &label));
        }
    }

    /// The groups that do not match a selector. If there are none, which is the usual case, it reads none.
    pub fn unselected<'g, 's>(&'g self, selector: &'s LabelSelector) -> impl Iterator<Item = &'g G> + use<'g, 's, G> {
        let groups = (!self.are_all_selected(selector)).then_some(&self.groups).into_iter().flatten();
        groups.inspect(|_| read_count::add(1)).filter(|(labels, _)| !selector.matches(*labels)).map(|(_, group)| group)
    }

    fn are_all_selected(&self, selector: &LabelSelector) -> bool {
        *selector != LabelSelector::Nothing
            && selector.requirements().iter().all(|requirement| {
                let labels = self.labels.range((Name::new(requirement.key()), Name::default())..);
                let mut values = labels.take_while(|((name, _), _)| name == requirement.key());
                let labelled = values
                    .try_fold(0, |sum, ((_, value), groups)| requirement.matches(Some(value)).then_some(sum + groups));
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
