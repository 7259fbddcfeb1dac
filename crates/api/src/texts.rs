//! Texts that live as long as an object's version, in one allocation however many they are: labels, annotations,
//! selectable fields.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The order of `str`, for names in a search. Most differ so early that calling `memcmp` would take longer, and shared
/// ones are not read.
#[inline]
pub fn compare(a: &str, b: &str) -> Ordering {
    if std::ptr::eq(a, b) {
        return Ordering::Equal;
    }
    let (mut a, mut b) = (a.as_bytes(), b.as_bytes());
    while let (Some(ours), Some(theirs)) = (a.split_first_chunk(), b.split_first_chunk()) {
        if ours.0 != theirs.0 {
            return u64::from_be_bytes(*ours.0).cmp(&u64::from_be_bytes(*theirs.0));
        }
        (a, b) = (ours.1, theirs.1);
    }
    a.iter().zip(b).find(|(a, b)| a != b).map_or(a.len().cmp(&b.len()), |(a, b)| a.cmp(b))
}

/// An offset is written as four ASCII characters of seven bits each, the highest first.
const OFFSET_BYTES: usize = 4;

/// A list of texts: the offset at which each begins, then all of them.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Texts(Box<str>);

impl Texts {
    #[inline]
    pub fn len(&self) -> usize {
        self.offset(0) / OFFSET_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn get(&self, index: usize) -> Option<&str> {
        let end = match (index + 1).cmp(&self.len()) {
            Ordering::Less => self.offset(index + 1),
            Ordering::Equal => self.0.len(),
            Ordering::Greater => return None,
        };
        self.0.get(self.offset(index)..end)
    }

    #[inline]
    fn offset(&self, index: usize) -> usize {
        let digits = self.0.as_bytes().as_chunks::<OFFSET_BYTES>().0.get(index);
        digits.map_or(0, |digits| digits.iter().fold(0, |offset, digit| offset << 7 | usize::from(*digit)))
    }
}

impl<T: AsRef<str>> FromIterator<T> for Texts {
    /// # Panics
    /// From 256 MiB of text on: no request is that large.
    fn from_iter<I: IntoIterator<Item = T>>(texts: I) -> Texts {
        let texts: Vec<T> = texts.into_iter().collect();
        let mut all = String::with_capacity(texts.iter().map(|text| OFFSET_BYTES + text.as_ref().len()).sum());
        let mut offset = OFFSET_BYTES * texts.len();
        for text in &texts {
            assert!(offset < 1 << (7 * OFFSET_BYTES), "less than 256 MiB of text");
            all.extend([21, 14, 7, 0].map(|shift| char::from((offset >> shift) as u8 & 0x7f)));
            offset += text.as_ref().len();
        }
        all.extend(texts.iter().map(T::as_ref));
        Texts(all.into())
    }
}

/// Where a selector looks up labels: stored ones, or those of a template.
pub trait Labels {
    fn label(&self, key: &str) -> Option<&str>;
}

impl Labels for BTreeMap<String, String> {
    fn label(&self, key: &str) -> Option<&str> {
        self.get(key).map(String::as_str)
    }
}

impl Labels for TextMap {
    fn label(&self, key: &str) -> Option<&str> {
        self.get(key)
    }
}

impl<L: Labels> Labels for &L {
    fn label(&self, key: &str) -> Option<&str> {
        (**self).label(key)
    }
}

/// A map of texts, in the order of the keys.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TextMap(
    /// Key, value, key, value.
    Texts,
);

impl TextMap {
    pub fn len(&self) -> usize {
        self.0.len() / 2
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            match compare(self.0.get(2 * middle)?, key) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return self.0.get(2 * middle + 1),
            }
        }
        None
    }

    pub fn contains_key(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        (0..self.len()).filter_map(|index| Some((self.0.get(2 * index)?, self.0.get(2 * index + 1)?)))
    }

    pub fn to_map(&self) -> BTreeMap<String, String> {
        self.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}

impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for TextMap {
    /// Of entries with the same key the last one counts.
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> TextMap {
        let mut entries: Vec<(K, V)> = entries.into_iter().collect();
        entries.reverse();
        entries.sort_by(|(a, _), (b, _)| a.as_ref().cmp(b.as_ref()));
        entries.dedup_by(|(a, _), (b, _)| a.as_ref() == b.as_ref());
        TextMap(entries.iter().flat_map(|(key, value)| [key.as_ref(), value.as_ref()]).collect())
    }
}

impl fmt::Debug for TextMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for TextMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.iter().try_for_each(|(key, value)| map.serialize_entry(key, value))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for TextMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TextMap, D::Error> {
        #[derive(Deserialize)]
        #[serde(transparent)]
        struct Borrowed<'a>(#[serde(borrow)] Cow<'a, str>);

        struct Entries;
        impl<'de> serde::de::Visitor<'de> for Entries {
            type Value = TextMap;

            fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str("a map")
            }

            fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<TextMap, A::Error> {
                let mut entries = Vec::with_capacity(map.size_hint().unwrap_or(0).min(64));
                while let Some((Borrowed(key), Borrowed(value))) = map.next_entry()? {
                    entries.push((key, value));
                }
                Ok(entries.into_iter().collect())
            }
        }
        deserializer.deserialize_map(Entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_map_answers_as_a_tree_does() {
        let entries = [("b", "2"), ("", "empty"), ("a", "1"), ("b", "3"), ("z\u{e9}", ""), ("ab", "\n")];
        let tree: BTreeMap<String, String> = entries.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect();
        let map: TextMap = entries.into_iter().collect();
        assert_eq!((map.len(), map.to_map()), (tree.len(), tree.clone()));
        for key in ["", "a", "ab", "b", "z\u{e9}", "c", "zz"] {
            assert_eq!(map.get(key), tree.get(key).map(String::as_str), "{key}");
        }
        let text = serde_json::to_string(&tree).unwrap();
        assert_eq!(serde_json::to_string(&map).unwrap(), text);
        assert_eq!(serde_json::from_str::<TextMap>(&text).unwrap(), map);
        assert!(serde_json::from_str::<TextMap>(r#"{"a": null}"#).is_err());
        assert!(TextMap::default().is_empty() && !map.is_empty());
    }

    #[test]
    fn texts_are_found_by_their_place() {
        let texts: Texts = ["a", "", "bc"].into_iter().collect();
        assert_eq!([texts.get(0), texts.get(1), texts.get(2), texts.get(3)], [Some("a"), Some(""), Some("bc"), None]);
    }

    proptest::proptest! {
        #[test]
        fn texts_compare_as_strings_do(same in "a{0,20}", a in "[ab\0ä]{0,10}", b in "[ab\0ä]{0,10}") {
            let (a, b) = (format!("{same}{a}"), format!("{same}{b}"));
            assert_eq!(compare(&a, &b), a.cmp(&b));
        }
    }

    #[test]
    fn empty_and_long_texts_are_read_back() {
        let long = "ä".repeat(3 << 20);
        for list in [&[][..], &[""], &["", ""], &["a", &long, "", "\0\0\0\x04"]] {
            let texts: Texts = list.iter().collect();
            assert_eq!((texts.len(), texts.is_empty()), (list.len(), list.is_empty()));
            assert!((0..9).all(|index| texts.get(index) == list.get(index).copied()));
        }
    }
}
