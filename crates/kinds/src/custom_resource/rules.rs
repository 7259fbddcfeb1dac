//! The CEL validation rules of custom resources (`x-kubernetes-validations`), compiled once and evaluated on
//! every write.
//!
//! Guarantees: a cost budget per object bounds the evaluation. A failed rule on an unchanged value only warns
//! (ratcheting), unless the rule uses `oldSelf`. Upstream: apiextensions-apiserver, pkg/apiserver/schema/cel.

use std::collections::BTreeMap;

use crate::validation::Path;
use stead_api::Errors;
use stead_api::schema::{Schema, Shape};
use stead_api::status::FieldErrorKind;
use stead_cel::{CALL_COST_MAX, Error, Program};
use stead_json::Value;

mod compile;

pub(crate) use compile::{compile, validate};

/// The cost budget of all rules for one object.
const OBJECT_COST_MAX: u64 = 10_000_000;
/// The maximum length of a messageExpression's result.
const MESSAGE_BYTES_MAX: usize = 5 * 1024;

/// The rules of a schema node and of the nodes below it.
#[derive(Debug, Default)]
pub struct CompiledRules {
    own: Vec<Rule>,
    items: Option<Box<CompiledRules>>,
    named: BTreeMap<String, CompiledRules>,
    values: Option<Box<CompiledRules>>,
}

#[derive(Debug)]
struct Rule {
    program: Program,
    message: String,
    message_program: Option<Program>,
    reason: FieldErrorKind,
    /// The rule's `fieldPath`, relative to its node; empty for the node itself.
    path: String,
    optional_old: bool,
}

impl CompiledRules {
    /// Whether there are any rules.
    pub fn is_needed(&self) -> bool {
        let has_below = self.items.is_some() || self.values.is_some();
        has_below || !self.own.is_empty() || !self.named.is_empty()
    }

    /// Evaluates all rules and returns their cost; `old` is the stored object on updates.
    pub fn check(
        &self,
        schema: &Schema,
        new: &Value,
        old: Option<&Value>,
        errors: &mut Errors,
        warnings: &mut Vec<String>,
    ) -> u64 {
        let mut run = Run { budget: OBJECT_COST_MAX, errors, warnings };
        // The reason for stopping is among the errors.
        let _ = run.node(self, schema, Pair { new, old, is_same: false }, Path::root(""));
        OBJECT_COST_MAX - run.budget
    }
}

/// The new and the old value.
#[derive(Clone, Copy)]
struct Pair<'v> {
    new: &'v Value,
    old: Option<&'v Value>,
    /// Whether the value is unchanged; without an old value, whether its nearest ancestor with one is.
    is_same: bool,
}

impl<'v> Pair<'v> {
    fn below(self, new: &'v Value, old: Option<&'v Value>) -> Pair<'v> {
        let is_same = match old {
            Some(old) => new == old,
            None => self.is_same,
        };
        Pair { new, old, is_same }
    }
}

/// The remaining rules are skipped.
struct Stop;

struct Run<'e> {
    budget: u64,
    errors: &'e mut Errors,
    warnings: &'e mut Vec<String>,
}

impl Run<'_> {
    fn node(&mut self, rules: &CompiledRules, schema: &Schema, pair: Pair, at: Path) -> Result<(), Stop> {
        if pair.new.is_null() {
            return Ok(());
        }
        for rule in &rules.own {
            self.rule(rule, schema, pair, at)?;
        }
        match (pair.new, &schema.shape) {
            (Value::Array(list), Shape::Array(items)) => {
                let Some(below) = &rules.items else { return Ok(()) };
                for (index, new) in list.iter().enumerate() {
                    let old = pair.old.and_then(|old| schema.same_element(new, old));
                    self.node(below, items, pair.below(new, old), at.index(index))?;
                }
            }
            (Value::Object(map), Shape::Object(fields)) => {
                for (name, new) in map {
                    let old = pair.old.and_then(|old| old.get(name));
                    let below = pair.below(new, old);
                    let known = fields.get(name);
                    match (rules.named.get(name.as_str()), &rules.values, known) {
                        (Some(rules), _, Some(schema)) => self.node(rules, schema, below, at.child(name))?,
                        (None, Some(rules), Some(schema)) => self.node(rules, schema, below, at.key(name))?,
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn rule(&mut self, rule: &Rule, schema: &Schema, pair: Pair, at: Path) -> Result<(), Stop> {
        let uses_old = rule.program.uses("oldSelf");
        if uses_old && pair.old.is_none() && !rule.optional_old {
            return Ok(());
        }
        let own = |errors: &mut Errors, detail: String| push(errors, FieldErrorKind::Invalid, &at, "", schema, detail);
        let out_of_budget =
            "validation failed due to running out of cost budget, no further validation rules will be run";
        if self.budget == 0 {
            own(self.errors, out_of_budget.into());
            return Err(Stop);
        }
        let shown = if rule.message.is_empty() { rule.program.source().trim() } else { &rule.message };
        let (result, cost) = evaluate(&rule.program, rule, schema, pair);
        if cost > self.budget {
            own(self.errors, out_of_budget.into());
            return Err(Stop);
        }
        self.budget -= cost;
        match result {
            Ok(stead_cel::Value::Bool(true)) => return Ok(()),
            Ok(_) => {}
            Err(Error::Limit) => {
                let why = "no further validation rules will be run due to call cost exceeds limit for rule";
                own(self.errors, format!("'{}': {why}: {shown}", Error::Limit));
                return Err(Stop);
            }
            Err(error) if error.to_string().starts_with("no such overload") => {
                let why = "call arguments did not match a supported operator, function or macro signature for rule";
                own(self.errors, format!("'{error}': {why}: {shown}"));
                return Ok(());
            }
            Err(error) => {
                own(self.errors, format!("{error} evaluating rule: {shown}"));
                return Ok(());
            }
        }
        let mut found = Errors::default();
        let message = self.message(rule, schema, pair);
        match &message {
            Err(why) => push(&mut found, FieldErrorKind::Invalid, &at, &rule.path, schema, why.clone()),
            Ok(message) => {
                let detail = message.clone().unwrap_or_else(|| match rule.message.as_str() {
                    "" => format!("failed rule: {shown}"),
                    message => message.to_owned(),
                });
                push(&mut found, rule.reason, &at, &rule.path, schema, detail);
                for error in &mut found.0 {
                    error.is_value_omitted = pair.new.is_object() || pair.new.is_array();
                    error.value = pair.new.clone();
                }
            }
        }
        if !uses_old && pair.is_same {
            self.warnings.extend(found.0.iter().map(ToString::to_string));
        } else {
            self.errors.0.extend(found.0);
        }
        message.map_err(|_| Stop).map(|_| ())
    }

    /// The result of the messageExpression; None if there is none or its result is not a valid message.
    ///
    /// # Errors
    /// The evaluation exceeded a cost limit; this message is reported and the remaining rules are skipped.
    fn message(&mut self, rule: &Rule, schema: &Schema, pair: Pair) -> Result<Option<String>, String> {
        let Some(program) = &rule.message_program else { return Ok(None) };
        let (result, cost) = evaluate(program, rule, schema, pair);
        let no_more = "no further validation rules will be run";
        let Some(left) = self.budget.checked_sub(cost) else {
            return Err(format!("messageExpression evaluation failed due to running out of cost budget, {no_more}"));
        };
        self.budget = left;
        let text = match result {
            Ok(stead_cel::Value::String(text)) => text.trim().to_owned(),
            Err(Error::Limit) => {
                let source = program.source();
                return Err(format!("{no_more} due to call cost exceeds limit for messageExpression: {source:?}"));
            }
            _ => return Ok(None),
        };
        let is_fit = !text.is_empty() && text.len() <= MESSAGE_BYTES_MAX && !text.contains('\n');
        Ok(is_fit.then_some(text))
    }
}

fn evaluate<'v>(
    program: &'v Program,
    rule: &Rule,
    schema: &'v Schema,
    pair: Pair<'v>,
) -> (Result<stead_cel::Value<'v>, Error>, u64) {
    let value = |json| stead_cel::Value::of(json, Some(schema));
    let mut vars = vec![("self", value(pair.new))];
    match (pair.old, rule.optional_old) {
        (old, true) => vars.push(("oldSelf", stead_cel::Value::Optional(old.map(|old| value(old).into())))),
        (Some(old), false) => vars.push(("oldSelf", value(old))),
        (None, false) => {}
    }
    program.evaluate(&vars, CALL_COST_MAX)
}

/// Reports an error at a rule's node or its `fieldPath`. As upstream, the path of the root prints as `<nil>`.
fn push(errors: &mut Errors, kind: FieldErrorKind, at: &Path, below: &str, schema: &Schema, detail: String) {
    let at = match below {
        "" => at.field(),
        below => at.field().child(below),
    };
    let type_name = schema.rules.as_ref().map_or("", |rules| rules.type_name.as_str());
    let detail = if kind == FieldErrorKind::Duplicate { String::new() } else { detail };
    errors.push(kind, &at, type_name, detail);
    if let Some(last) = errors.0.last_mut().filter(|last| last.field.is_empty()) {
        last.field = "<nil>".into();
    }
}
