//! The header modifiers of rules.

use http::{HeaderMap, HeaderName, HeaderValue};
use stead_kinds::gateway::{Header, HeaderChange};

use crate::ingress::headers::{are_alike, remove_if};

/// Removes the client's headers that applications would take for those that a filter sets or removes.
pub fn remove_imitations(change: &HeaderChange, headers: &mut HeaderMap) {
    for own in change.set.iter().map(|header| &header.name).chain(&change.remove) {
        remove_if(headers, |name| are_alike(own, name));
    }
}

pub fn change(change: &HeaderChange, headers: &mut HeaderMap) {
    let read = |header: &Header| {
        Some((HeaderName::try_from(&*header.name).ok()?, HeaderValue::from_bytes(header.value.as_bytes()).ok()?))
    };
    for (name, value) in change.set.iter().filter_map(read) {
        headers.insert(name, value);
    }
    for (name, value) in change.add.iter().filter_map(read) {
        // One line with a comma is what programs read that look at one alone.
        let joined =
            headers.get(&name).and_then(|old| Some(format!("{},{}", old.to_str().ok()?, value.to_str().ok()?)));
        headers.insert(name, joined.and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok()).unwrap_or(value));
    }
    for name in &change.remove {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_set_added_and_removed() {
        let mut headers = HeaderMap::new();
        for (name, value) in [("a", "1"), ("b", "2"), ("c", "3")] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let pair = |name: &str, value: &str| Header { name: name.into(), value: value.into() };
        let wanted = HeaderChange {
            set: vec![pair("A", "x"), pair("d", "4")],
            add: vec![pair("b", "y"), pair("e", "5")],
            remove: vec!["C".into()],
        };
        change(&wanted, &mut headers);
        let mut lines: Vec<String> =
            headers.iter().map(|(name, value)| format!("{name}={}", value.to_str().unwrap())).collect();
        lines.sort();
        assert_eq!(lines, ["a=x", "b=2,y", "d=4", "e=5"]);
    }
}
