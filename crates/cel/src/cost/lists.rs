//! Cost and result size of calls to CEL's list and set extensions.
//!
//! Upstream: cel-go's ext/lists.go and ext/sets.go.

use super::call::{Call, CallCost};
use super::range::Range;
use super::{Arg, Coster, LIST_COST, TEXT_FACTOR};
use crate::ast::Literal;
use crate::expanded::Node;
use crate::types::Type;

pub(super) fn price<'e>(coster: &Coster<'_, '_, 'e>, call: &Call<'_, 'e>) -> Option<CallCost> {
    let size = |arg: &Arg<'_, 'e>| coster.size_of(arg);
    let params = &call.signature.params;
    match (call.name, call.target, call.args) {
        ("sets.contains" | "sets.intersects", None, [a, b]) => Some(pairs(size(a), size(b), 1.0)),
        ("sets.equivalent", None, [a, b]) => Some(pairs(size(a), size(b), 2.0)),
        ("slice", Some(list), [start, end]) => {
            let length = number(end, size(list).max).wrapping_sub(number(start, 0));
            Some(made(1.0, Range::fixed(length)))
        }
        ("lists.range", None, [count]) => Some(made(1.0, Range::fixed(number(count, u64::MAX)))),
        ("reverse", Some(list), []) if matches!(params[0], Type::List(_)) => Some(made(1.0, size(list))),
        ("flatten", Some(list), args) => {
            let depth = args.first().map_or(1, |depth| number(depth, u64::MAX));
            Some(made(depth as f64, size(list)))
        }
        ("distinct", Some(list), []) => Some(made(2.0, size(list).times(size(list)))),
        ("sort", Some(list), []) => Some(sorted(size(list), &params[0])),
        ("@sortByAssociatedKeys", Some(_), [keys]) => Some(sorted(size(keys), &params[1])),
        _ => None,
    }
}

fn pairs(a: Range, b: Range, factor: f64) -> CallCost {
    (a.times(b).scale(factor).add(Range::fixed(1)), None)
}

/// Sorting is priced as comparing every pair of elements.
fn sorted(size: Range, list: &Type<'_>) -> CallCost {
    let is_text = matches!(list, Type::List(items) if matches!(**items, Type::String | Type::Bytes));
    made(if is_text { 2.0 + TEXT_FACTOR } else { 2.0 }, size.times(size))
}

/// The cost of constructing a list of this size.
fn made(factor: f64, size: Range) -> CallCost {
    (size.scale(factor).add(Range::fixed(1 + LIST_COST)), Some(size))
}

fn number(arg: &Arg<'_, '_>, otherwise: u64) -> u64 {
    match arg.part.node {
        Node::Literal(Literal::Int(value)) => u64::try_from(*value).unwrap_or(0),
        _ => otherwise,
    }
}
