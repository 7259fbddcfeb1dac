//! Macro calls: `has`, comprehensions with one and two variables, `cel.bind`, `optMap`, `optFlatMap`.

use crate::ast::{Bind, BindKind, Expr, Fold, FoldKind, Node, SelectKind, call, dotted, expr};
use crate::functions;
use crate::lexer::Fault;

/// A global call: `f(a)`.
pub(crate) fn global(at: usize, name: &str, mut args: Vec<Expr>) -> Result<Expr, Fault> {
    if name == "has" && args.len() == 1 {
        let arg = args.remove(0);
        return match arg.node {
            Node::Select(mut select) if select.how == SelectKind::Value => {
                select.how = SelectKind::Presence;
                Ok(expr(at, Node::Select(select)))
            }
            _ => Err((arg.at, "invalid argument to has() macro".into())),
        };
    }
    Ok(call(at, name, false, args))
}

/// A receiver-style call: `a.f(b)`. `cel.bind` is refused in new expressions, because Kubernetes does not
/// support it.
pub(crate) fn member(at: usize, target: Expr, name: &str, mut args: Vec<Expr>, is_new: bool) -> Result<Expr, Fault> {
    if let Some(kind) = fold_kind(name, args.len()).filter(|_| !is_new || (name, args.len()) != ("existsOne", 2)) {
        return fold(at, target, name, kind, args);
    }
    if !is_new && dotted(&target).is_some_and(|namespace| namespace == "cel") && name == "bind" && args.len() == 3 {
        let (body, value) = (args.remove(2), args.remove(1));
        let name = variable(&args[0], "cel.bind() variable names must be simple identifiers")?;
        return Ok(expr(at, Node::Bind(Box::new(Bind { name, value, body, kind: BindKind::Plain }))));
    }
    if let Some(kind) = match name {
        "optMap" => Some(BindKind::OptMap),
        "optFlatMap" => Some(BindKind::OptFlatMap),
        _ => None,
    } && args.len() == 2
    {
        let body = args.remove(1);
        let why = format!("{name}() variable name must be a simple identifier");
        let name = variable(&args[0], &why)?;
        return Ok(expr(at, Node::Bind(Box::new(Bind { name, value: target, body, kind }))));
    }
    if let Some(namespace) = dotted(&target) {
        let qualified = format!("{namespace}.{name}");
        if functions::find_new(&qualified, false, is_new).is_some() {
            return Ok(call(at, &qualified, false, args));
        }
    }
    args.insert(0, target);
    Ok(call(at, name, true, args))
}

/// The comprehension macro with this name and number of arguments.
fn fold_kind(name: &str, count: usize) -> Option<FoldKind> {
    match (name, count) {
        ("all", 2 | 3) => Some(FoldKind::All),
        ("exists", 2 | 3) => Some(FoldKind::Exists),
        ("exists_one", 2) | ("existsOne", 2 | 3) => Some(FoldKind::ExistsOne),
        ("map", 2 | 3) | ("transformList", 3 | 4) => Some(FoldKind::List),
        ("filter", 2) => Some(FoldKind::Filter),
        ("transformMap", 3 | 4) => Some(FoldKind::Map),
        ("transformMapEntry", 3 | 4) => Some(FoldKind::Entries),
        ("sortBy", 2) => Some(FoldKind::Sort),
        _ => None,
    }
}

fn fold(at: usize, range: Expr, name: &str, kind: FoldKind, mut args: Vec<Expr>) -> Result<Expr, Fault> {
    let with_two = name.starts_with("transform")
        || (args.len() == 3 && matches!(kind, FoldKind::All | FoldKind::Exists | FoldKind::ExistsOne));
    let count = if with_two { 2 } else { 1 };
    let is_list = !with_two && matches!(kind, FoldKind::List | FoldKind::Filter | FoldKind::Sort);
    let why = if is_list { "argument is not an identifier" } else { "argument must be a simple name" };
    let names = args[..count].iter().map(|arg| variable(arg, why)).collect::<Result<Vec<_>, _>>()?;
    if let [first, second] = names.as_slice()
        && first == second
    {
        return Err((args[1].at, format!("duplicate variable name: {first}")));
    }
    if let Some(index) = names.iter().position(|name| name == "__result__") {
        return Err((args[index].at, "iteration variable overwrites accumulator variable".into()));
    }
    let mut rest = args.split_off(count);
    let last = rest.pop();
    let (filter, body) = match kind {
        FoldKind::Filter => (last, None),
        _ => (rest.pop(), last),
    };
    Ok(expr(at, Node::Fold(Box::new(Fold { range, names, kind, filter, body }))))
}

fn variable(arg: &Expr, why: &str) -> Result<String, Fault> {
    match &arg.node {
        Node::Ident(name) => Ok(name.clone()),
        _ => Err((arg.at, why.into())),
    }
}
