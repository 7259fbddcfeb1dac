//! Compiles the validation rules of a schema and validates them: their fields, their types and their estimated
//! costs.
//!
//! Upstream: apiextensions-apiserver, pkg/apis/apiextensions/validation.

use std::collections::BTreeSet;

use stead_api::schema::{List, Rest, Schema, Shape};
use stead_api::status::FieldErrorKind;
use stead_api::{Errors, FieldPath};
use stead_cel::{Program, REQUEST_BYTES_MAX, ResultType, VariableType, bytes_min};
use stead_json::{Value, json};

use super::super::field_path;
use super::{CompiledRules, Rule};
use crate::validation::Path;

/// The limits for the estimated costs of one rule and of a whole schema.
const RULE_COST_MAX: u64 = 10_000_000;
const SCHEMA_COST_MAX: u64 = 100_000_000;
/// If the schema exceeds its limit, so many of the most expensive rules are reported, if they cost at least the
/// minimum.
const EXPENSIVE_TOLD_MAX: usize = 4;
const EXPENSIVE_COST_MIN: u64 = SCHEMA_COST_MAX / 100;

const REASONS: &[&str] = &["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// Compiles the rules of a stored schema without validating them again, so that rules accepted by earlier
/// versions of this server keep their meaning.
pub(crate) fn compile(json: &Value, schema: &Schema) -> CompiledRules {
    compile_as(Path::root(""), json, schema, None, &mut Errors::default())
}

/// Validates the rules of a schema that is to be stored. Expressions in `stored` are stored already and may use
/// extensions that only earlier versions of this server had.
pub(crate) fn validate(at: Path, json: &Value, schema: &Schema, stored: &BTreeSet<&str>, errors: &mut Errors) {
    compile_as(at, json, schema, Some(stored), errors);
}

fn compile_as(
    at: Path,
    json: &Value,
    schema: &Schema,
    stored: Option<&BTreeSet<&str>>,
    errors: &mut Errors,
) -> CompiledRules {
    let mut compiler = Compiler { errors, stored, of_expressions: Errors::default(), total: 0, expensive: Vec::new() };
    let rules = compiler.node(at, json, schema, NodeContext { cardinality: Some(1), uncorrelated: None });
    let (total, mut expensive) = (compiler.total, compiler.expensive);
    let found = compiler.of_expressions.0;
    errors.0.extend(found);
    if total > SCHEMA_COST_MAX {
        expensive.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        for (_, at) in expensive.iter().take(EXPENSIVE_TOLD_MAX) {
            errors.forbidden(
                at,
                "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema",
            );
        }
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        at.forbidden(errors, too_expensive(what, total, SCHEMA_COST_MAX));
    }
    rules
}

fn too_expensive(what: &str, cost: u64, limit: u64) -> String {
    let factor = cost as f64 / limit as f64;
    let factor = match factor {
        factor if factor > 100.0 => "more than 100x".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}x"),
        factor => format!("{factor:.1}x"),
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and maxLength \
         where arrays, maps, and strings are declared)"
    )
}

/// A rule as error messages show it, with the names of upstream's internal type.
fn shown(rule: &Value) -> Value {
    let text = |field: &str| rule[field].as_str().unwrap_or_default();
    json!({"Rule": text("rule"), "Message": text("message"), "MessageExpression": text("messageExpression"),
        "Reason": rule["reason"], "FieldPath": text("fieldPath"), "OptionalOldSelf": rule["optionalOldSelf"]})
}

/// The context of a schema node.
#[derive(Clone, Copy)]
struct NodeContext<'a> {
    /// The maximum number of values of this node in one object, if it is limited.
    cardinality: Option<u64>,
    /// The enclosing list whose elements cannot be correlated with old ones.
    uncorrelated: Option<&'a Path<'a>>,
}

struct Compiler<'e> {
    errors: &'e mut Errors,
    /// The expressions that are stored already; None when compiling a stored schema.
    stored: Option<&'e BTreeSet<&'e str>>,
    /// Errors in expressions, which are compiled only if the node and everything below it has no other errors.
    of_expressions: Errors,
    total: u64,
    expensive: Vec<(u64, FieldPath)>,
}

impl Compiler<'_> {
    fn node(&mut self, at: Path, json: &Value, schema: &Schema, place: NodeContext) -> CompiledRules {
        let mut rules = CompiledRules::default();
        let before = self.errors.0.len();
        let all = at.child("x-kubernetes-validations");
        let own = json["x-kubernetes-validations"].as_array().map_or(&[][..], Vec::as_slice);
        // Stored rules were validated when they were written.
        let asked = if self.stored.is_some() { own } else { &[] };
        for (index, rule) in asked.iter().enumerate() {
            self.texts(all.index(index), rule, schema);
        }
        let cardinality = place.cardinality.zip(most(json)).map(|(outer, own)| outer.saturating_mul(own));
        let below = |uncorrelated| NodeContext { cardinality, uncorrelated };
        match &schema.shape {
            Shape::Array(items) if json["items"].is_object() => {
                let is_correlated = matches!(schema.list, List::Map(_));
                let uncorrelated = place.uncorrelated.or((!is_correlated).then_some(&at));
                let found = self.node(at.child("items"), &json["items"], items, below(uncorrelated));
                rules.items = found.is_needed().then(|| Box::new(found));
            }
            Shape::Object(fields) => {
                for (name, property) in json["properties"].as_object().into_iter().flatten() {
                    let Some(known) = fields.get(name).filter(|known| !matches!(known.shape, Shape::Ref(_))) else {
                        continue;
                    };
                    let all = at.child("properties");
                    let found = self.node(all.key(name), property, known, below(place.uncorrelated));
                    if found.is_needed() {
                        rules.named.insert(name.to_string(), found);
                    }
                }
                if let (Rest::Map(values), extra @ Value::Object(_)) = (&fields.rest, &json["additionalProperties"]) {
                    let found = self.node(at.child("additionalProperties"), extra, values, below(place.uncorrelated));
                    rules.values = found.is_needed().then(|| Box::new(found));
                }
            }
            _ => {}
        }
        if self.stored.is_some() && !own.is_empty() && self.errors.0.len() == before && !stead_cel::is_visible(schema) {
            let detail = "internal error: failed to construct type information for x-kubernetes-validations rules: unable to \
                          convert structural schema to CEL declarations";
            self.of_expressions.push(FieldErrorKind::Internal, &all.field(), Value::Null, detail);
        } else if self.errors.0.len() == before {
            let compiled =
                own.iter().enumerate().filter_map(|(index, rule)| self.rule(all.index(index), rule, schema, place));
            rules.own = compiled.collect();
        }
        rules
    }

    fn rule(&mut self, at: Path, json: &Value, schema: &Schema, place: NodeContext) -> Option<Rule> {
        let text = |field: &str| json[field].as_str().unwrap_or_default();
        let source = text("rule");
        let optional_old = json["optionalOldSelf"] == true;
        let old = if optional_old { VariableType::Optional(schema) } else { VariableType::Schema(schema) };
        let known = [("self", VariableType::Schema(schema)), ("oldSelf", old)];
        let program = match self.program(source, &known, ResultType::Bool) {
            Ok(program) => program,
            Err(why) => {
                at.child("rule").invalid(&mut self.of_expressions, shown(json), why);
                self.without_old(at, json);
                return None;
            }
        };
        // Without a limit, assume as many values as fit into a request.
        let count = place.cardinality.unwrap_or_else(|| REQUEST_BYTES_MAX / (bytes_min(schema) + 1));
        self.price(at.child("rule"), "estimated rule cost", program.cost_max().saturating_mul(count));
        let message_program = match text("messageExpression") {
            "" => None,
            source => match self.program(source, &known, ResultType::String) {
                Ok(program) => {
                    self.price(at.child("messageExpression"), "estimated messageExpression cost", program.cost_max());
                    Some(program)
                }
                Err(why) => {
                    let why = why.replace("cel expression must evaluate", "must evaluate");
                    let why = format!("messageExpression {}", why.replace("program instantiation", "instantiation"));
                    at.child("messageExpression").invalid(&mut self.of_expressions, shown(json), why);
                    None
                }
            },
        };
        if !program.uses("oldSelf") {
            self.without_old(at, json);
        } else if let Some(place) = place.uncorrelated {
            let place = place.field();
            let detail = format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {place}");
            at.child("rule").invalid(&mut self.of_expressions, source, detail);
        }
        let path = match text("fieldPath") {
            "" => String::new(),
            path => field_path::normalize(path, schema).unwrap_or_default(),
        };
        let reason = match text("reason") {
            "FieldValueForbidden" => FieldErrorKind::Forbidden,
            "FieldValueRequired" => FieldErrorKind::Required,
            "FieldValueDuplicate" => FieldErrorKind::Duplicate,
            _ => FieldErrorKind::Invalid,
        };
        Some(Rule { program, message: text("message").trim().to_owned(), message_program, reason, path, optional_old })
    }

    fn program(&self, source: &str, known: &[(&str, VariableType)], wanted: ResultType) -> Result<Program, String> {
        match self.stored {
            None => stead_cel::compile_stored(source),
            Some(stored) if stored.contains(source) => stead_cel::compile(source, known, wanted),
            Some(_) => stead_cel::compile_new(source, known, wanted),
        }
    }

    fn without_old(&mut self, at: Path, json: &Value) {
        if let Some(optional_old) = json["optionalOldSelf"].as_bool() {
            let detail = "may not be set if oldSelf is not used in rule";
            at.child("optionalOldSelf").invalid(&mut self.of_expressions, optional_old, detail);
        }
    }

    /// Validates the fields of a rule except its expressions.
    fn texts(&mut self, at: Path, json: &Value, schema: &Schema) {
        let text = |field: &str| json[field].as_str();
        if text("rule").is_none_or(|rule| rule.trim().is_empty()) {
            at.child("rule").required(self.errors, "rule is not specified");
        } else {
            self.message(at, json);
        }
        if text("messageExpression").is_some_and(|source| !source.is_empty() && source.trim().is_empty()) {
            let detail = "messageExpression must be non-empty if specified";
            at.child("messageExpression").required(self.errors, detail);
        }
        if let Some(reason) = text("reason").filter(|reason| !REASONS.contains(reason)) {
            at.child("reason").not_supported(self.errors, reason, REASONS);
        }
        if let Some(path) = text("fieldPath").filter(|path| !path.is_empty()) {
            if path.trim().is_empty() {
                at.child("fieldPath").invalid(self.errors, path, "must be non-empty if specified");
            } else if path.contains(['\n', '\r']) {
                at.child("fieldPath").invalid(self.errors, path, "must not contain line breaks");
            }
            if field_path::normalize(path, schema).is_err() {
                at.child("fieldPath").invalid(self.errors, path, "must be a valid path");
            }
        }
    }

    fn message(&mut self, at: Path, json: &Value) {
        let text = |field: &str| json[field].as_str();
        if let Some(message) = text("message").filter(|message| !message.is_empty()) {
            if message.trim().is_empty() {
                at.child("message").invalid(self.errors, message, "must be non-empty if specified");
            } else if message.trim().contains(['\n', '\r']) {
                at.child("message").invalid(self.errors, message, "must not contain line breaks");
            }
        } else if text("rule").is_some_and(|rule| rule.trim().contains(['\n', '\r'])) {
            at.child("message").required(self.errors, "message must be specified if rule contains line breaks");
        }
    }

    fn price(&mut self, at: Path, what: &str, cost: u64) {
        if cost > RULE_COST_MAX {
            at.forbidden(&mut self.of_expressions, too_expensive(what, cost, RULE_COST_MAX));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= EXPENSIVE_COST_MIN {
            self.expensive.push((cost, at.field()));
        }
    }
}

/// The maximum number of child values per value of a schema; None if it is unlimited.
fn most(json: &Value) -> Option<u64> {
    let limit = |name: &str| json[name].as_i64().map(|limit| u64::try_from(limit).unwrap_or(0));
    match json["type"].as_str() {
        Some("array") => limit("maxItems"),
        Some("object") if !json["additionalProperties"].is_null() => limit("maxProperties"),
        _ => Some(1),
    }
}
