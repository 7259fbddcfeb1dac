//! Decides the next change of etcd's members: each server's Node has one, and there are no others.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::EtcdMember;

#[derive(Debug, PartialEq)]
pub enum Step {
    Rest,
    /// Another server is about to remove a member, so this list of members will soon be wrong.
    AwaitRemoval,
    /// etcd has removed the own member, or was recovered without it.
    Withdraw,
    AddLearner,
    Start,
    Promote(u64),
    Move(u64),
    Remove(u64),
}

pub struct Situation<'a> {
    pub name: &'a str,
    pub address: Ipv4Addr,
    pub has_data: bool,
    pub leads: bool,
    pub members: &'a [EtcdMember],
    /// The servers that have a Node.
    pub servers: &'a BTreeMap<String, Ipv4Addr>,
}

pub fn is_of(member: &EtcdMember, name: &str, address: Ipv4Addr) -> bool {
    member.name == name || member.name.is_empty() && member.address() == Some(address)
}

pub fn next(now: &Situation) -> Step {
    let is_wanted = |member: &EtcdMember| now.servers.iter().any(|(name, address)| is_of(member, name, *address));
    let has_other_voter = |id: u64| now.members.iter().any(|other| other.id != id && !other.is_learner);
    let own = now.members.iter().find(|member| is_of(member, now.name, now.address));
    if own.is_none() && now.has_data {
        return Step::Withdraw;
    }
    if let Some(own) = own {
        // A member that has forgotten its votes must not come back under its id.
        let has_lost_data = !now.has_data && !own.name.is_empty();
        if (has_lost_data || !is_wanted(own)) && has_other_voter(own.id) {
            return Step::Remove(own.id);
        }
    }
    let stale = now.members.iter().find(|member| !is_wanted(member) && has_other_voter(member.id));
    if now.leads
        && let Some(stale) = stale
    {
        return Step::Remove(stale.id);
    }
    match own {
        None if now.servers.contains_key(now.name) => Step::AddLearner,
        Some(own) if own.name.is_empty() => Step::Start,
        Some(own) if own.address() != Some(now.address) && !now.address.is_loopback() => Step::Move(own.id),
        Some(own) if own.is_learner => Step::Promote(own.id),
        _ if stale.is_some() => Step::AwaitRemoval,
        _ => Step::Rest,
    }
}

/// Why etcd cannot do without some members, given the voters that would stay and whether each answers.
pub fn refusal(staying: &[(&str, bool)]) -> Option<String> {
    let silent: Vec<&str> = staying.iter().filter(|(_, answers)| !answers).map(|(name, _)| *name).collect();
    match staying.len() {
        0 => Some("no server would be left; `stead delete` removes the cluster".into()),
        count => (silent.len() * 2 >= count)
            .then(|| format!("etcd would lose its quorum: first bring back or delete node {}", silent.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The step of server b. Members are a name with `?` while unstarted and `+` while learning; their ids count from
    /// a.
    fn step(members: &str, servers: &str, has_data: bool, leads: bool) -> Step {
        let address = |name: &str| Ipv4Addr::new(10, 0, 0, name.as_bytes()[0]);
        let member = |word: &str| EtcdMember {
            id: (word.as_bytes()[0] - b'a').into(),
            name: if word.ends_with('?') { "" } else { &word[..1] }.into(),
            peer_urls: vec![crate::own::peer_url(address(word))],
            is_learner: word.len() > 1,
        };
        let members: Vec<_> = members.split(' ').map(member).collect();
        let servers = servers.split_whitespace().map(|name| (name.to_owned(), address(name))).collect();
        next(&Situation { name: "b", address: address("b"), has_data, leads, members: &members, servers: &servers })
    }

    #[test]
    fn members_follow_the_nodes_from_any_interrupted_step() {
        use Step::*;
        for (members, servers, has_data, wanted) in [
            ("a", "a b", false, AddLearner),
            ("a b?", "a b", false, Start),
            ("a b+", "a b", true, Promote(1)),
            ("a b", "a b", true, Rest),
            ("a b c", "a b c", false, Remove(1)),
            ("a", "a b", true, Withdraw),
            ("a b c", "a b", true, Remove(2)),
            ("a c?", "a b", false, Remove(2)),
            ("a b", "a", true, Remove(1)),
            ("a", "a", false, Rest),
            ("b c+", "c", true, Rest),
        ] {
            assert_eq!(step(members, servers, has_data, true), wanted, "{members} for {servers}");
        }
    }

    #[test]
    fn a_follower_does_not_rest_while_a_deleted_node_has_a_member() {
        assert_eq!(step("a b c", "a b", true, false), Step::AwaitRemoval);
        assert_eq!(step("a b", "a b", true, false), Step::Rest);
        assert_eq!(step("b", "", true, false), Step::Rest);
    }

    #[test]
    fn a_majority_of_those_that_stay_has_to_answer() {
        assert_eq!(refusal(&[("a", true), ("b", true), ("c", false)]), None);
        assert!(refusal(&[("a", true), ("c", false)]).unwrap().ends_with("delete node c"));
        assert!(refusal(&[]).is_some());
    }
}
