//! Cost and result size of calls to CEL's standard functions.

use super::range::Range;
use super::{Arg, Coster, Entry, PATTERN_FACTOR, TEXT_FACTOR, kube, lists};
use crate::expanded::Expanded;
use crate::types::{Signature, Type};

/// A call together with one of the overloads that it may resolve to.
pub struct Call<'p, 'e> {
    pub(super) part: &'p Expanded<'e>,
    pub name: &'p str,
    pub signature: &'static Signature,
    pub(super) target: Option<&'p Arg<'p, 'e>>,
    pub(super) args: &'p [Arg<'p, 'e>],
    /// The costs of evaluating the arguments.
    pub costs: &'p [Range],
}

/// The cost of a call excluding its arguments, and the size of its result if that is known.
pub type CallCost = (Range, Option<Range>);

impl<'e> Coster<'_, '_, 'e> {
    pub(super) fn price(&mut self, call: &Call<'_, 'e>) -> CallCost {
        let arguments = call.costs.iter().fold(Range::fixed(0), |sum, cost| sum.add(*cost));
        let own = lists::price(self, call).or_else(|| kube::price(self, call));
        match own {
            Some((cost, size)) => (cost.add(arguments), size),
            None => match self.special(call) {
                Some(price) => price,
                None => {
                    let (cost, size) = self.plain_price(call);
                    (cost.add(arguments), size)
                }
            },
        }
    }

    /// Operators that may not evaluate all their arguments.
    fn special(&mut self, call: &Call<'_, 'e>) -> Option<CallCost> {
        match (call.name, call.costs, call.args) {
            ("_||_" | "_&&_", [left, right], _) => Some((Range { min: left.min, max: left.add(*right).max }, None)),
            ("_?_:_", [condition, then, otherwise], [_, yes, no]) => {
                let size = yes.size.unwrap_or(Range::UNKNOWN).union(no.size.unwrap_or(Range::UNKNOWN));
                let entry = Entry::union(self.entry(yes.part), self.entry(no.part));
                self.entries[call.part.id] = entry.or(self.entries[call.part.id]);
                Some((condition.add(then.union(*otherwise)), Some(size)))
            }
            _ => None,
        }
    }

    fn plain_price(&mut self, call: &Call<'_, 'e>) -> CallCost {
        let size = |arg: &Arg<'_, '_>| arg.size.unwrap_or(Range::UNKNOWN);
        let text = |arg: &Arg<'_, '_>| size(arg).scale(TEXT_FACTOR);
        let params = &call.signature.params;
        match (call.name, call.target, call.args, params.as_slice()) {
            ("format", Some(target), ..) => (text(target), None),
            ("bytes", None, [arg], [Type::String]) => {
                let size = size(arg);
                (text(arg), Some(Range { min: size.min, max: size.max.wrapping_mul(4) }))
            }
            ("string", None, [arg], [Type::Bytes]) => {
                let size = size(arg);
                (text(arg), Some(Range { min: size.min / 4, max: size.max }))
            }
            ("strings.quote", None, [arg], _) => {
                let size = size(arg);
                let max = size.max.wrapping_mul(2).wrapping_add(2);
                (text(arg), Some(Range { min: size.min.wrapping_add(2), max }))
            }
            ("startsWith" | "endsWith", _, [arg], _) => (text(arg), None),
            ("@in", _, [_, list], [_, Type::List(_)]) => (size(list).scale(1.0), None),
            ("matches", Some(target), [pattern], _) => {
                let text = size(target).add(Range::fixed(1)).scale(TEXT_FACTOR);
                (text.times(size(pattern).scale(PATTERN_FACTOR)), None)
            }
            ("contains", Some(target), [part], _) => (text(target).times(text(part)), None),
            ("_+_", _, [a, b], [Type::String | Type::Bytes | Type::List(_), _]) => {
                let both = size(a).add(size(b));
                let entry = Entry::union(self.entry(a.part), self.entry(b.part));
                self.entries[call.part.id] = entry.or(self.entries[call.part.id]);
                let is_list = matches!(params[0], Type::List(_));
                (if is_list { Range::fixed(1) } else { both.scale(TEXT_FACTOR) }, Some(both))
            }
            ("_==_" | "_!=_", _, [a, b], _)
            | ("_<_" | "_<=_" | "_>_" | "_>=_", _, [a, b], [Type::String | Type::Bytes, _]) => {
                // Comparing strings stops at the end of the shorter one.
                let max = size(a).max.min(size(b).max);
                (Range { min: max.min(1), max }.scale(TEXT_FACTOR), None)
            }
            _ => (Range::fixed(1), None),
        }
    }

    /// The size of an argument, from the schema if it is not known otherwise.
    pub(super) fn size_of(&self, arg: &Arg<'_, 'e>) -> Range {
        arg.size.or_else(|| arg.path.size(self.schema)).unwrap_or(Range::UNKNOWN)
    }
}
