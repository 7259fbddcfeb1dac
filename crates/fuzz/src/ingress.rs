//! The Ingress proxy's own parsers: snippets with their variables, and the scanner of request targets.

use stead_kinds::ingress::snippet::Snippet;
use stead_proxy::ingress::targets::{Scanner, Step};

pub fn snippet(input: &[u8]) -> bool {
    Snippet::parse(&String::from_utf8_lossy(input)).is_ok()
}

pub fn snippets() -> Vec<Vec<u8>> {
    [
        "more_set_headers \"A: ${host}$1\" 'B: \\'';# c\nallow 10.0.0.0/8; deny all;",
        "set $a $http_b; if ($a != \"\") { return 301 /$a; }",
        "location ~ a { rewrite b /c? last; }",
    ]
    .map(Vec::from)
    .into()
}

/// How the bytes arrive makes no difference.
pub fn targets(input: &[u8]) -> bool {
    let input = &input[..input.len().min(4096)];
    [Scanner::RequestLine, Scanner::Frame(0)]
        .map(|start| {
            let whole = scanned(start, input, usize::MAX);
            assert_eq!(whole, scanned(start, input, 1));
            whole != input
        })
        .contains(&true)
}

fn scanned(mut scanner: Scanner, input: &[u8], piece: usize) -> Vec<u8> {
    let (mut out, mut unread) = (Vec::new(), Vec::new());
    for piece in input.chunks(piece) {
        unread.extend(piece);
        while !unread.is_empty() {
            if scanner == Scanner::AfterHead {
                scanner = Scanner::of_body(None);
            }
            match scanner.scan(&unread) {
                Step::Pass(length) => out.extend(unread.drain(..length)),
                Step::Replace(length, new) => {
                    unread.drain(..length);
                    out.extend(new);
                }
                Step::ReadMore => break,
            }
        }
    }
    [out, unread].concat()
}

pub fn connections() -> Vec<Vec<u8>> {
    vec![
        b"POST /<a>?\"b\" HTTP/1.1\r\nA: <\r\n\r\n3;x\r\n/<\n\r\n0\r\nB: /<\r\n\r\nGET /`\xff HTTP/1.1\r\n\r\n".into(),
        b"\0\0\x0a\x01\x05\0\0\0\x01\x82\x41\x01a\x04\x03/?<\x86\0\0\x06\x01\x05\0\0\0\x03\x82\x04\x83\x63\xff\xe7"
            .into(),
    ]
}
