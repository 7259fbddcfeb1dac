//! The abstract syntax tree: the parser has recognized macros and looked up functions.

use regex::Regex;

use crate::functions::{self, Function};

#[derive(Debug)]
pub(crate) struct Expr {
    /// The offset in the source, in characters.
    pub at: usize,
    /// The nesting depth. The parser limits it, because every walk over the tree recurses.
    pub height: u32,
    /// Whether it consists of literals only; its value is then computed once.
    pub is_constant: bool,
    pub node: Node,
}

impl Expr {
    pub fn new(at: usize, node: Node) -> Expr {
        let mut height = 0;
        node.parts(&mut |part| height = height.max(part.height));
        let is_constant = node.is_constant();
        Expr { at, height: height + 1, is_constant, node }
    }

    /// Whether it is what cel-go calls an attribute: a name, or selections, indexing and `?:` on top of one.
    pub fn is_chain(&self) -> bool {
        match &self.node {
            Node::Ident(_) => true,
            Node::Select(select) => select.how != SelectKind::Presence,
            Node::Call(call) => matches!(call.name.as_str(), "_[_]" | "_[?_]" | "_?_:_"),
            _ => false,
        }
    }
}

/// Conversions: constant if their argument is.
const CONVERSIONS: &[&str] =
    &["bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"];

impl Node {
    fn is_constant(&self) -> bool {
        match self {
            Node::Literal(_) => true,
            Node::List(list) => list.iter().all(|(one, is_optional)| one.is_constant && !is_optional),
            Node::Map(map) => map.iter().all(|(key, value, _)| key.is_constant && value.is_constant),
            Node::Call(call) => match call.args.as_slice() {
                [arg] => arg.is_constant && !call.is_member && CONVERSIONS.contains(&call.name.as_str()),
                [_, Expr { node: Node::List(list), .. }] => call.name == "@in" && list.is_empty(),
                _ => false,
            },
            _ => false,
        }
    }

    /// Visits the direct subexpressions.
    pub fn parts<'e>(&'e self, look: &mut dyn FnMut(&'e Expr)) {
        match self {
            Node::Literal(_) | Node::Ident(_) => {}
            Node::Select(select) => look(&select.operand),
            Node::Call(call) => call.args.iter().for_each(look),
            Node::List(list) => list.iter().for_each(|(one, _)| look(one)),
            Node::Map(map) => map.iter().for_each(|(key, value, _)| {
                look(key);
                look(value);
            }),
            Node::Struct(_, fields) => fields.iter().for_each(|(_, value, _)| look(value)),
            Node::Fold(fold) => {
                [Some(&fold.range), fold.filter.as_ref(), fold.body.as_ref()].into_iter().flatten().for_each(look);
            }
            Node::Bind(bind) => [&bind.value, &bind.body].into_iter().for_each(look),
        }
    }
}

#[derive(Debug)]
pub(crate) enum Node {
    Literal(Literal),
    Ident(String),
    Select(Select),
    Call(Call),
    /// Elements. One marked with `?` is left out if its optional is empty.
    List(Vec<(Expr, bool)>),
    Map(Vec<(Expr, Expr, bool)>),
    /// `Object.spec{field: value}`: the type name and the fields.
    Struct(String, Vec<(String, Expr, bool)>),
    Fold(Box<Fold>),
    /// `cel.bind(name, value, body)`, `optMap` and `optFlatMap`.
    Bind(Box<Bind>),
}

#[derive(Clone, Debug)]
pub(crate) enum Literal {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(String),
    Bytes(Vec<u8>),
}

#[derive(Debug)]
pub(crate) struct Select {
    pub operand: Box<Expr>,
    pub field: String,
    pub how: SelectKind,
}

/// The kind of field selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SelectKind {
    /// `a.b`
    Value,
    /// `has(a.b)`
    Presence,
    /// `a.?b`
    Optional,
}

#[derive(Debug)]
pub(crate) struct Call {
    /// The function name as in error messages: `_+_`, `startsWith`.
    pub name: String,
    /// None if there is no function of this name.
    pub function: Option<&'static Function>,
    /// Whether the call has a receiver (`a.f(b)`), which is then the first argument.
    pub is_member: bool,
    pub args: Vec<Expr>,
    /// The compiled regular expression, if the pattern is a constant.
    pub pattern: Option<Box<Regex>>,
}

/// A comprehension macro over a list or the keys of a map.
#[derive(Debug)]
pub(crate) struct Fold {
    pub range: Expr,
    /// The iteration variables: one, or two for index and element or key and value.
    pub names: Vec<String>,
    pub kind: FoldKind,
    pub filter: Option<Expr>,
    pub body: Option<Expr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FoldKind {
    All,
    Exists,
    ExistsOne,
    /// `map` and `transformList`: the body's value for each element that passes the filter.
    List,
    /// `filter`: the elements that pass.
    Filter,
    /// `transformMap`: the body's value under each key.
    Map,
    /// `transformMapEntry`: the entries of the maps that the body returns.
    Entries,
    /// `sortBy`: the elements, ordered by the body's value.
    Sort,
}

#[derive(Debug)]
pub(crate) struct Bind {
    pub name: String,
    pub value: Expr,
    pub body: Expr,
    pub kind: BindKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BindKind {
    Plain,
    /// `optMap`: the value is an optional, the body's result is wrapped in one.
    OptMap,
    /// `optFlatMap`: the value is an optional, the body returns one.
    OptFlatMap,
}

pub(crate) fn expr(at: usize, node: Node) -> Expr {
    Expr::new(at, node)
}

/// A call of the function with this name.
pub(crate) fn call(at: usize, name: &str, is_member: bool, args: Vec<Expr>) -> Expr {
    let function = functions::find(name, is_member);
    // An invalid pattern is reported later, once all types check.
    let pattern = match (function, args.get(1).map(|arg| &arg.node)) {
        (Some(Function { is_pattern: true, .. }), Some(Node::Literal(Literal::String(text)))) => {
            pattern(text, false).ok().map(Box::new)
        }
        _ => None,
    };
    expr(at, Node::Call(Call { name: name.into(), function, is_member, args, pattern }))
}

/// Compiles a regular expression. Unless `is_new`, it falls back to the Rust syntax that earlier versions of
/// this server accepted.
pub(crate) fn pattern(text: &str, is_new: bool) -> Result<Regex, String> {
    let read = stead_api::regexp::compile(text);
    if is_new { read } else { read.or_else(|why| Regex::new(text).map_err(|_| why)) }
}

/// The error in the call's constant regular expression, if there is one.
pub(crate) fn wrong_pattern(call: &Call, is_new: bool) -> Option<String> {
    match call.args.get(1).map(|arg| &arg.node) {
        Some(Node::Literal(Literal::String(text))) if call.function?.is_pattern => pattern(text, is_new).err(),
        _ => None,
    }
}

/// `a.b.c` as text; None if the expression is anything else.
pub(crate) fn dotted(expr: &Expr) -> Option<String> {
    match &expr.node {
        Node::Ident(name) => Some(name.clone()),
        Node::Select(Select { operand, field, how: SelectKind::Value }) => {
            Some(format!("{}.{field}", dotted(operand)?))
        }
        _ => None,
    }
}
