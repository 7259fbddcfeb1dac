//! The parser: a recursive descent over the tokens.

use crate::ast::{Call, Expr, Literal, Node, Select, SelectKind, call, dotted, expr};
use crate::escaping::RESERVED;
use crate::lexer::{Fault, NOWHERE, Token, lex};
use crate::macros;
use crate::types::TYPE_NAMES;

/// The maximum nesting depth, since every walk over an expression recurses.
const DEPTH_MAX: usize = 250;
/// The most operands of one flattened `&&` or `||` call.
const CHAIN_MAX: usize = 10_000;
/// The maximum length of an expression, in characters.
pub(crate) const SOURCE_CHARS_MAX: usize = 100_000;

const START: &str =
    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}";
/// Binary operators by increasing precedence, all left-associative.
const LEVELS: &[&[(&str, &str)]] = &[
    &[("||", "_||_")],
    &[("&&", "_&&_")],
    &[("<", "_<_"), ("<=", "_<=_"), (">=", "_>=_"), (">", "_>_"), ("==", "_==_"), ("!=", "_!=_"), ("in", "@in")],
    &[("+", "_+_"), ("-", "_-_")],
    &[("*", "_*_"), ("/", "_/_"), ("%", "_%_")],
];

/// Parses an expression. If `is_new`, it may not use extensions that only earlier versions of this server had.
///
/// # Errors
/// All lexical errors and the first syntax error.
pub(crate) fn parse(source: &str, is_new: bool) -> Result<Expr, Vec<Fault>> {
    let size = source.chars().count();
    if size > SOURCE_CHARS_MAX {
        let why = format!("expression code point size exceeds limit: size: {size}, limit {SOURCE_CHARS_MAX}");
        return Err(vec![(NOWHERE, why)]);
    }
    let (tokens, mut faults) = lex(source);
    let mut parser = Parser { tokens, next: 0, depth: 0, waiting: 0, is_new };
    let parsed = parser.expression().and_then(|expr| match parser.peek() {
        Token::End => Ok(*expr),
        _ => Err(parser.instead_of("<EOF>")),
    });
    match parsed {
        Ok(expr) if faults.is_empty() => Ok(expr),
        Ok(_) => Err(faults),
        Err(fault) => {
            faults.push(fault);
            Err(faults)
        }
    }
}

/// Whether an expression can start with this token.
fn is_start(token: &Token) -> bool {
    match token {
        Token::Sign(sign) => ["[", "{", "(", ".", "-", "!"].contains(sign),
        Token::Ident(word) => word != "in",
        Token::Quoted(_) | Token::End => false,
        _ => true,
    }
}

type Parsed = Result<Box<Expr>, Fault>;

struct Parser {
    tokens: Vec<(usize, Token)>,
    next: usize,
    depth: usize,
    /// The number of operators whose right side is being parsed.
    waiting: usize,
    is_new: bool,
}

impl Parser {
    fn peek(&self) -> &Token {
        &self.tokens[self.next].1
    }

    fn at(&self) -> usize {
        self.tokens[self.next].0
    }

    fn is_sign(&self, sign: &str) -> bool {
        match self.peek() {
            Token::Sign(found) => *found == sign,
            Token::Ident(word) => word == "in" && sign == "in",
            _ => false,
        }
    }

    fn take(&mut self) -> Token {
        let token = self.tokens[self.next].1.clone();
        // The last token is `End`; the position never moves past it.
        self.next = (self.next + 1).min(self.tokens.len() - 1);
        token
    }

    fn accept(&mut self, sign: &str) -> bool {
        let found = self.is_sign(sign);
        if found {
            self.take();
        }
        found
    }

    fn expect(&mut self, sign: &str) -> Result<(), Fault> {
        if self.accept(sign) {
            return Ok(());
        }
        // As upstream, a closing bracket that is missing at the end has its own message.
        if *self.peek() == Token::End && sign != ":" {
            return Err(self.unexpected(format!("missing '{sign}' at '<EOF>'")));
        }
        Err(self.instead_of(&format!("'{sign}'")))
    }

    /// The error for an unexpected token. As upstream, it is "extraneous" if the expected token follows it.
    fn instead_of(&self, expected: &str) -> Fault {
        let next = self.tokens.get(self.next + 1).map(|(_, token)| token);
        let is_next = next.is_some_and(|next| match next {
            Token::End => expected == "<EOF>",
            Token::Sign(sign) => expected.contains(&format!("'{sign}'")) && expected != START,
            _ => false,
        });
        let is_extra = is_next || expected == START && next.is_some_and(is_start);
        let what = if is_extra { "extraneous" } else { "mismatched" };
        self.unexpected(format!("{what} input '{}' expecting {expected}", self.peek().text()))
    }

    fn unexpected(&self, why: String) -> Fault {
        (self.at(), format!("Syntax error: {why}"))
    }

    // Recursive functions are kept small and leave the work to others, so that deep expressions need little
    // stack.

    fn expression(&mut self) -> Parsed {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err((NOWHERE, format!("expression recursion limit exceeded: {DEPTH_MAX}")));
        }
        let mut whole = self.binary(0)?;
        if self.accept("?") {
            whole = self.choice(whole)?;
        }
        self.depth -= 1;
        Ok(whole)
    }

    /// Parses `b : c` of `a ? b : c`.
    #[expect(clippy::boxed_local, reason = "by value it would enlarge every frame of a deep recursion")]
    fn choice(&mut self, condition: Box<Expr>) -> Parsed {
        let at = self.tokens[self.next - 1].0;
        let then = self.binary(0)?;
        self.expect(":")?;
        let otherwise = self.expression()?;
        Ok(Box::new(call(at, "_?_:_", false, vec![*condition, *then, *otherwise])))
    }

    /// Parses binary operators of at least this precedence.
    fn binary(&mut self, level: usize) -> Parsed {
        let mut left = self.unary()?;
        while let Some((at, own, name)) = self.operator(level) {
            self.waiting += 1;
            if self.waiting > DEPTH_MAX {
                return too_deep();
            }
            let right = self.binary(own + 1)?;
            self.waiting -= 1;
            left = joined(at, own, name, *left, *right);
            limit(&left)?;
        }
        Ok(left)
    }

    /// Consumes an operator, if there is one; returns its offset, precedence and function name.
    fn operator(&mut self, level: usize) -> Option<(usize, usize, &'static str)> {
        let (own, sign, name) = LEVELS.iter().enumerate().skip(level).find_map(|(own, operators)| {
            operators.iter().find(|(sign, _)| self.is_sign(sign)).map(|(sign, name)| (own, *sign, *name))
        })?;
        let at = self.at();
        self.accept(sign);
        Some((at, own, name))
    }

    fn unary(&mut self) -> Parsed {
        if self.is_sign("!") || self.is_sign("-") {
            return self.signed();
        }
        let primary = self.primary()?;
        self.members(primary)
    }

    fn signed(&mut self) -> Parsed {
        let at = self.at();
        let (sign, name) = if self.is_sign("!") { ("!", "!_") } else { ("-", "-_") };
        let mut count = 0;
        while self.accept(sign) {
            count += 1;
        }
        if sign == "-" && count == 1 && matches!(self.peek(), Token::Int(_) | Token::Double(_)) {
            let literal = self.negative(at)?;
            return self.members(literal);
        }
        let primary = self.primary()?;
        let operand = self.members(primary)?;
        Ok(if count % 2 == 0 { operand } else { Box::new(call(at, name, false, vec![*operand])) })
    }

    fn negative(&mut self, at: usize) -> Parsed {
        let negated = match self.take() {
            Token::Int(text) => Literal::Int(whole(&text, true).ok_or((at, "invalid int literal".to_owned()))?),
            Token::Double(text) => Literal::Double(-text.parse::<f64>().unwrap_or(f64::NAN)),
            _ => Literal::Null,
        };
        Ok(Box::new(expr(at, Node::Literal(negated))))
    }

    fn members(&mut self, mut operand: Box<Expr>) -> Parsed {
        loop {
            limit(&operand)?;
            let at = self.at();
            if self.accept(".") {
                operand = self.member(at, operand)?;
            } else if self.accept("[") {
                operand = self.element(at, operand)?;
            } else if self.is_sign("{")
                && let Some(name) = dotted(&operand)
            {
                self.take();
                operand = Box::new(expr(at, Node::Struct(name, self.struct_fields()?)));
            } else {
                return Ok(operand);
            }
        }
    }

    fn member(&mut self, at: usize, operand: Box<Expr>) -> Parsed {
        let how = if self.accept("?") { SelectKind::Optional } else { SelectKind::Value };
        let field = self.field()?;
        let open = self.at();
        if how == SelectKind::Value && self.accept("(") {
            let args = self.list(")")?;
            return macros::member(open, *operand, &field, args, self.is_new).map(Box::new);
        }
        let selected = expr(at, Node::Select(Select { operand, field, how }));
        let type_name = dotted(&selected).filter(|name| TYPE_NAMES.contains(&name.as_str()));
        Ok(Box::new(type_name.map_or(selected, |name| expr(at, Node::Ident(name)))))
    }

    /// Parses the field name after a dot.
    fn field(&mut self) -> Result<String, Fault> {
        let at = self.at();
        match self.take() {
            Token::Quoted(_) if self.is_new => Err((at, "unsupported syntax: '`'".into())),
            Token::Ident(word) if self.is_new && ["true", "false", "null"].contains(&word.as_str()) => {
                Err((at, format!("Syntax error: mismatched input '{word}' expecting IDENTIFIER")))
            }
            Token::Ident(word) if self.is_new && word == "in" => {
                Err((at, "Syntax error: no viable alternative at input '.in'".into()))
            }
            Token::Ident(name) | Token::Quoted(name) => Ok(name),
            other => Err(self.no_name(&other)),
        }
    }

    /// The error for a token after a dot that is not an identifier.
    fn no_name(&mut self, found: &Token) -> Fault {
        if *found == Token::End {
            return self.unexpected("no viable alternative at input '.'".into());
        }
        self.next -= 1;
        self.unexpected(format!("no viable alternative at input '.{}'", found.text()))
    }

    #[expect(clippy::boxed_local, reason = "by value it would enlarge every frame of a deep recursion")]
    fn element(&mut self, at: usize, operand: Box<Expr>) -> Parsed {
        let name = if self.accept("?") { "_[?_]" } else { "_[_]" };
        let index = self.expression()?;
        self.expect("]")?;
        Ok(Box::new(call(at, name, false, vec![*operand, *index])))
    }

    fn primary(&mut self) -> Parsed {
        let at = self.at();
        if self.accept("(") {
            let inner = self.expression()?;
            self.expect(")")?;
            return Ok(inner);
        }
        if self.accept("[") {
            return self.elements(at);
        }
        if self.accept("{") {
            return self.entries(at);
        }
        let Some(name) = self.name()? else { return self.literal() };
        let open = self.at();
        if self.accept("(") {
            let args = self.list(")")?;
            return macros::global(open, &name, args).map(Box::new);
        }
        Ok(Box::new(expr(at, Node::Ident(name))))
    }

    /// Parses the name of a variable or function, if there is one.
    fn name(&mut self) -> Result<Option<String>, Fault> {
        let at = self.at();
        match self.peek() {
            Token::Ident(word) if word == "in" => Err(self.instead_of(START)),
            Token::Ident(word) if ["true", "false", "null"].contains(&word.as_str()) => Ok(None),
            Token::Ident(word) if RESERVED.contains(&word.as_str()) => {
                Err((at, format!("reserved identifier: {word}")))
            }
            Token::Ident(word) => {
                let name = word.clone();
                self.take();
                Ok(Some(name))
            }
            Token::Sign(".") => {
                self.take();
                match self.take() {
                    Token::Ident(name) => Ok(Some(name)),
                    other => Err(self.no_name(&other)),
                }
            }
            _ => Ok(None),
        }
    }

    fn literal(&mut self) -> Parsed {
        let at = self.at();
        let literal = match self.take() {
            Token::Int(text) => Literal::Int(whole(&text, false).ok_or((at, "invalid int literal".to_owned()))?),
            Token::Uint(text) => {
                let value = match text.strip_prefix("0x").or(text.strip_prefix("0X")) {
                    Some(hex) => u64::from_str_radix(hex, 16).ok(),
                    None => text.parse().ok(),
                };
                Literal::Uint(value.ok_or((at, "invalid uint literal".to_owned()))?)
            }
            Token::Double(text) => Literal::Double(text.parse().unwrap_or(f64::NAN)),
            Token::String(text) => Literal::String(text),
            Token::Bytes(bytes) => Literal::Bytes(bytes),
            Token::Ident(word) if word == "true" => Literal::Bool(true),
            Token::Ident(word) if word == "false" => Literal::Bool(false),
            Token::Ident(_) => Literal::Null,
            other => {
                self.next -= usize::from(other != Token::End);
                return Err(self.instead_of(START));
            }
        };
        Ok(Box::new(expr(at, Node::Literal(literal))))
    }

    /// Parses comma-separated expressions up to the closing bracket.
    fn list(&mut self, close: &str) -> Result<Vec<Expr>, Fault> {
        let mut list = Vec::new();
        while !self.accept(close) {
            list.push(*self.expression()?);
            if !self.accept(",") {
                self.expect(close)?;
                break;
            }
        }
        Ok(list)
    }

    /// Expects the closing bracket of a list or map literal, where another element could follow as well.
    fn end(&mut self, close: &str) -> Result<(), Fault> {
        if self.accept(close) { Ok(()) } else { Err(self.instead_of(&format!("{{'{close}', ','}}"))) }
    }

    fn elements(&mut self, at: usize) -> Parsed {
        let mut list = Vec::new();
        while !self.accept("]") {
            let is_optional = self.accept("?");
            list.push((*self.expression()?, is_optional));
            if !self.accept(",") {
                self.end("]")?;
                break;
            }
        }
        Ok(Box::new(expr(at, Node::List(list))))
    }

    fn entries(&mut self, at: usize) -> Parsed {
        let mut entries = Vec::new();
        while !self.accept("}") {
            let is_optional = self.accept("?");
            let key = self.expression()?;
            self.expect(":")?;
            entries.push((*key, *self.expression()?, is_optional));
            if !self.accept(",") {
                self.end("}")?;
                break;
            }
        }
        Ok(Box::new(expr(at, Node::Map(entries))))
    }

    fn struct_fields(&mut self) -> Result<Vec<(String, Expr, bool)>, Fault> {
        let mut fields = Vec::new();
        while !self.accept("}") {
            let is_optional = self.accept("?");
            let name = match self.take() {
                Token::Ident(name) | Token::Quoted(name) => name,
                other => {
                    return Err(self.unexpected(format!("mismatched input '{}' expecting IDENTIFIER", other.text())));
                }
            };
            self.expect(":")?;
            fields.push((name, *self.expression()?, is_optional));
            if !self.accept(",") {
                self.expect("}")?;
                break;
            }
        }
        Ok(fields)
    }
}

fn too_deep() -> Parsed {
    Err((NOWHERE, "max recursion depth exceeded".into()))
}

fn limit(expr: &Expr) -> Result<(), Fault> {
    if expr.height as usize > DEPTH_MAX { too_deep().map(|_| ()) } else { Ok(()) }
}

/// Combines two operands. Long chains of `||` and `&&` are common, so they are flattened into one call.
fn joined(at: usize, level: usize, name: &str, mut left: Expr, right: Expr) -> Box<Expr> {
    match &mut left.node {
        Node::Call(Call { name: known, args, .. }) if known == name && level < 2 && args.len() < CHAIN_MAX => {
            left.height = left.height.max(right.height + 1);
            args.push(right);
            Box::new(left)
        }
        _ => Box::new(call(at, name, false, vec![left, right])),
    }
}

fn whole(text: &str, is_negative: bool) -> Option<i64> {
    let magnitude = match text.strip_prefix("0x").or(text.strip_prefix("0X")) {
        Some(hex) => i128::from_str_radix(hex, 16).ok()?,
        None => text.parse::<i128>().ok()?,
    };
    i64::try_from(if is_negative { -magnitude } else { magnitude }).ok()
}
