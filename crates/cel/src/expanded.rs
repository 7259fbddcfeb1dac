//! The expanded form of an expression, in which every macro is the comprehension or call that it stands for.
//!
//! The type checker and the cost estimate work on this form, because upstream reports errors and costs for it.
//! The evaluator runs macros directly, which is faster. Upstream: cel-go's parser/macro.go, cel/library.go and
//! ext/comprehensions.go.

use crate::ast::{self, Bind, BindKind, Expr, Fold, FoldKind, Literal, SelectKind};
use crate::lexer::Fault;

/// The maximum number of subexpressions: `optMap` duplicates its receiver, so nested macros grow exponentially.
const PARTS_MAX: usize = 200_000;

const TRUE: &Literal = &Literal::Bool(true);
const FALSE: &Literal = &Literal::Bool(false);
const ZERO: &Literal = &Literal::Int(0);
const ONE: &Literal = &Literal::Int(1);

/// The accumulator of comprehensions; not a valid identifier, so expressions cannot name it.
pub(crate) const RESULT: &str = "@result";
const UNUSED: &str = "#unused";
const SORTED: &str = "@__sortBy_input__";

#[derive(Debug)]
pub(crate) struct Expanded<'e> {
    /// Numbered from zero, as the index into the checker's results.
    pub id: usize,
    /// The offset in the source, in characters; that of the macro for what a macro expands to.
    pub at: usize,
    pub node: Node<'e>,
}

#[derive(Debug)]
pub(crate) enum Node<'e> {
    Literal(&'e Literal),
    Ident(&'e str),
    Select { operand: Box<Expanded<'e>>, field: &'e str, how: SelectKind },
    Call { name: &'e str, target: Option<Box<Expanded<'e>>>, args: Vec<Expanded<'e>> },
    List(Vec<(Expanded<'e>, bool)>),
    Map(Vec<(Expanded<'e>, Expanded<'e>, bool)>),
    Struct(&'e str, Vec<(&'e str, Expanded<'e>, bool)>),
    Loop(Box<Loop<'e>>),
}

/// A comprehension: `for each of range: result = step`, while the condition holds.
#[derive(Debug)]
pub(crate) struct Loop<'e> {
    pub range: Expanded<'e>,
    pub names: Vec<&'e str>,
    pub result_name: &'e str,
    pub init: Expanded<'e>,
    pub condition: Expanded<'e>,
    pub step: Expanded<'e>,
    pub result: Expanded<'e>,
}

/// Expands all macros; also returns the number of subexpressions.
pub(crate) fn expand(expr: &Expr) -> Result<(Expanded<'_>, usize), Fault> {
    let mut writer = Writer { count: 0 };
    let whole = writer.write(expr);
    if writer.count > PARTS_MAX {
        return Err((expr.at, format!("expression has more than {PARTS_MAX} parts")));
    }
    Ok((whole, writer.count))
}

struct Writer {
    count: usize,
}

impl Writer {
    fn make<'e>(&mut self, at: usize, node: Node<'e>) -> Expanded<'e> {
        self.count += 1;
        Expanded { id: self.count - 1, at, node }
    }

    fn call<'e>(&mut self, at: usize, name: &'e str, args: Vec<Expanded<'e>>) -> Expanded<'e> {
        self.make(at, Node::Call { name, target: None, args })
    }

    fn member<'e>(&mut self, at: usize, name: &'e str, target: Expanded<'e>, args: Vec<Expanded<'e>>) -> Expanded<'e> {
        self.make(at, Node::Call { name, target: Some(Box::new(target)), args })
    }

    fn ident<'e>(&mut self, at: usize, name: &'e str) -> Expanded<'e> {
        self.make(at, Node::Ident(name))
    }

    fn literal<'e>(&mut self, at: usize, literal: &'e Literal) -> Expanded<'e> {
        self.make(at, Node::Literal(literal))
    }

    fn write<'e>(&mut self, expr: &'e Expr) -> Expanded<'e> {
        let at = expr.at;
        // Stops expanding beyond the limit; the caller then rejects the expression.
        if self.count > PARTS_MAX {
            return self.literal(at, TRUE);
        }
        match &expr.node {
            ast::Node::Literal(literal) => self.literal(at, literal),
            ast::Node::Ident(name) => self.ident(at, name),
            ast::Node::Select(select) => self.select(at, select),
            ast::Node::Call(call) => self.called(at, call),
            ast::Node::List(list) => self.list(at, list),
            ast::Node::Map(map) => self.map(at, map),
            ast::Node::Struct(name, fields) => self.object(at, name, fields),
            ast::Node::Fold(fold) => self.fold(at, fold),
            ast::Node::Bind(bind) => self.bind(at, bind),
        }
    }

    fn boxed<'e>(&mut self, expr: &'e Expr) -> Box<Expanded<'e>> {
        Box::new(self.write(expr))
    }

    fn select<'e>(&mut self, at: usize, select: &'e ast::Select) -> Expanded<'e> {
        let operand = self.boxed(&select.operand);
        self.make(at, Node::Select { operand, field: &select.field, how: select.how })
    }

    fn called<'e>(&mut self, at: usize, call: &'e ast::Call) -> Expanded<'e> {
        let mut args = Vec::with_capacity(call.args.len());
        for arg in &call.args {
            args.push(self.write(arg));
        }
        if matches!(call.name.as_str(), "_||_" | "_&&_") {
            return self.chain(at, &call.name, args);
        }
        let target = call.is_member.then(|| Box::new(args.remove(0)));
        self.make(at, Node::Call { name: &call.name, target, args })
    }

    fn list<'e>(&mut self, at: usize, list: &'e [(Expr, bool)]) -> Expanded<'e> {
        let mut written = Vec::with_capacity(list.len());
        for (element, is_optional) in list {
            written.push((self.write(element), *is_optional));
        }
        self.make(at, Node::List(written))
    }

    fn map<'e>(&mut self, at: usize, map: &'e [(Expr, Expr, bool)]) -> Expanded<'e> {
        let mut written = Vec::with_capacity(map.len());
        for (key, value, is_optional) in map {
            written.push((self.write(key), self.write(value), *is_optional));
        }
        self.make(at, Node::Map(written))
    }

    fn object<'e>(&mut self, at: usize, name: &'e str, fields: &'e [(String, Expr, bool)]) -> Expanded<'e> {
        let mut written = Vec::with_capacity(fields.len());
        for (field, value, is_optional) in fields {
            written.push((field.as_str(), self.write(value), *is_optional));
        }
        self.make(at, Node::Struct(name, written))
    }

    /// Turns a flattened `&&` or `||` into a balanced binary tree, as upstream does.
    fn chain<'e>(&mut self, at: usize, name: &'e str, mut parts: Vec<Expanded<'e>>) -> Expanded<'e> {
        while parts.len() > 1 {
            let mut halved = Vec::with_capacity(parts.len().div_ceil(2));
            let mut rest = parts.into_iter();
            while let Some(left) = rest.next() {
                halved.push(match rest.next() {
                    Some(right) => self.call(at, name, vec![left, right]),
                    None => left,
                });
            }
            parts = halved;
        }
        parts.pop().unwrap_or_else(|| self.literal(at, TRUE))
    }

    /// Binds a variable: a comprehension over an empty list, whose result is the body.
    fn named<'e>(&mut self, at: usize, name: &'e str, init: Expanded<'e>, result: Expanded<'e>) -> Expanded<'e> {
        let range = self.make(at, Node::List(Vec::new()));
        let (condition, step) = (self.literal(at, FALSE), self.ident(at, name));
        let whole = Loop { range, names: vec![UNUSED], result_name: name, init, condition, step, result };
        self.make(at, Node::Loop(Box::new(whole)))
    }

    fn bind<'e>(&mut self, at: usize, bind: &'e Bind) -> Expanded<'e> {
        let value = self.write(&bind.value);
        if bind.kind == BindKind::Plain {
            let body = self.write(&bind.body);
            return self.named(at, &bind.name, value, body);
        }
        let has_value = self.member(at, "hasValue", value, Vec::new());
        let again = self.write(&bind.value);
        let (value, body) = (self.member(at, "value", again, Vec::new()), self.write(&bind.body));
        let mut made = self.named(at, &bind.name, value, body);
        if bind.kind == BindKind::OptMap {
            made = self.call(at, "optional.of", vec![made]);
        }
        let none = self.call(at, "optional.none", Vec::new());
        self.call(at, "_?_:_", vec![has_value, made, none])
    }

    fn fold<'e>(&mut self, at: usize, fold: &'e Fold) -> Expanded<'e> {
        let range = self.boxed(&fold.range);
        let filter = fold.filter.as_ref().map(|filter| self.boxed(filter));
        let body = match &fold.body {
            Some(body) => self.boxed(body),
            None => Box::new(self.ident(at, &fold.names[0])),
        };
        if fold.kind == FoldKind::Sort {
            self.sorted(at, fold, range, body)
        } else {
            self.folded(at, fold, range, filter, body)
        }
    }

    #[expect(clippy::boxed_local, reason = "by value it would enlarge every frame of a deep recursion")]
    fn sorted<'e>(
        &mut self,
        at: usize,
        fold: &'e Fold,
        range: Box<Expanded<'e>>,
        body: Box<Expanded<'e>>,
    ) -> Expanded<'e> {
        let (input, copy) = (self.ident(at, SORTED), self.ident(at, SORTED));
        let keys = self.folded(at, fold, Box::new(input), None, body);
        let sorted = self.member(at, "@sortByAssociatedKeys", copy, vec![keys]);
        self.named(at, SORTED, *range, sorted)
    }

    #[expect(clippy::boxed_local, reason = "by value it would enlarge every frame of a deep recursion")]
    fn folded<'e>(
        &mut self,
        at: usize,
        fold: &'e Fold,
        range: Box<Expanded<'e>>,
        filter: Option<Box<Expanded<'e>>>,
        body: Box<Expanded<'e>>,
    ) -> Expanded<'e> {
        let (range, body, kind) = (*range, *body, fold.kind);
        let names: Vec<&'e str> = fold.names.iter().map(String::as_str).collect();
        let (init, condition) = match kind {
            FoldKind::All => {
                let result = self.ident(at, RESULT);
                (self.literal(at, TRUE), self.call(at, "@not_strictly_false", vec![result]))
            }
            FoldKind::Exists => {
                let result = self.ident(at, RESULT);
                let negated = self.call(at, "!_", vec![result]);
                (self.literal(at, FALSE), self.call(at, "@not_strictly_false", vec![negated]))
            }
            FoldKind::ExistsOne => (self.literal(at, ZERO), self.literal(at, TRUE)),
            FoldKind::Map | FoldKind::Entries => (self.make(at, Node::Map(Vec::new())), self.literal(at, TRUE)),
            _ => (self.make(at, Node::List(Vec::new())), self.literal(at, TRUE)),
        };
        let so_far = self.ident(at, RESULT);
        let mut step = match kind {
            FoldKind::All => self.call(at, "_&&_", vec![so_far, body]),
            FoldKind::Exists => self.call(at, "_||_", vec![so_far, body]),
            FoldKind::ExistsOne => {
                let one = self.literal(at, ONE);
                let (more, same) = (self.call(at, "_+_", vec![so_far, one]), self.ident(at, RESULT));
                self.call(at, "_?_:_", vec![body, more, same])
            }
            FoldKind::Map => {
                let key = self.ident(at, names[0]);
                self.call(at, "cel.@mapInsert", vec![so_far, key, body])
            }
            FoldKind::Entries => self.call(at, "cel.@mapInsert", vec![so_far, body]),
            FoldKind::List | FoldKind::Filter | FoldKind::Sort => {
                let one = self.make(at, Node::List(vec![(body, false)]));
                self.call(at, "_+_", vec![so_far, one])
            }
        };
        if let Some(filter) = filter {
            let same = self.ident(at, RESULT);
            step = self.call(at, "_?_:_", vec![*filter, step, same]);
        }
        let mut result = self.ident(at, RESULT);
        if kind == FoldKind::ExistsOne {
            let one = self.literal(at, ONE);
            result = self.call(at, "_==_", vec![result, one]);
        }
        self.make(at, Node::Loop(Box::new(Loop { range, names, result_name: RESULT, init, condition, step, result })))
    }
}
