//! Static cost estimation: the worst-case cost of an expression, derived from the size limits in a schema,
//! before the CustomResourceDefinition is stored.
//!
//! Guarantee: estimates equal those of Kubernetes exactly, even where upstream's result is odd, because they
//! decide which definitions are accepted. Upstream: cel-go's checker/cost.go.

use crate::ast::{Literal, SelectKind};
use crate::checker::Checked;
use crate::expanded::{Expanded, Loop, Node};
use crate::types::{Signature, Type};
use path::ValuePath;
use range::Range;
use stead_api::schema::Schema;

mod call;
mod kube;
mod lists;
mod path;
mod range;
mod size;

pub(crate) use kube::ASK_COST;
pub use size::{REQUEST_BYTES_MAX, bytes_min};

/// The cost of constructing a value.
pub(crate) const LIST_COST: u64 = 10;
pub(crate) const MAP_COST: u64 = 30;
pub(crate) const STRUCT_COST: u64 = 40;
/// The cost per character of traversing a string.
pub(crate) const TEXT_FACTOR: f64 = 0.1;
/// The cost per character of a regular expression.
pub(crate) const PATTERN_FACTOR: f64 = 0.25;

/// The worst-case cost of an expression whose variables have this schema.
pub(crate) fn estimate(whole: &Expanded<'_>, checked: &Checked<'_>, schema: &Schema) -> u64 {
    let count = checked.types.len();
    let mut coster = Coster {
        checked,
        schema,
        names: Vec::new(),
        paths: vec![None; count],
        sizes: vec![None; count],
        entries: vec![None; count],
    };
    coster.cost(whole).max
}

/// The sizes of keys and values in a list or map.
#[derive(Clone, Copy)]
struct Entry {
    is_list: bool,
    key: Range,
    value: Range,
}

impl Entry {
    fn union(a: Option<Entry>, b: Option<Entry>) -> Option<Entry> {
        let (a, b) = (a?, b?);
        Some(Entry { is_list: a.is_list, key: a.key.union(b.key), value: a.value.union(b.value) })
    }
}

/// A variable that the expression itself binds.
struct Local<'e> {
    name: &'e str,
    path: ValuePath<'e>,
    size: Option<Range>,
    entry: Option<Entry>,
}

/// An argument: its expression, its path and its size.
struct Arg<'p, 'e> {
    part: &'p Expanded<'e>,
    path: ValuePath<'e>,
    size: Option<Range>,
}

struct Coster<'c, 's, 'e> {
    checked: &'c Checked<'s>,
    schema: &'c Schema,
    names: Vec<Local<'e>>,
    /// Indexed by subexpression id.
    paths: Vec<Option<ValuePath<'e>>>,
    sizes: Vec<Option<Range>>,
    entries: Vec<Option<Entry>>,
}

impl<'s, 'e> Coster<'_, 's, 'e> {
    fn type_of(&self, part: &Expanded<'_>) -> &Type<'s> {
        &self.checked.types[part.id]
    }

    fn local(&self, part: &Expanded<'_>) -> Option<&Local<'e>> {
        let Node::Ident(name) = part.node else { return None };
        self.names.iter().rev().find(|local| local.name == name)
    }

    fn path(&self, part: &Expanded<'e>) -> ValuePath<'e> {
        match self.local(part) {
            Some(local) => local.path.clone(),
            None => self.paths[part.id].clone().unwrap_or_default(),
        }
    }

    fn cost(&mut self, part: &Expanded<'e>) -> Range {
        match &part.node {
            Node::Literal(_) => Range::fixed(0),
            Node::Ident(name) => {
                let path = match self.local(part) {
                    Some(local) => local.path.clone(),
                    None => ValuePath::of(name),
                };
                self.paths[part.id] = Some(path);
                Range::fixed(1)
            }
            Node::Select { operand, field, how } => self.select(part, operand, field, *how),
            Node::Call { name, target, args } => self.call(part, name, target.as_deref(), args),
            Node::List(list) => self.list(part, list),
            Node::Map(map) => self.map(part, map),
            Node::Struct(_, fields) => {
                fields.iter().fold(Range::fixed(STRUCT_COST), |sum, (_, value, _)| sum.add(self.cost(value)))
            }
            Node::Loop(inner) => self.each(part, inner),
        }
    }

    fn list(&mut self, part: &Expanded<'e>, list: &[(Expanded<'e>, bool)]) -> Range {
        let mut sum = Range::fixed(LIST_COST);
        let mut sizes = Range::none(list.is_empty());
        for (element, _) in list {
            sum = sum.add(self.cost(element));
            sizes = sizes.union(self.size_or_unknown(element));
        }
        self.entries[part.id] = Some(Entry { is_list: true, key: Range::fixed(1), value: sizes });
        sum
    }

    fn map(&mut self, part: &Expanded<'e>, map: &[(Expanded<'e>, Expanded<'e>, bool)]) -> Range {
        let mut sum = Range::fixed(MAP_COST);
        let (mut keys, mut values) = (Range::none(map.is_empty()), Range::none(map.is_empty()));
        for (key, value, _) in map {
            sum = sum.add(self.cost(key)).add(self.cost(value));
            keys = keys.union(self.size_or_unknown(key));
            values = values.union(self.size_or_unknown(value));
        }
        self.entries[part.id] = Some(Entry { is_list: false, key: keys, value: values });
        sum
    }

    fn select(&mut self, part: &Expanded<'e>, operand: &Expanded<'e>, field: &'e str, how: SelectKind) -> Range {
        let cost = self.cost(operand);
        match how {
            // `has()` is free.
            SelectKind::Presence => cost,
            SelectKind::Optional => {
                self.sizes[part.id] = self.size(part);
                cost.add(Range::fixed(1))
            }
            SelectKind::Value => {
                self.paths[part.id] = Some(self.path(operand).then(field));
                let is_free = matches!(self.type_of(operand), Type::Dyn | Type::Wrong | Type::Optional(_));
                if is_free { cost } else { cost.add(Range::fixed(1)) }
            }
        }
    }

    fn each(&mut self, part: &Expanded<'e>, inner: &Loop<'e>) -> Range {
        let mut sum = self.cost(&inner.range).add(self.cost(&inner.init));
        let result = Local {
            name: inner.result_name,
            path: self.path(&inner.init),
            entry: self.entry(&inner.init),
            size: self.size(&inner.init),
        };
        let before = self.names.len();
        self.names.push(result);
        // A comprehension over an empty list is how `cel.bind` expands.
        if matches!(&inner.range.node, Node::List(list) if list.is_empty())
            && matches!(inner.condition.node, Node::Literal(Literal::Bool(false)))
        {
            sum = sum.add(self.cost(&inner.result));
            // The result's size must be computed while the variables are in scope.
            let (size, entry) = (self.size(&inner.result), self.entry(&inner.result));
            self.names.truncate(before);
            self.sizes[part.id] = size.or(self.sizes[part.id]);
            self.entries[part.id] = entry.or(self.entries[part.id]);
            return sum;
        }
        self.bind_elements(inner);
        let each = self.cost(&inner.condition).add(self.cost(&inner.step));
        self.names.truncate(before + 1);
        sum = sum.add(self.cost(&inner.result));
        self.names.truncate(before);
        let count = self.size_or_unknown(&inner.range);
        sum = sum.add(count.times(each));
        match inner.init.node {
            Node::Literal(_) => self.sizes[part.id] = self.size(&inner.init).or(self.sizes[part.id]),
            _ => {
                self.sizes[part.id] = Some(count);
                self.entries[part.id] = self.entry(&inner.step).or(self.entries[part.id]);
            }
        }
        sum
    }

    fn bind_elements(&mut self, inner: &Loop<'e>) {
        let entry = self.entry(&inner.range);
        let path = self.path(&inner.range);
        let is_list = entry.map_or(matches!(self.type_of(&inner.range), Type::List(_)), |entry| entry.is_list);
        let (key, value) = (entry.map(|entry| entry.key), entry.map(|entry| entry.value));
        let parts = match (inner.names.len(), is_list) {
            (1, true) => vec![("@items", value)],
            (1, false) => vec![("@keys", key)],
            (_, true) => vec![("@indices", key), ("@items", value)],
            (_, false) => vec![("@keys", key), ("@values", value)],
        };
        for (name, (step, size)) in inner.names.iter().zip(parts) {
            self.names.push(Local { name, path: path.then(step), size, entry: None });
        }
    }

    /// The size of a subexpression's value, if it is known.
    fn size(&mut self, part: &Expanded<'e>) -> Option<Range> {
        if let Some(known) = self.sizes[part.id] {
            return Some(known);
        }
        match &part.node {
            Node::Literal(Literal::String(text)) => return Some(Range::fixed(text.chars().count() as u64)),
            Node::Literal(Literal::Bytes(bytes)) => return Some(Range::fixed(bytes.len() as u64)),
            Node::Literal(_) => return Some(Range::fixed(1)),
            Node::List(list) => return Some(Range::fixed(list.len() as u64)),
            Node::Map(map) => return Some(Range::fixed(map.len() as u64)),
            _ => {}
        }
        if let Some(found) = self.path(part).size(self.schema) {
            self.sizes[part.id] = Some(found);
            return Some(found);
        }
        if is_scalar(self.type_of(part)) {
            return Some(Range::fixed(1));
        }
        self.local(part).and_then(|local| local.size)
    }

    fn size_or_unknown(&mut self, part: &Expanded<'e>) -> Range {
        self.size(part).unwrap_or(Range::UNKNOWN)
    }

    fn entry(&self, part: &Expanded<'e>) -> Option<Entry> {
        self.entries[part.id].or_else(|| self.local(part).and_then(|local| local.entry))
    }

    fn arg<'p>(&mut self, part: &'p Expanded<'e>) -> Arg<'p, 'e> {
        Arg { part, path: self.path(part), size: self.size(part) }
    }

    fn call(&mut self, part: &Expanded<'e>, name: &str, target: Option<&Expanded<'e>>, args: &[Expanded<'e>]) -> Range {
        if let ("dyn", [arg]) = (name, args) {
            let cost = self.cost(arg).add(Range::fixed(1));
            self.sizes[part.id] = self.size(arg).or(self.sizes[part.id]);
            self.entries[part.id] = self.entry(arg).or(self.entries[part.id]);
            return cost;
        }
        let mut costs = Vec::with_capacity(args.len());
        let mut known = Vec::with_capacity(args.len());
        for arg in args {
            costs.push(self.cost(arg));
            known.push(self.arg(arg));
        }
        let sum = target.map_or(Range::fixed(0), |target| self.cost(target));
        let target = target.map(|target| self.arg(target));
        sum.add(self.applied(part, name, target.as_ref(), (args, &known, &costs)))
    }

    /// The cost of a call, excluding its arguments.
    fn applied(
        &mut self,
        part: &Expanded<'e>,
        name: &str,
        target: Option<&Arg<'_, 'e>>,
        (args, known, costs): (&[Expanded<'e>], &[Arg<'_, 'e>], &[Range]),
    ) -> Range {
        let mut own = Range::none(false);
        let mut size: Option<Range> = None;
        let signatures: Vec<&'static Signature> = self.checked.calls[part.id].clone();
        for signature in signatures {
            let call = call::Call { part, name, signature, target, args: known, costs };
            let (cost, made) = self.price(&call);
            own = own.union(cost);
            size = match (size, made) {
                (Some(size), Some(made)) => Some(size.union(made)),
                (size, made) => size.or(made),
            };
            let step = match signature.params.first() {
                Some(Type::List(_)) => "@items",
                _ => "@values",
            };
            if name == "_[_]" && !matches!(signature.params[0], Type::Optional(_)) {
                size = self.entry(&args[0]).map(|entry| entry.value);
                self.paths[part.id] = Some(self.path(&args[0]).then(step));
            }
            size = size.or_else(|| self.size(part));
        }
        self.sizes[part.id] = size.or(self.sizes[part.id]);
        own
    }
}

/// Whether values of the type have a fixed size.
fn is_scalar(of: &Type<'_>) -> bool {
    match of {
        Type::Bool | Type::Int | Type::Uint | Type::Double | Type::Duration | Type::Timestamp => true,
        Type::Optional(inner) => is_scalar(inner),
        _ => false,
    }
}
