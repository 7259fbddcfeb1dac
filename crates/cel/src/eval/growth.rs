//! Bounds the values that an evaluation builds.
//!
//! Kubernetes' costs do not: `x + x` doubles a list for the cost of one, and `[x, x]` doubles what a comparison has to
//! walk. So a value is weighed as if it shared nothing: a text by its bytes, and each value by [`VALUE_WEIGHT`].

use crate::error::{Error, Result};
use crate::value::Value;

const VALUE_WEIGHT: usize = 16;
/// For one value. The largest request has 3 MiB.
const WEIGHT_MAX: usize = 8 << 20;
/// For all values of an evaluation, also those that it has dropped. This bounds the time for weighing, too.
const TOTAL_WEIGHT_MAX: usize = 128 << 20;

/// Whether the parts of the API object in a value are copied, or only referred to.
#[derive(Clone, Copy, PartialEq)]
enum Parts {
    Copied,
    Borrowed,
}

#[derive(Default)]
pub(super) struct Growth {
    total: usize,
}

impl Growth {
    /// Accounts for an element of a list or map, which has `weight` so far.
    pub fn add_element(&mut self, weight: &mut usize, element: &Value) -> Result<()> {
        self.weigh(weight, element, Parts::Borrowed)
    }

    /// Accounts beforehand for a call whose result can be much larger than its cost.
    pub fn add_call(&mut self, name: &str, args: &[Value]) -> Result<()> {
        let weight = &mut 0;
        match (name, args) {
            ("_+_", [Value::List(_) | Value::Array(..), _]) => {
                args.iter().try_for_each(|list| self.weigh(weight, list, Parts::Borrowed))
            }
            ("format", [_, list]) | ("flatten", [list, ..]) | ("join", [list]) => {
                self.weigh(weight, list, Parts::Copied)
            }
            ("join", [list, Value::String(separator)]) => {
                self.add(weight, list.size().unwrap_or(0).saturating_mul(separator.len()))?;
                self.weigh(weight, list, Parts::Copied)
            }
            ("replace", [Value::String(text), Value::String(old), Value::String(new), rest @ ..]) => {
                let limit = match rest {
                    [Value::Int(limit)] => usize::try_from(*limit).unwrap_or(usize::MAX),
                    _ => usize::MAX,
                };
                self.add(weight, text.matches(&**old).take(limit).count().saturating_mul(new.len()))
            }
            _ => Ok(()),
        }
    }

    fn add(&mut self, weight: &mut usize, more: usize) -> Result<()> {
        *weight = weight.saturating_add(more);
        self.total = self.total.saturating_add(more);
        if *weight > WEIGHT_MAX || self.total > TOTAL_WEIGHT_MAX { Err(Error::Limit) } else { Ok(()) }
    }

    fn weigh(&mut self, weight: &mut usize, value: &Value, parts: Parts) -> Result<()> {
        self.add(weight, VALUE_WEIGHT)?;
        match value {
            Value::String(text) => self.add(weight, text.len()),
            Value::Bytes(bytes) => self.add(weight, bytes.len()),
            Value::Optional(Some(inner)) => self.weigh(weight, inner, parts),
            Value::List(list) => list.iter().try_for_each(|inner| self.weigh(weight, inner, parts)),
            Value::Struct(fields) => fields.1.values().try_for_each(|inner| self.weigh(weight, inner, parts)),
            Value::Array(list, _) if parts == Parts::Borrowed => self.add(weight, list.len() * VALUE_WEIGHT),
            Value::Array(list, _) => {
                list.iter().try_for_each(|inner| self.weigh(weight, &Value::of(inner, None), parts))
            }
            Value::Object(..) if parts == Parts::Borrowed => Ok(()),
            Value::Object(..) | Value::Map(_) => {
                for (key, inner) in value.entries().unwrap_or_default() {
                    self.weigh(weight, &key.value(), parts)?;
                    self.weigh(weight, &inner, parts)?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(source: &str) -> Option<Error> {
        let program = crate::compile_stored(source).unwrap();
        program.evaluate(&[], crate::CALL_COST_MAX).0.err()
    }

    #[test]
    fn cheap_steps_do_not_build_huge_values() {
        for (start, step, times) in [
            ("[1]", "x + x", 21),
            ("1", "[x, x]", 21),
            ("1", "{1: x, 2: x}", 21),
            ("1", "[1, 2].map(y, x)", 21),
            ("'ab'", "'%s%s'.format([x, x])", 24),
            ("'aaa'", "x.replace('a', x)", 4),
        ] {
            let repeated = |times| format!("[{start}]{}", format!(".map(x, {step})").repeat(times));
            assert_eq!(failure(&repeated(3)), None, "{step}");
            assert_eq!(failure(&repeated(times)), Some(Error::Limit), "{step}");
        }
    }

    #[test]
    fn a_computed_pattern_stays_small() {
        assert_eq!(failure(r"'a'.matches(r'\w' + '{1000}')"), None);
        assert!(failure(r"'a'.matches(r'\pL' + '{1000}')").unwrap().to_string().contains("too large"));
    }
}
