//! Reads a set of another program's table as raw attributes, so that a set of any type can be copied.
//!
//! Numbers: `linux/netfilter/nf_tables.h`.

use std::collections::BTreeSet;
use std::io;

use nlink::netlink::nftables::{Family, RawMessage};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

use super::attributes::{attribute, find, find_number, find_text, nest, number, read, text};

const NFTABLES: u16 = 10 << 8;
const NEW_SET: u8 = 9;
const GET_SET: u8 = 10;
const NEW_ELEMENTS: u8 = 12;
const GET_ELEMENTS: u8 = 13;

const TABLE: u16 = 1;
const NAME: u16 = 2;
const SET_FLAGS: u16 = 3;
const SET_DATA_TYPE: u16 = 6;
const SET_ID: u16 = 10;
const SET_OBJECT_TYPE: u16 = 15;
/// Flags, types, lengths, policy, size, timeouts, user data and expressions.
const SET_DEFINITION: [u16; 13] = [3, 4, 5, 6, 7, 8, 9, 11, 12, 13, 15, 17, 18];
const LIST_ELEMENTS: u16 = 3;
const LIST_SET_ID: u16 = 4;
const ELEMENT_KEY: u16 = 1;
pub const ELEMENT_DATA: u16 = 2;
const ELEMENT_FLAGS: u16 = 3;
pub const ELEMENT_OBJECT: u16 = 9;

const ANONYMOUS: u32 = 1;
const INTERVAL_END: u32 = 1;
const VERDICTS: u32 = 0xffff_ff00;
/// Half of what an attribute can hold.
const LIST_BYTES: usize = 32 << 10;
/// A netlink header and the nfgenmsg after it.
const HEADER_BYTES: usize = 20;

pub struct ForeignSet {
    definition: Vec<u8>,
    /// The attributes of each element.
    pub elements: Vec<Vec<u8>>,
}

/// How the messages of one transaction refer to a new set.
#[derive(Clone)]
pub struct NewSet {
    pub name: String,
    pub id: u32,
}

/// A set that packets fill, as a ban list does. The kernel announces none of these changes.
pub struct FollowedSet {
    pub family: Family,
    pub source_table: String,
    pub source: String,
    pub table: String,
    pub copy: NewSet,
}

impl FollowedSet {
    /// The messages that add what the copy lacks. Elements expire there as they do in the source.
    pub fn additions(&self) -> io::Result<Vec<RawMessage>> {
        let copy = ForeignSet::read(self.family, &self.table, &self.copy.name)?;
        let known: BTreeSet<_> = copy.elements.iter().map(|element| find(element, ELEMENT_KEY)).collect();
        let mut source = ForeignSet::read(self.family, &self.source_table, &self.source)?;
        source.elements.retain(|element| !known.contains(&find(element, ELEMENT_KEY)));
        let mut messages = source.messages(self.family, &self.table, &self.copy);
        messages.retain(|message| message.msg == NEW_ELEMENTS);
        Ok(messages)
    }
}

impl ForeignSet {
    pub fn read(family: Family, table: &str, name: &str) -> io::Result<ForeignSet> {
        let address = [text(TABLE, table), text(NAME, name)].concat();
        let definition = dump(GET_SET, family, &address)?.into_iter().find(|set| find_text(set, NAME) == Some(name));
        let mut elements = Vec::new();
        for message in dump(GET_ELEMENTS, family, &address)? {
            let list = find(&message, LIST_ELEMENTS).unwrap_or_default();
            elements.extend(read(list).map(|(_, element)| element.to_vec()));
        }
        // The kernel lists intervals backwards, but takes the start of each before its end.
        elements
            .sort_by_cached_key(|element| (find(element, ELEMENT_KEY).map(<[u8]>::to_vec), !ends_interval(element)));
        Ok(ForeignSet { definition: definition.ok_or(io::ErrorKind::NotFound)?, elements })
    }

    /// Such a set belongs to a single rule.
    pub fn is_anonymous(&self) -> bool {
        find_number(&self.definition, SET_FLAGS).is_some_and(|flags| flags & ANONYMOUS != 0)
    }

    /// None unless this is a map to named objects.
    pub fn object_type(&self) -> Option<u32> {
        find_number(&self.definition, SET_OBJECT_TYPE)
    }

    pub fn has_verdicts(&self) -> bool {
        find_number(&self.definition, SET_DATA_TYPE) == Some(VERDICTS)
    }

    /// The messages that create a copy in `table`.
    pub fn messages(&self, family: Family, table: &str, copy: &NewSet) -> Vec<RawMessage> {
        let message = |kind: u8, rest: &[u8]| {
            let attributes = [&text(TABLE, table), &text(NAME, &copy.name), rest].concat();
            RawMessage::new(kind, family).flags(libc::NLM_F_CREATE as u16).attrs(attributes)
        };
        let mut definition = number(SET_ID, copy.id);
        for (kind, value) in read(&self.definition).filter(|(kind, _)| SET_DEFINITION.contains(kind)) {
            definition.extend(attribute(kind, value));
        }
        let mut messages = vec![message(NEW_SET, &definition)];
        let mut list = Vec::new();
        for (index, element) in self.elements.iter().enumerate() {
            list.extend(nest(1, element));
            if self.elements.get(index + 1).is_none_or(|next| list.len() > LIST_BYTES && !ends_interval(next)) {
                let elements = [number(LIST_SET_ID, copy.id), nest(LIST_ELEMENTS, &list)].concat();
                messages.push(message(NEW_ELEMENTS, &elements));
                list.clear();
            }
        }
        messages
    }
}

fn ends_interval(element: &[u8]) -> bool {
    find_number(element, ELEMENT_FLAGS).is_some_and(|flags| flags & INTERVAL_END != 0)
}

/// The attributes of each message of the kernel's answer.
pub fn dump(kind: u8, family: Family, attributes: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    let protocol = Some(netlink::NETFILTER);
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
    let mut request = ((HEADER_BYTES + attributes.len()) as u32).to_ne_bytes().to_vec();
    request.extend((NFTABLES | u16::from(kind)).to_ne_bytes());
    request.extend(((libc::NLM_F_REQUEST | libc::NLM_F_DUMP) as u16).to_ne_bytes());
    // The sequence number and the port.
    request.extend([0; 8]);
    request.extend([family as u8, 0, 0, 0]);
    request.extend(attributes);
    rustix::net::send(&socket, &request, SendFlags::empty())?;

    let mut answers = Vec::new();
    let mut buffer = vec![0; 2 * LIST_BYTES];
    loop {
        let (received, _) = rustix::net::recv(&socket, &mut buffer[..], RecvFlags::empty())?;
        let mut rest = &buffer[..received];
        while let Some(header) = rest.first_chunk::<HEADER_BYTES>() {
            let len = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
            if [libc::NLMSG_DONE, libc::NLMSG_ERROR].contains(&u16::from_ne_bytes([header[4], header[5]]).into()) {
                let code = i32::from_ne_bytes([header[16], header[17], header[18], header[19]]);
                return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(answers) };
            }
            answers.push(rest.get(HEADER_BYTES..len).ok_or(io::ErrorKind::InvalidData)?.to_vec());
            rest = rest.get(len.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}
