//! Type checking: finds every type error with its position, and the overloads that each call may resolve to.
//!
//! Upstream: cel-go's checker/checker.go.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::ast::{Expr, Literal, SelectKind};
use crate::expanded::{Expanded, Loop, Node};
use crate::functions;
use crate::lexer::Fault;
use crate::types::{self, Signature, Type, VariableType};
use crate::unify::{Vars, wider};

/// Types and overloads by subexpression id.
pub(crate) struct Checked<'s> {
    pub types: Vec<Type<'s>>,
    /// The overloads that match a call; several if argument types are known only at run time.
    pub calls: Vec<Vec<&'static Signature>>,
}

/// Checks an expression with `count` subexpressions. If `is_new`, it may not use extensions that only earlier
/// versions of this server had.
pub(crate) fn check<'s>(
    (whole, count): (&Expanded<'_>, usize),
    known: &[(&str, VariableType<'s>)],
    is_new: bool,
) -> (Checked<'s>, Vec<Fault>) {
    let scope = known.iter().map(|(name, known)| ((*name).to_owned(), types::of_known(known)));
    let mut checker = Checker {
        scope: scope.collect(),
        // Validation rules of custom resources cannot construct objects.
        makes_objects: !known.iter().any(|(_, known)| matches!(known, VariableType::Schema(_))),
        is_new,
        vars: Vars::default(),
        checked: Checked { types: vec![Type::Dyn; count], calls: vec![Vec::new(); count] },
        faults: Vec::new(),
    };
    checker.check(whole);
    let Checker { vars, mut checked, faults, .. } = checker;
    for of in &mut checked.types {
        *of = vars.resolve(of, true);
    }
    (checked, faults)
}

/// All identifiers in an expression, including those that the expression binds itself.
pub(crate) fn idents(expr: &Expr, found: &mut BTreeSet<String>) {
    if let crate::ast::Node::Ident(name) = &expr.node {
        found.insert(name.clone());
    }
    expr.node.parts(&mut |part| idents(part, found));
}

struct Checker<'s> {
    scope: Vec<(String, Type<'s>)>,
    makes_objects: bool,
    is_new: bool,
    vars: Vars<'s>,
    checked: Checked<'s>,
    faults: Vec<Fault>,
}

impl<'s> Checker<'s> {
    /// Records an error. The returned type suppresses follow-up errors.
    fn fault(&mut self, at: usize, why: impl Into<String>) -> Type<'s> {
        self.faults.push((at, why.into()));
        Type::Wrong
    }

    fn undeclared(&mut self, at: usize, name: &str) -> Type<'s> {
        self.fault(at, format!("undeclared reference to '{name}' (in container '')"))
    }

    fn mismatch(&mut self, at: usize, wanted: &Type<'s>, found: &Type<'s>) -> Type<'s> {
        self.fault(at, format!("expected type '{wanted}' but found '{found}'"))
    }

    fn check(&mut self, part: &Expanded<'_>) -> Type<'s> {
        let found = match &part.node {
            Node::Literal(literal) => of_literal(literal),
            Node::Ident(name) => self.ident(part.at, name),
            Node::Select { operand, field, how } => self.select(part.at, operand, field, *how),
            Node::Call { name, target, args } => self.call(part, name, target.as_deref(), args),
            Node::List(elements) => self.list(elements),
            Node::Map(entries) => self.map(entries),
            Node::Struct(name, fields) => self.object(part.at, name, fields),
            Node::Loop(inner) => self.each(inner),
        };
        self.checked.types[part.id] = found.clone();
        found
    }

    fn ident(&mut self, at: usize, name: &str) -> Type<'s> {
        if let Some((_, of)) = self.scope.iter().rev().find(|(known, _)| known == name) {
            return of.clone();
        }
        match types::named(name) {
            Some(of) => Type::Kind(Arc::new(of)),
            None => self.undeclared(at, name),
        }
    }

    fn object(&mut self, at: usize, name: &str, fields: &[(&str, Expanded<'_>, bool)]) -> Type<'s> {
        let is_one =
            |known: &str| name.strip_prefix(known).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        if !self.makes_objects || !["Object", "JSONPatch"].into_iter().any(is_one) {
            return self.undeclared(at, name);
        }
        for (_, value, _) in fields {
            self.check(value);
        }
        Type::Dyn
    }

    fn select(&mut self, at: usize, operand: &Expanded<'_>, name: &str, how: SelectKind) -> Type<'s> {
        let operand = self.check(operand);
        let operand = self.vars.resolve(&operand, false);
        let (is_optional, operand) = match operand {
            Type::Optional(inner) => (true, (*inner).clone()),
            other => (false, other),
        };
        let field = match types::member(&operand, name) {
            Some(Some(field)) => field,
            Some(None) => self.fault(at, format!("undefined field '{name}'")),
            None => {
                match operand {
                    Type::Var(_) => {
                        self.vars.fits(&Type::Dyn, &operand);
                    }
                    Type::Dyn | Type::Wrong => {}
                    other => {
                        self.fault(at, format!("type '{other}' does not support field selection"));
                    }
                }
                Type::Dyn
            }
        };
        match how {
            SelectKind::Presence => Type::Bool,
            SelectKind::Value if !is_optional => self.vars.resolve(&field, false),
            SelectKind::Optional | SelectKind::Value => Type::Optional(Arc::new(self.vars.resolve(&field, false))),
        }
    }

    fn call(
        &mut self,
        part: &Expanded<'_>,
        name: &str,
        target: Option<&Expanded<'_>>,
        args: &[Expanded<'_>],
    ) -> Type<'s> {
        let mut given = Vec::with_capacity(args.len() + 1);
        for arg in args {
            given.push(self.check(arg));
        }
        if let Some(target) = target {
            given.insert(0, self.check(target));
        }
        self.applied(part, name, given, target.is_some(), args)
    }

    /// The result type of a call with arguments of these types.
    fn applied(
        &mut self,
        part: &Expanded<'_>,
        name: &str,
        given: Vec<Type<'s>>,
        is_member: bool,
        args: &[Expanded<'_>],
    ) -> Type<'s> {
        let Some(function) = functions::find_new(name, is_member, self.is_new) else {
            return match functions::find_new(name, !is_member, self.is_new) {
                Some(_) => self.no_overload(part.at, name, &given, is_member),
                None => self.undeclared(part.at, name),
            };
        };
        if matches!(name, "_&&_" | "_||_") {
            let mut is_wrong = false;
            for (arg, found) in args.iter().zip(&given) {
                if !self.vars.fits(found, &Type::Bool) {
                    self.mismatch(arg.at, &Type::Bool, found);
                    is_wrong = true;
                }
            }
            self.checked.calls[part.id] = function.signatures().iter().collect();
            return if is_wrong { Type::Wrong } else { Type::Bool };
        }
        let mut result: Option<Type<'s>> = None;
        let is_new = self.is_new;
        for signature in function.signatures().iter().filter(|signature| !(is_new && signature.is_own)) {
            let (params, found) = self.vars.instance(signature);
            let pairs: Vec<_> = given.iter().zip(&params).collect();
            if params.len() != given.len() || !self.vars.all_fit(&pairs) {
                continue;
            }
            self.checked.calls[part.id].push(signature);
            let found = self.vars.resolve(&found, false);
            result = Some(match result {
                None => found,
                Some(earlier) if matches!(earlier, Type::Dyn) || found.is(&earlier, true) => earlier,
                // With `dyn` arguments several overloads may match.
                Some(_) => Type::Dyn,
            });
        }
        result.unwrap_or_else(|| self.no_overload(part.at, name, &given, is_member))
    }

    fn no_overload(&mut self, at: usize, name: &str, given: &[Type<'s>], is_member: bool) -> Type<'s> {
        let shown: Vec<String> = given.iter().map(|of| self.vars.resolve(of, true).to_string()).collect();
        let applied = match is_member {
            true => format!("{}.({})", shown[0], shown[1..].join(", ")),
            false => format!("({})", shown.join(", ")),
        };
        self.fault(at, format!("found no matching overload for '{name}' applied to '{applied}'"))
    }

    fn list(&mut self, elements: &[(Expanded<'_>, bool)]) -> Type<'s> {
        let mut items: Option<Type<'s>> = None;
        for (element, is_optional) in elements {
            let found = self.check(element);
            let found = self.held(element.at, found, *is_optional);
            items = Some(self.joined(items, found));
        }
        Type::List(Arc::new(items.unwrap_or_else(|| self.vars.fresh())))
    }

    fn map(&mut self, entries: &[(Expanded<'_>, Expanded<'_>, bool)]) -> Type<'s> {
        let (mut all_keys, mut all_values) = (None, None);
        for (key, value, is_optional) in entries {
            let keys = self.check(key);
            all_keys = Some(self.joined(all_keys, keys));
            let values = self.check(value);
            let values = self.held(value.at, values, *is_optional);
            all_values = Some(self.joined(all_values, values));
        }
        let keys = all_keys.unwrap_or_else(|| self.vars.fresh());
        let values = all_values.unwrap_or_else(|| self.vars.fresh());
        Type::Map(Arc::new(keys), Arc::new(values))
    }

    /// The type inside the optional of an element marked with `?`.
    fn held(&mut self, at: usize, found: Type<'s>, is_optional: bool) -> Type<'s> {
        match (is_optional, found) {
            (true, Type::Optional(inner)) => (*inner).clone(),
            (false, found) | (true, found @ Type::Dyn) => found,
            (true, other) => {
                self.mismatch(at, &Type::Optional(Arc::new(other.clone())), &other);
                other
            }
        }
    }

    /// Elements of different types make `dyn`; `literals.rs` rejects such literals later.
    fn joined(&mut self, known: Option<Type<'s>>, found: Type<'s>) -> Type<'s> {
        match known {
            None => found,
            Some(known) if self.vars.fits(&known, &found) => wider(&known, &found).clone(),
            Some(_) => Type::Dyn,
        }
    }

    fn each(&mut self, inner: &Loop<'_>) -> Type<'s> {
        let outer = self.scope.len();
        let range = self.check(&inner.range);
        let init = self.check(&inner.init);
        self.name_parts(inner, &range, &init);
        self.wanted(&inner.condition, &Type::Bool);
        self.wanted(&inner.step, &init);
        self.scope.truncate(outer + 1);
        let result = self.check(&inner.result);
        self.scope.truncate(outer);
        self.vars.resolve(&result, false)
    }

    fn wanted(&mut self, part: &Expanded<'_>, wanted: &Type<'s>) {
        let found = self.check(part);
        if !self.vars.fits(wanted, &found) {
            self.mismatch(part.at, wanted, &found);
        }
    }

    /// Declares a comprehension's accumulator and iteration variables.
    fn name_parts(&mut self, inner: &Loop<'_>, range: &Type<'s>, init: &Type<'s>) {
        let range = self.vars.resolve(range, false);
        self.scope.push((inner.result_name.to_owned(), init.clone()));
        let of_both = match &range {
            Type::List(items) if inner.names.len() == 2 => [Type::Int, (**items).clone()],
            Type::List(items) => [(**items).clone(), Type::Dyn],
            Type::Map(keys, values) => [(**keys).clone(), (**values).clone()],
            Type::Dyn | Type::Wrong | Type::Var(_) => {
                self.vars.fits(&Type::Dyn, &range);
                [Type::Dyn, Type::Dyn]
            }
            other => {
                let why = format!(
                    "expression of type '{other}' cannot be range of a comprehension (must be list, map, or dynamic)"
                );
                self.fault(inner.range.at, why);
                [Type::Wrong, Type::Wrong]
            }
        };
        self.scope.extend(inner.names.iter().map(|name| (*name).to_owned()).zip(of_both));
    }
}

fn of_literal<'s>(literal: &Literal) -> Type<'s> {
    match literal {
        Literal::Null => Type::Null,
        Literal::Bool(_) => Type::Bool,
        Literal::Int(_) => Type::Int,
        Literal::Uint(_) => Type::Uint,
        Literal::Double(_) => Type::Double,
        Literal::String(_) => Type::String,
        Literal::Bytes(_) => Type::Bytes,
    }
}
