//! Copies chains of another program into a table of the cluster, without the refusals that are only their default.
//!
//! Conditions are copied as they are, so the kernel evaluates them, and Stead need not understand them. A copy neither
//! logs nor counts. It drops where the original rejects, because not every kernel can reject before routing.
//! Numbers: `linux/netfilter/nf_tables.h`.

use std::collections::BTreeMap;
use std::io;

use nlink::netlink::nftables::{Family, RawMessage};

use super::accept::{APPEND, CREATE, NEW_RULE, compatibility, expression};
use super::attributes::{attribute, find, find_number, find_text, nest, number, read, text};
use super::chains::Chains;
use super::foreign_rule::{ForeignRule, Verdict, is_marking, verdict};
use super::sets::{ELEMENT_DATA, ELEMENT_OBJECT, FollowedSet, ForeignSet, NewSet, dump};

const NEW_CHAIN: u8 = 3;
const NEW_OBJECT: u8 = 18;
const GET_OBJECT: u8 = 19;
const OBJECT_NAME: u16 = 2;
const OBJECT_TYPE: u16 = 3;
const OBJECT_DATA: u16 = 4;
/// The types of named objects that are conditions: quotas, limits of rates and limits of connections.
const CONDITION_OBJECTS: [u32; 3] = [QUOTA, 4, 5];
const QUOTA: u32 = 2;
const QUOTA_FLAGS: u16 = 2;
const QUOTA_DEPLETED: u32 = 2;
const OBJREF_TYPE: u16 = 1;
const OBJREF_NAME: u16 = 2;
const OBJREF_SET_NAME: u16 = 4;
const OBJREF_SET_ID: u16 = 5;
/// Of the expressions `lookup` and `dynset`.
const SET_NAME: u16 = 1;
const LOOKUP_SET_ID: u16 = 4;
const DYNSET_SET_ID: u16 = 2;
const DYNSET_TIMEOUT: u16 = 6;

/// Which refusals a copy keeps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusals {
    /// Those of rules that test a port or a sender, and all of the chains that such rules lead to.
    OfPortsAndSenders,
    All,
}

/// The copy of one base chain, with all chains and sets that it uses.
pub struct ChainCopy<'a> {
    family: Family,
    source_table: &'a str,
    source: &'a Chains,
    table: &'a str,
    /// Numbers the chains and sets of all copies in one transaction.
    last_number: &'a mut u32,
    chains: BTreeMap<(String, Refusals), String>,
    sets: BTreeMap<String, NewSet>,
    /// The names of the copies, by the type and name of the original.
    objects: BTreeMap<(u32, String), String>,
    pub messages: Vec<RawMessage>,
    pub has_refusal: bool,
    pub followed: Vec<FollowedSet>,
}

impl<'a> ChainCopy<'a> {
    pub fn new(
        family: Family,
        source_table: &'a str,
        source: &'a Chains,
        table: &'a str,
        last_number: &'a mut u32,
    ) -> ChainCopy<'a> {
        ChainCopy {
            family,
            source_table,
            source,
            table,
            last_number,
            chains: BTreeMap::new(),
            sets: BTreeMap::new(),
            objects: BTreeMap::new(),
            messages: Vec::new(),
            has_refusal: false,
            followed: Vec::new(),
        }
    }

    /// Returns the name of the copy.
    pub fn chain(&mut self, name: &str, refusals: Refusals) -> io::Result<String> {
        let mut refusals = match name {
            // ufw sends some ports here only to keep them out of its log.
            "ufw-skip-to-policy-input" | "ufw6-skip-to-policy-input" => Refusals::OfPortsAndSenders,
            // These have only what the administrator has typed.
            "ufw-user-input" | "ufw6-user-input" => Refusals::All,
            _ => refusals,
        };
        if let Some(copy) = self.chains.get(&(name.to_owned(), refusals)) {
            return Ok(copy.clone());
        }
        *self.last_number += 1;
        let copy = format!("{name:.50}-{}", self.last_number);
        self.chains.insert((name.to_owned(), refusals), copy.clone());
        self.add(NEW_CHAIN, CREATE, &text(3, &copy));
        for rule in self.source.get(name).into_iter().flatten() {
            self.rule(&copy, rule, if rule.tests_port_or_sender() { Refusals::All } else { refusals })?;
            // In an allow list, the refusal is for all senders that have not returned.
            if rule.verdict == Verdict::Return && rule.tests_port_or_sender() {
                refusals = Refusals::All;
            }
        }
        Ok(copy)
    }

    fn rule(&mut self, chain: &str, rule: &ForeignRule, refusals: Refusals) -> io::Result<()> {
        let is_default = rule.verdict == Verdict::Refuse && refusals != Refusals::All;
        if is_default || rule.is_of_a_cluster() || !rule.takes_part_in_decisions() {
            return Ok(());
        }
        let mut expressions = Vec::new();
        for (name, data) in rule.expressions() {
            match name {
                "counter" | "log" | "reject" => {}
                "objref" => expressions.extend(self.object_reference(data, refusals)?),
                "target" if !is_marking(data) => {}
                "immediate" if find_number(data, 1) == Some(0) => {}
                "lookup" => expressions.extend(expression(name, &self.with_set(data, LOOKUP_SET_ID, refusals)?)),
                "dynset" => {
                    let mut data = self.with_set(data, DYNSET_SET_ID, refusals)?;
                    // The kernel lists a timeout of zero, but refuses it for a set without timeouts.
                    if find(&data, DYNSET_TIMEOUT) == Some(&[0; 8]) {
                        data = without(&data, DYNSET_TIMEOUT);
                    }
                    expressions.extend(expression(name, &data));
                }
                "quota" => expressions.extend(expression(name, &quota(data))),
                _ => expressions.extend(expression(name, data)),
            }
        }
        if rule.verdict != Verdict::None {
            let verdict = self.verdict(&rule.verdict, refusals)?;
            expressions.extend(expression("immediate", &[number(1, 0), verdict].concat()));
        }
        let mut attributes = [text(2, chain), nest(4, &expressions)].concat();
        // The port matches of iptables demand this attribute, which the kernel does not list.
        if let Some(protocol) = rule.protocol() {
            attributes.extend(compatibility(protocol));
        }
        self.add(NEW_RULE, CREATE | APPEND, &attributes);
        Ok(())
    }

    /// The data attribute of an `immediate` or of a map's element.
    fn verdict(&mut self, verdict: &Verdict, refusals: Refusals) -> io::Result<Vec<u8>> {
        let code = match verdict {
            Verdict::Refuse if refusals == Refusals::All => libc::NF_DROP,
            Verdict::Refuse | Verdict::None => libc::NFT_CONTINUE,
            Verdict::Accept => libc::NF_ACCEPT,
            Verdict::Jump(_) => libc::NFT_JUMP,
            Verdict::Goto(_) => libc::NFT_GOTO,
            Verdict::Return => libc::NFT_RETURN,
        };
        self.has_refusal |= code == libc::NF_DROP;
        let mut attributes = number(1, code.cast_unsigned());
        if let Verdict::Jump(next) | Verdict::Goto(next) = verdict {
            attributes.extend(text(2, &self.chain(next, refusals)?));
        }
        Ok(nest(2, &nest(2, &attributes)))
    }

    /// The attributes of an expression, with a copy in place of its set.
    fn with_set(&mut self, data: &[u8], id_attribute: u16, refusals: Refusals) -> io::Result<Vec<u8>> {
        let copy = self.set(find_text(data, SET_NAME).unwrap_or_default(), refusals)?;
        Ok([without(data, SET_NAME), text(SET_NAME, &copy.name), number(id_attribute, copy.id)].concat())
    }

    fn set(&mut self, name: &str, refusals: Refusals) -> io::Result<NewSet> {
        if let Some(copy) = self.sets.get(name) {
            return Ok(copy.clone());
        }
        let mut set = ForeignSet::read(self.family, self.source_table, name)?;
        *self.last_number += 1;
        let copy = NewSet { name: format!("{name:.50}-{}", self.last_number), id: *self.last_number };
        if let Some(kind) = set.object_type() {
            for element in &mut set.elements {
                let Some(object) = find_text(element, ELEMENT_OBJECT) else { continue };
                *element =
                    [without(element, ELEMENT_OBJECT), text(ELEMENT_OBJECT, &self.object(kind, object)?)].concat();
            }
        }
        if set.has_verdicts() {
            for element in set.elements.iter_mut().filter(|element| find(element, ELEMENT_DATA).is_some()) {
                *element = [without(element, ELEMENT_DATA), self.verdict(&verdict(element), refusals)?].concat();
            }
        } else if !set.is_anonymous() {
            self.sets.insert(name.to_owned(), copy.clone());
            if self.source.values().flatten().any(|rule| rule.adds_to_set(name)) {
                self.followed.push(FollowedSet {
                    family: self.family,
                    source_table: self.source_table.to_owned(),
                    source: name.to_owned(),
                    table: self.table.to_owned(),
                    copy: copy.clone(),
                });
            }
        }
        self.messages.extend(set.messages(self.family, self.table, &copy));
        Ok(copy)
    }

    /// The expression `objref` for copies of its objects. It is empty for an object that decides nothing.
    fn object_reference(&mut self, data: &[u8], refusals: Refusals) -> io::Result<Vec<u8>> {
        // A map is a condition whatever its objects are, because the rule ends for a key that it lacks.
        if let Some(map) = find_text(data, OBJREF_SET_NAME) {
            let copy = self.set(map, refusals)?;
            let data =
                [without(data, OBJREF_SET_NAME), text(OBJREF_SET_NAME, &copy.name), number(OBJREF_SET_ID, copy.id)];
            return Ok(expression("objref", &data.concat()));
        }
        let kind = find_number(data, OBJREF_TYPE).unwrap_or_default();
        if !CONDITION_OBJECTS.contains(&kind) {
            return Ok(Vec::new());
        }
        let copy = self.object(kind, find_text(data, OBJREF_NAME).unwrap_or_default())?;
        Ok(expression("objref", &[number(OBJREF_TYPE, kind), text(OBJREF_NAME, &copy)].concat()))
    }

    /// Returns the name of the copy.
    fn object(&mut self, kind: u32, name: &str) -> io::Result<String> {
        if let Some(copy) = self.objects.get(&(kind, name.to_owned())) {
            return Ok(copy.clone());
        }
        let listed = dump(GET_OBJECT, self.family, &[text(1, self.source_table), number(OBJECT_TYPE, kind)].concat())?;
        let original = listed.iter().find(|object| find_text(object, OBJECT_NAME) == Some(name));
        let data = original.and_then(|object| find(object, OBJECT_DATA)).ok_or(io::ErrorKind::NotFound)?;
        let data = if kind == QUOTA { quota(data) } else { data.to_vec() };
        *self.last_number += 1;
        let copy = format!("{name:.50}-{}", self.last_number);
        self.add(
            NEW_OBJECT,
            CREATE,
            &[text(OBJECT_NAME, &copy), number(OBJECT_TYPE, kind), nest(OBJECT_DATA, &data)].concat(),
        );
        self.objects.insert((kind, name.to_owned()), copy.clone());
        Ok(copy)
    }

    fn add(&mut self, kind: u8, flags: u16, attributes: &[u8]) {
        let attributes = [&text(1, self.table), attributes].concat();
        self.messages.push(RawMessage::new(kind, self.family).flags(flags).attrs(attributes));
    }
}

/// The kernel lists that a quota is used up, but refuses that flag. The consumed bytes say the same.
fn quota(data: &[u8]) -> Vec<u8> {
    let flags = find_number(data, QUOTA_FLAGS).unwrap_or_default() & !QUOTA_DEPLETED;
    [without(data, QUOTA_FLAGS), number(QUOTA_FLAGS, flags)].concat()
}

fn without(attributes: &[u8], unwanted: u16) -> Vec<u8> {
    read(attributes).filter(|(kind, _)| *kind != unwanted).flat_map(|(kind, value)| attribute(kind, value)).collect()
}
