//! Cost and result size of calls to Kubernetes' CEL libraries, and of the standard functions that Kubernetes
//! prices itself.
//!
//! Upstream: k8s.io/apiserver/pkg/cel/library/cost.go.

use super::call::{Call, CallCost};
use super::range::Range;
use super::{Arg, Coster, LIST_COST, PATTERN_FACTOR, STRUCT_COST, TEXT_FACTOR};
use crate::ast::Literal;
use crate::expanded::Node;
use crate::types::Type;

/// The cost of an authorizer check, so high that an expression can afford two.
pub(crate) const ASK_COST: u64 = 350_000;
/// The assumed maximum length of a named format, and of the regular expression behind it.
const FORMAT_CHARS_MAX: u64 = 64;
pub(crate) const FORMAT_PATTERN_CHARS_MAX: u64 = 128;
/// An IPv4 or IPv6 address, in bytes.
const ADDRESS: Range = Range { min: 4, max: 16 };

const ONE: CallCost = (Range { min: 1, max: 1 }, None);

pub(super) fn price<'e>(coster: &Coster<'_, '_, 'e>, call: &Call<'_, 'e>) -> Option<CallCost> {
    let size = |arg: &Arg<'_, 'e>| coster.size_of(arg);
    let text = |arg: &Arg<'_, 'e>| size(arg).scale(TEXT_FACTOR);
    let takes_text = matches!(call.signature.params.last(), Some(Type::String));
    let read = || if takes_text { call.args.first().map_or(Range::fixed(0), text) } else { Range::fixed(0) };
    Some(match (call.name, call.target, call.args) {
        ("check", ..) => (Range::fixed(ASK_COST), None),
        ("serviceAccount" | "path" | "group" | "resource" | "subresource" | "namespace" | "name", ..)
        | ("allowed" | "reason" | "error" | "errored" | "format.named", ..)
        | ("masked" | "prefixLength" | "family" | "isUnspecified" | "isLoopback", ..)
        | ("isLinkLocalMulticast" | "isLinkLocalUnicast" | "isGlobalUnicast", ..)
        | ("sign" | "asInteger" | "isInteger" | "asApproximateFloat" | "isGreaterThan" | "isLessThan", ..)
        | ("compareTo" | "add" | "sub" | "major" | "minor" | "patch", ..)
        | ("getScheme" | "getHostname" | "getHost" | "getPort" | "getEscapedPath" | "getQuery", ..) => ONE,
        ("fieldSelector" | "labelSelector", _, [selector]) => (selected(size(selector)), None),
        ("isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf", Some(target), _) => {
            (searched(coster, target), None)
        }
        ("url" | "jsonpatch.escapeKey", _, [arg]) => (text(arg), Some(size(arg))),
        ("lowerAscii" | "upperAscii" | "substring" | "trim", Some(target), _) => (text(target), Some(size(target))),
        ("replace", Some(target), [old, new, ..]) => {
            (size(target).scale(2.0 * TEXT_FACTOR), Some(replaced(size(target), size(old), size(new))))
        }
        ("split", Some(target), args) => {
            let most = match args.get(1).map(|arg| &arg.part.node) {
                Some(Node::Literal(Literal::Int(most))) => *most as u64,
                _ => size(target).max,
            };
            (size(target).scale(2.0 * TEXT_FACTOR), Some(Range { min: 0, max: most }))
        }
        ("join", Some(target), args) => {
            let joined = joined(coster, target, args.first().map(size));
            (joined.scale(TEXT_FACTOR), Some(joined))
        }
        ("find" | "findAll", Some(target), [pattern, ..]) => {
            let searched = size(target).add(Range::fixed(1)).scale(TEXT_FACTOR);
            let cost = searched.times(size(pattern).scale(PATTERN_FACTOR));
            (cost, Some(Range { min: 0, max: size(target).max }))
        }
        ("ip", Some(_), _) => ONE,
        ("cidr" | "isIP" | "isCIDR" | "ip" | "quantity" | "isQuantity" | "semver" | "isSemver", _, [arg, ..]) => {
            (text(arg), None)
        }
        ("ip.isCanonical", _, [arg]) => (size(arg).scale(2.0 * TEXT_FACTOR), None),
        ("containsIP", ..) => (ADDRESS.add(ADDRESS).scale(TEXT_FACTOR).add(read()), None),
        ("containsCIDR", ..) => {
            let compared = ADDRESS.add(ADDRESS).scale(TEXT_FACTOR).add(ADDRESS.scale(TEXT_FACTOR));
            (compared.add(Range::fixed(1)).add(read()), None)
        }
        ("validate", _, [arg]) => (text(arg).scale(FORMAT_PATTERN_CHARS_MAX as f64 * PATTERN_FACTOR), None),
        ("_==_", _, [a, b]) => return compared(coster, a, b),
        _ => return None,
    })
}

/// Traverses the list, including the strings in it.
fn searched<'e>(coster: &Coster<'_, '_, 'e>, target: &Arg<'_, 'e>) -> Range {
    let size = coster.size_of(target);
    let Some((is_text, element)) = element(coster, target) else { return size.scale(TEXT_FACTOR) };
    let each = Range::fixed(1);
    size.times(if is_text { each.add(element.scale(TEXT_FACTOR)) } else { each })
}

/// Whether the elements of a list are strings, and their size.
fn element<'e>(coster: &Coster<'_, '_, 'e>, list: &Arg<'_, 'e>) -> Option<(bool, Range)> {
    let of = coster.type_of(list.part).parts().first().copied()?;
    let size = if list.path.is_empty() { None } else { list.path.then("@items").size(coster.schema) };
    Some((matches!(of, Type::String | Type::Bytes), size.unwrap_or(Range::UNKNOWN)))
}

fn joined<'e>(coster: &Coster<'_, '_, 'e>, list: &Arg<'_, 'e>, separator: Option<Range>) -> Range {
    let count = coster.size_of(list);
    let parts = element(coster, list).map_or(Range::fixed(0), |(_, element)| count.times(element));
    let between = Range { min: count.min.saturating_sub(1), max: count.max.saturating_sub(1) };
    separator.map_or(parts, |separator| parts.add(separator.times(between)))
}

/// The length of the result of `replace`.
fn replaced(text: Range, old: Range, new: Range) -> Range {
    let parts = |text: u64, old: u64| (text as f64 / old as f64).ceil() as u64;
    // The longest result replaces as many of the shortest matches as possible by the longest replacement. An
    // empty match inserts the replacement between all characters.
    let (most, kept_most) = match old.min {
        0 => (text.max.saturating_add(1), text.max),
        _ if new.max <= old.min => (0, text.max),
        old => (parts(text.max, old), 0),
    };
    let (least, kept_least) = match old.max {
        0 => (text.min.saturating_add(1), text.min),
        _ if old.max <= new.min => (0, text.min),
        old => (parts(text.min, old), 0),
    };
    Range { min: least, max: most }.times(new).add(Range { min: kept_least, max: kept_most })
}

/// Parsing a selector creates one struct with a list per requirement.
fn selected(length: Range) -> Range {
    let requirements = length.scale(0.5).scale((LIST_COST + STRUCT_COST) as f64);
    Range::fixed(LIST_COST).add(length.scale(TEXT_FACTOR)).add(requirements)
}

fn compared<'e>(coster: &Coster<'_, '_, 'e>, a: &Arg<'_, 'e>, b: &Arg<'_, 'e>) -> Option<CallCost> {
    let Type::Named(name) = coster.type_of(a.part) else { return None };
    if !coster.type_of(b.part).is(coster.type_of(a.part), true) {
        return None;
    }
    let longest = match &**name {
        "kubernetes.NamedFormat" => FORMAT_CHARS_MAX,
        "kubernetes.URL" => b.size.map_or(1, |size| size.max),
        _ => return Some(ONE),
    };
    Some((Range { min: 1, max: longest }.scale(TEXT_FACTOR), None))
}
