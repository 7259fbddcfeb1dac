//! The deepest accepted expressions must not overflow a small stack, since walks over them recurse.

use stead_api::schema::Schema;
use stead_json::json;

use crate::{ResultType, Value, VariableType, compile};

/// Well below the 2 MiB of the server's threads, which also hold the frames of the request.
const STACK_BYTES: usize = 1280 << 10;

const SHAPES: &[(&str, &str, &str)] = &[
    ("(", "1", ")"),
    ("[", "1", "]"),
    ("{1: ", "1", "}"),
    ("(self.l[0] + ", "1", ")"),
    ("(true || true && 1 < 1 + 1 * ", "1", " || true ? 1 : 1)"),
    ("self.l.all(x, ", "true", ")"),
    ("self.l.sortBy(x, ", "1", ")[0]"),
    ("self.l.map(x, x > 0, ", "1", ")"),
    ("optional.of(1).optMap(x, ", "1", ")"),
    ("true ? true : ", "true", ""),
    ("dyn(", "1", ")"),
    ("", "self.l", ".reverse()"),
    ("!(", "true", ")"),
    ("", "1", " + 1"),
];

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

/// Compiles and evaluates an expression; returns whether it was rejected for its depth.
fn is_too_deep(source: &str) -> bool {
    let json = json!({"type": "object", "properties": {"l": {"type": "array", "items": {"type": "integer"}}}});
    let schema = Schema::from_crd(&json, false).expect("a schema");
    let object = json!({"l": [1]});
    match compile(source, &[("self", VariableType::Schema(&schema))], ResultType::Any) {
        Ok(program) => {
            let (result, _) = program.evaluate(&[("self", Value::of(&object, Some(&schema)))], 1_000_000);
            assert!(result.is_ok(), "{result:?}: {source}");
            false
        }
        Err(why) => {
            assert!(why.contains("recursion"), "{why}");
            true
        }
    }
}

#[test]
fn the_deepest_expressions_fit_a_small_stack() {
    for (open, inner, close) in SHAPES {
        let run = move || {
            let (mut fits, mut fails) = (1, 300);
            while fails - fits > 1 {
                let middle = usize::midpoint(fits, fails);
                if is_too_deep(&nested(open, inner, close, middle)) { fails = middle } else { fits = middle }
            }
            fits
        };
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run).expect("a thread");
        let depth = thread.join().expect("nothing panics");
        assert!((40..=250).contains(&depth), "{open}{inner}{close}: {depth}");
    }
}
