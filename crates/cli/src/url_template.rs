//! The value of `stead service --format`.

use std::str::FromStr;

use anyhow::Result;

/// The form of a URL: a Go template of text and the fields IP, Port and Name.
#[derive(Clone, Debug, PartialEq)]
pub struct Template(Vec<Piece>);

#[derive(Clone, Debug, PartialEq)]
enum Piece {
    Text(String),
    Ip,
    Port,
    Name,
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Template, String> {
        let (mut pieces, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once("{{") {
            let (field, after) = after.split_once("}}").ok_or("a {{ is without its }}")?;
            pieces.push(Piece::Text(before.to_owned()));
            pieces.push(match field.trim() {
                ".IP" => Piece::Ip,
                ".Port" => Piece::Port,
                ".Name" => Piece::Name,
                other => {
                    return Err(format!(
                        "there is no {{{{{other}}}}}, only {{{{.IP}}}}, {{{{.Port}}}} and {{{{.Name}}}}"
                    ));
                }
            });
            rest = after;
        }
        pieces.push(Piece::Text(rest.to_owned()));
        Ok(Template(pieces))
    }
}

impl Template {
    pub fn fill(&self, ip: &str, port: &str, name: &str) -> String {
        let piece = |piece: &Piece| match piece {
            Piece::Text(text) => text.clone(),
            Piece::Ip => ip.to_owned(),
            Piece::Port => port.to_owned(),
            Piece::Name => name.to_owned(),
        };
        self.0.iter().map(piece).collect()
    }
}
