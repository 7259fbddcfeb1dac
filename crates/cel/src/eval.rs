//! The evaluator: walks the expression and accounts for the cost of every step.
//!
//! Runtime costs equal those of Kubernetes, so a rule runs out of budget for the same objects. Constants are
//! computed once and free. An attribute (see [`Expr::is_chain`]) costs one for its root and one per selection;
//! the root is free in a map key and in a branch of `a ? b : c`. Upstream: cel-go's
//! interpreter/{planner,decorators,runtimecost}.go.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use self::growth::Growth;
use crate::ast::{Bind, BindKind, Call, Expr, Literal, Node, Select, SelectKind};
use crate::cost::{LIST_COST, MAP_COST, STRUCT_COST};
use crate::error::{Error, Result};
use crate::functions;
use crate::runtime_cost::price;
use crate::value::{MapKey, Text, Value};

mod fold;
mod growth;

/// Up to this length, `in` scans a constant list; longer lists are turned into a set.
const LOOKED_THROUGH_MAX: usize = 16;

pub(crate) fn evaluate<'a>(expr: &'a Expr, vars: &[(&'a str, Value<'a>)], limit: u64) -> (Result<Value<'a>>, u64) {
    let scope = vars.iter().map(|(name, value)| Named { name, value: value.clone(), owed: 0 }).collect();
    let mut run =
        Run { scope, spent: 0, limit, growth: Growth::default(), made: BTreeMap::new(), sets: BTreeMap::new() };
    let result = run.eval(expr);
    (result, run.spent)
}

/// A variable, and the cost that is charged when it is first used.
struct Named<'a> {
    name: &'a str,
    value: Value<'a>,
    owed: u64,
}

struct Run<'a> {
    /// Later variables shadow earlier ones.
    scope: Vec<Named<'a>>,
    spent: u64,
    limit: u64,
    growth: Growth,
    /// Computed constants by the address of their expression.
    made: BTreeMap<usize, Value<'a>>,
    /// Constant lists on the right of `in`, as sets; None if an element cannot be a key.
    sets: BTreeMap<usize, Option<BTreeSet<MapKey<'a>>>>,
}

impl<'a> Run<'a> {
    fn pay(&mut self, cost: u64) -> Result<()> {
        self.spent = self.spent.saturating_add(cost);
        if self.spent > self.limit { Err(Error::Limit) } else { Ok(()) }
    }

    // Recursive functions are kept small and leave the work to others, so that deep expressions need little
    // stack.

    fn eval(&mut self, expr: &'a Expr) -> Result<Value<'a>> {
        if expr.is_constant {
            return self.constant(expr);
        }
        if expr.is_chain() {
            return self.whole_chain(expr);
        }
        match &expr.node {
            Node::Literal(literal) => Ok(constant(literal)),
            Node::Ident(name) => self.ident(name),
            Node::Select(select) => self.presence(select),
            Node::Call(call) => self.call(call),
            Node::List(elements) => self.list(elements),
            Node::Map(entries) => self.map(entries),
            Node::Struct(name, fields) => self.object(name, fields),
            Node::Fold(fold) => self.fold(fold),
            Node::Bind(bind) => self.bind(bind),
        }
    }

    fn whole_chain(&mut self, expr: &'a Expr) -> Result<Value<'a>> {
        let found = self.chain(expr)?;
        self.pay(u64::from(!is_free(expr)))?;
        Ok(found)
    }

    fn presence(&mut self, select: &'a Select) -> Result<Value<'a>> {
        let operand = self.eval(&select.operand)?;
        let holder = match &operand {
            Value::Optional(None) => return Ok(false.into()),
            Value::Optional(Some(inner)) => inner,
            _ => &operand,
        };
        Ok(member(holder, &select.field)?.is_some().into())
    }

    /// Evaluates a part of a list, map or object, which has `weight` so far.
    fn part(&mut self, expr: &'a Expr, weight: &mut usize) -> Result<Value<'a>> {
        let value = self.eval(expr)?;
        self.growth.add_element(weight, &value)?;
        Ok(value)
    }

    fn list(&mut self, elements: &'a [(Expr, bool)]) -> Result<Value<'a>> {
        let mut list = Vec::with_capacity(elements.len());
        let mut weight = 0;
        for (element, is_optional) in elements {
            list.extend(held(self.part(element, &mut weight)?, *is_optional)?);
        }
        self.pay(LIST_COST)?;
        Ok(list.into())
    }

    fn map(&mut self, entries: &'a [(Expr, Expr, bool)]) -> Result<Value<'a>> {
        let mut map = BTreeMap::new();
        let mut weight = 0;
        for (key, value, is_optional) in entries {
            let key = self.part(key, &mut weight)?;
            if let Some(value) = held(self.part(value, &mut weight)?, *is_optional)? {
                functions::insert(&mut map, key, value)?;
            }
        }
        self.pay(MAP_COST)?;
        Ok(Value::Map(Rc::new(map)))
    }

    fn object(&mut self, name: &str, fields: &'a [(String, Expr, bool)]) -> Result<Value<'a>> {
        let mut made = BTreeMap::new();
        let mut weight = 0;
        for (field, value, is_optional) in fields {
            if let Some(value) = held(self.part(value, &mut weight)?, *is_optional)? {
                made.insert(field.clone(), value);
            }
        }
        self.pay(STRUCT_COST)?;
        Ok(Value::Struct(Rc::new((name.to_owned(), made))))
    }

    /// Constants are computed once and cost nothing.
    fn constant(&mut self, expr: &'a Expr) -> Result<Value<'a>> {
        if let Node::Literal(literal) = &expr.node {
            return Ok(constant(literal));
        }
        let address = std::ptr::from_ref(expr) as usize;
        if let Some(made) = self.made.get(&address) {
            return Ok(made.clone());
        }
        let made = make(expr)?;
        self.made.insert(address, made.clone());
        Ok(made)
    }

    fn ident(&mut self, name: &'a str) -> Result<Value<'a>> {
        if let Some(found) = self.scope.iter_mut().rev().find(|known| known.name == name) {
            let (value, owed) = (found.value.clone(), std::mem::take(&mut found.owed));
            self.pay(owed)?;
            return Ok(value);
        }
        if crate::types::TYPE_NAMES.contains(&name) {
            return Ok(Value::Type(name.into()));
        }
        Err(Error::failed(format!("no such attribute(s): {name}")))
    }

    /// Evaluates an attribute without charging for its root, and anything else as usual.
    fn chain(&mut self, expr: &'a Expr) -> Result<Value<'a>> {
        if !expr.is_chain() {
            return self.eval(expr);
        }
        match &expr.node {
            Node::Ident(name) => self.ident(name),
            Node::Select(select) => self.select(select),
            Node::Call(Call { name, args, .. }) if name == "_?_:_" => {
                let chosen = if self.holds(&args[0])? { &args[1] } else { &args[2] };
                self.chain(chosen)
            }
            Node::Call(call) => self.element(call),
            _ => Err(Error::no_overload()),
        }
    }

    fn holds(&mut self, condition: &'a Expr) -> Result<bool> {
        match self.eval(condition)? {
            Value::Bool(holds) => Ok(holds),
            _ => Err(Error::no_overload()),
        }
    }

    fn element(&mut self, call: &'a Call) -> Result<Value<'a>> {
        let args = [self.chain(&call.args[0])?, self.chain(&call.args[1])?];
        self.pay(1)?;
        call.function.map_or_else(|| Err(Error::no_overload()), |function| (function.code)(&args))
    }

    fn select(&mut self, select: &'a Select) -> Result<Value<'a>> {
        let operand = self.chain(&select.operand)?;
        self.pay(1)?;
        let (is_optional, operand) = match operand {
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(inner)) => (true, (*inner).clone()),
            other => (false, other),
        };
        let found = member(&operand, &select.field)?;
        match (found, &operand) {
            (found, _) if is_optional || select.how == SelectKind::Optional => Ok(Value::Optional(found.map(Rc::new))),
            (Some(found), _) => Ok(found),
            (None, Value::Struct(_)) => Ok(Value::Null),
            (None, _) => Err(Error::failed(format!("no such key: {}", select.field))),
        }
    }

    fn call(&mut self, call: &'a Call) -> Result<Value<'a>> {
        match (call.name.as_str(), call.args.as_slice()) {
            ("_||_", sides) => self.either(sides, true),
            ("_&&_", sides) => self.either(sides, false),
            ("or" | "orValue", [optional, otherwise]) if call.is_member => self.otherwise(call, optional, otherwise),
            ("@in", [wanted, list]) if list.is_constant => self.found_in(call, wanted, list),
            _ => self.plain_call(call),
        }
    }

    fn otherwise(&mut self, call: &Call, optional: &'a Expr, otherwise: &'a Expr) -> Result<Value<'a>> {
        match self.eval(optional)? {
            Value::Optional(None) => self.eval(otherwise),
            Value::Optional(Some(inner)) if call.name == "orValue" => Ok((*inner).clone()),
            found @ Value::Optional(_) => Ok(found),
            _ => Err(Error::no_overload()),
        }
    }

    fn found_in(&mut self, call: &'a Call, wanted: &'a Expr, list: &'a Expr) -> Result<Value<'a>> {
        let wanted = self.eval(wanted)?;
        if let Some(found) = self.is_among(&wanted, list)? {
            return Ok(found.into());
        }
        let args = [wanted, self.eval(list)?];
        self.run(call, &args)
    }

    fn plain_call(&mut self, call: &'a Call) -> Result<Value<'a>> {
        let mut args = Vec::with_capacity(call.args.len());
        for arg in &call.args {
            args.push(self.eval(arg)?);
        }
        self.run(call, &args)
    }

    fn run(&mut self, call: &'a Call, args: &[Value<'a>]) -> Result<Value<'a>> {
        let Some(function) = call.function else {
            return Err(Error::failed(format!("no such overload: {}", call.name)));
        };
        if !function.signatures().iter().any(|signature| signature.params.len() == args.len()) {
            return Err(Error::no_overload());
        }
        let needs_result = matches!(call.name.as_str(), "join" | "slice" | "lists.range");
        if !needs_result {
            self.pay(price(&call.name, call.is_member, args, None))?;
        }
        self.growth.add_call(&call.name, args)?;
        let result = match (args.first().filter(|_| call.is_member), &call.pattern) {
            (Some(Value::External(target)), _) => {
                let asked = target.call(&call.name, &args[1..]);
                asked.unwrap_or_else(|| Err(Error::failed(format!("no such overload: {}", call.name))))
            }
            (_, Some(pattern)) => functions::with_pattern(&call.name, args, pattern),
            (_, None) => (function.code)(args),
        }?;
        if needs_result {
            self.pay(price(&call.name, call.is_member, args, Some(&result)))?;
        }
        Ok(result)
    }

    /// Whether a constant list of scalars contains a value, which is free. None for any other list.
    fn is_among(&mut self, wanted: &Value<'a>, list: &'a Expr) -> Result<Option<bool>> {
        if let Some(found) = is_among_few(wanted, list) {
            return Ok(Some(found));
        }
        let address = std::ptr::from_ref(list) as usize;
        if !self.sets.contains_key(&address) {
            let is_key = |one: &Value<'a>| match one {
                Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::String(_) => MapKey::of(one).ok(),
                _ => None,
            };
            let elements = self.constant(list)?.elements();
            let set = elements.and_then(|elements| elements.iter().map(is_key).collect::<Option<BTreeSet<_>>>());
            self.sets.insert(address, set);
        }
        let set = self.sets.get(&address).and_then(Option::as_ref);
        Ok(set.map(|set| MapKey::of(wanted).is_ok_and(|wanted| set.contains(&wanted))))
    }

    /// `||` (decided by true) and `&&` (decided by false). A side that decides hides errors of the other.
    fn either(&mut self, sides: &'a [Expr], decisive: bool) -> Result<Value<'a>> {
        let mut failure = None;
        for side in sides {
            match self.eval(side) {
                Ok(Value::Bool(value)) if value == decisive => return Ok(value.into()),
                Ok(Value::Bool(_)) => {}
                Err(Error::Limit) => return Err(Error::Limit),
                Ok(_) => failure = failure.or(Some(Error::no_overload())),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    fn bind(&mut self, bind: &'a Bind) -> Result<Value<'a>> {
        let before = self.spent;
        let value = self.eval(&bind.value)?;
        let (value, owed) = match (bind.kind, value) {
            (BindKind::Plain, value) => (value, 0),
            // The expanded form calls `hasValue`, then `optional.none`.
            (_, Value::Optional(None)) => {
                self.pay(2)?;
                return Ok(Value::Optional(None));
            }
            // The expanded form evaluates the optional again where its value is used.
            (_, Value::Optional(Some(inner))) => {
                let owed = self.spent - before + 1;
                self.pay(if bind.kind == BindKind::OptMap { 2 } else { 1 })?;
                ((*inner).clone(), owed)
            }
            _ => return Err(Error::no_overload()),
        };
        self.scope.push(Named { name: &bind.name, value, owed });
        let result = self.eval(&bind.body);
        self.scope.pop();
        match bind.kind {
            BindKind::OptMap => result.map(Value::some),
            BindKind::Plain | BindKind::OptFlatMap => result,
        }
    }
}

/// Whether a short list of literals contains a value, found by scanning. None for any other list.
fn is_among_few(wanted: &Value<'_>, list: &Expr) -> Option<bool> {
    let Node::List(elements) = &list.node else { return None };
    if elements.len() > LOOKED_THROUGH_MAX {
        return None;
    }
    let wanted = MapKey::of(wanted).ok();
    let mut found = false;
    for (element, _) in elements {
        let Node::Literal(literal) = &element.node else { return None };
        if !matches!(literal, Literal::Bool(_) | Literal::Int(_) | Literal::Uint(_) | Literal::String(_)) {
            return None;
        }
        found |= wanted.is_some() && MapKey::of(&constant(literal)).ok() == wanted;
    }
    Some(found)
}

/// Whether the attribute's root is free: `?:` is paid for by its condition, and type names are constants.
fn is_free(expr: &Expr) -> bool {
    match &expr.node {
        Node::Call(Call { name, .. }) if name == "_?_:_" => true,
        Node::Call(Call { args, .. }) => args[0].is_chain() && is_free(&args[0]),
        Node::Select(select) => select.operand.is_chain() && is_free(&select.operand),
        Node::Ident(name) => crate::types::TYPE_NAMES.contains(&name.as_str()),
        _ => false,
    }
}

/// Computes a constant. Its operands are constants, too, so the work is bounded by its length.
pub(crate) fn make(expr: &Expr) -> Result<Value<'_>> {
    match &expr.node {
        Node::Literal(literal) => Ok(constant(literal)),
        Node::List(list) => {
            let list: Vec<Value<'_>> = list.iter().map(|(element, _)| make(element)).collect::<Result<_>>()?;
            Ok(list.into())
        }
        Node::Map(entries) => {
            let mut map = BTreeMap::new();
            for (key, value, _) in entries {
                functions::insert(&mut map, make(key)?, make(value)?)?;
            }
            Ok(Value::Map(Rc::new(map)))
        }
        Node::Call(Call { function: Some(function), args, .. }) => match args.as_slice() {
            [arg] => (function.code)(&[make(arg)?]),
            // `x in []` is the only other constant call.
            _ => Ok(false.into()),
        },
        _ => Err(Error::no_overload()),
    }
}

fn constant<'a>(literal: &'a Literal) -> Value<'a> {
    match literal {
        Literal::Null => Value::Null,
        Literal::Bool(value) => Value::Bool(*value),
        Literal::Int(value) => Value::Int(*value),
        Literal::Uint(value) => Value::Uint(*value),
        Literal::Double(value) => Value::Double(*value),
        Literal::String(text) => Value::String(Text::Borrowed(text)),
        Literal::Bytes(bytes) => Value::Bytes(bytes.as_slice().into()),
    }
}

/// The element of a list or map literal; None if it is marked with `?` and its optional is empty.
fn held<'a>(value: Value<'a>, is_optional: bool) -> Result<Option<Value<'a>>> {
    match (is_optional, value) {
        (false, value) => Ok(Some(value)),
        (true, Value::Optional(inner)) => Ok(inner.map(|inner| (*inner).clone())),
        (true, _) => Err(Error::no_overload()),
    }
}

fn member<'a>(operand: &Value<'a>, name: &str) -> Result<Option<Value<'a>>> {
    match operand {
        Value::Object(..) | Value::Map(_) | Value::Struct(_) => Ok(operand.field(name)),
        Value::External(asked) => asked.field(name).transpose(),
        _ => Err(Error::no_overload()),
    }
}
