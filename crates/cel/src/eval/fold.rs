//! Evaluates comprehension macros directly, but charges what their expanded form costs.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::{Named, Run};
use crate::ast::{Fold, FoldKind};
use crate::cost::LIST_COST;
use crate::error::{Error, Result};
use crate::functions;
use crate::runtime_cost::compared;
use crate::value::{MapKey, Value};

impl<'a> Run<'a> {
    pub(super) fn fold(&mut self, fold: &'a Fold) -> Result<Value<'a>> {
        let range = self.eval(&fold.range)?;
        let mut made = Accumulator::default();
        for (first, second) in steps(&range, fold.names.len() == 2)? {
            // The expanded form tests its loop condition before each element.
            self.pay(match fold.kind {
                FoldKind::All => 2,
                FoldKind::Exists => 3,
                _ => 0,
            })?;
            if made.holds {
                break;
            }
            let before = self.scope.len();
            self.name(fold, first, second);
            let step = self.step(fold, &mut made);
            self.scope.truncate(before);
            step?;
        }
        self.pay(match fold.kind {
            FoldKind::ExistsOne => 2,
            // The expanded form binds the list, reads it twice and sorts it by a second list of keys.
            FoldKind::Sort => 3 + compared(&made.list.clone().into()),
            _ => 1,
        })?;
        made.finish(fold.kind, &range)
    }

    fn name(&mut self, fold: &'a Fold, first: Value<'a>, second: Option<Value<'a>>) {
        let values = [Some(first), second].into_iter().flatten();
        self.scope.extend(fold.names.iter().zip(values).map(|(name, value)| Named { name, value, owed: 0 }));
    }

    fn step(&mut self, fold: &'a Fold, made: &mut Accumulator<'a>) -> Result<()> {
        if let Some(filter) = &fold.filter
            && !self.holds(filter)?
        {
            return Ok(());
        }
        // The expanded form reads the accumulator and wraps the new element in a list, which is free if it is
        // constant.
        let is_constant = fold.body.as_ref().is_some_and(|body| body.is_constant);
        self.pay(match fold.kind {
            FoldKind::All | FoldKind::Exists => 1,
            FoldKind::ExistsOne => 0,
            FoldKind::List | FoldKind::Sort if is_constant => 2,
            FoldKind::List | FoldKind::Sort => 2 + LIST_COST,
            FoldKind::Filter => 3 + LIST_COST,
            FoldKind::Map => 3,
            FoldKind::Entries => 2,
        })?;
        let value = match &fold.body {
            Some(body) => self.eval(body),
            None => Ok(self.first(fold)),
        };
        self.gather(fold, made, value)
    }

    /// The value of the first iteration variable.
    fn first(&self, fold: &Fold) -> Value<'a> {
        self.scope[self.scope.len() - fold.names.len()].value.clone()
    }

    fn gather(&mut self, fold: &Fold, made: &mut Accumulator<'a>, value: Result<Value<'a>>) -> Result<()> {
        if !matches!(fold.kind, FoldKind::All | FoldKind::Exists | FoldKind::ExistsOne)
            && let Ok(element) = &value
        {
            self.growth.add_element(&mut made.weight, element)?;
        }
        match fold.kind {
            FoldKind::All | FoldKind::Exists => match value {
                Ok(Value::Bool(found)) => made.holds = found == (fold.kind == FoldKind::Exists),
                Err(Error::Limit) => return Err(Error::Limit),
                Ok(_) => made.failure = made.failure.take().or(Some(Error::no_overload())),
                Err(error) => made.failure = made.failure.take().or(Some(error)),
            },
            FoldKind::ExistsOne => match value? {
                Value::Bool(false) => {}
                Value::Bool(true) => {
                    self.pay(2)?;
                    made.count += 1;
                }
                _ => return Err(Error::no_overload()),
            },
            FoldKind::List | FoldKind::Filter | FoldKind::Sort => made.list.push(value?),
            FoldKind::Map => functions::insert(&mut made.map, self.first(fold), value?)?,
            FoldKind::Entries => {
                for (key, value) in value?.entries().ok_or_else(Error::no_overload)? {
                    functions::insert(&mut made.map, key.value(), value)?;
                }
            }
        }
        Ok(())
    }
}

/// The accumulator.
#[derive(Default)]
struct Accumulator<'a> {
    /// Whether an element has decided the result.
    holds: bool,
    failure: Option<Error>,
    count: usize,
    weight: usize,
    list: Vec<Value<'a>>,
    map: BTreeMap<MapKey<'a>, Value<'a>>,
}

impl<'a> Accumulator<'a> {
    fn finish(self, kind: FoldKind, range: &Value<'a>) -> Result<Value<'a>> {
        match kind {
            FoldKind::All | FoldKind::Exists if self.holds => Ok(Value::Bool(kind == FoldKind::Exists)),
            FoldKind::All | FoldKind::Exists => self.failure.map_or(Ok(Value::Bool(kind == FoldKind::All)), Err),
            FoldKind::ExistsOne => Ok(Value::Bool(self.count == 1)),
            FoldKind::List | FoldKind::Filter => Ok(self.list.into()),
            FoldKind::Sort => {
                functions::sorted(self.list.into_iter().zip(range.elements().unwrap_or_default()).collect())
            }
            FoldKind::Map | FoldKind::Entries => Ok(Value::Map(Rc::new(self.map))),
        }
    }
}

/// The values of the iteration variables for each step.
fn steps<'a>(range: &Value<'a>, with_two: bool) -> Result<Vec<(Value<'a>, Option<Value<'a>>)>> {
    if let Some(list) = range.elements() {
        let indexed = list.into_iter().enumerate();
        return Ok(indexed
            .map(|(index, one)| if with_two { (Value::Int(index as i64), Some(one)) } else { (one, None) })
            .collect());
    }
    let entries = range.entries().ok_or_else(Error::no_overload)?;
    Ok(entries.into_iter().map(|(key, value)| (key.value(), with_two.then_some(value))).collect())
}
