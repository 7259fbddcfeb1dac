//! Keeps users in etcd, whose address is in `$STORE`: `POST /user` with a JSON object that has a `username`,
//! `GET /user` for all.
//!
//! Who was told that a user is kept can rely on it: most members of etcd have it on their disks then. While they choose
//! a new leader, requests wait.

use std::net::ToSocketAddrs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use ureq::Agent;

use crate::lesson::Lesson;
use crate::serve::{Answer, Ask};
use crate::{etcd, serve};

/// How long a request waits for a member that answers.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between two rounds of asking all members.
const PAUSE: Duration = Duration::from_millis(100);
/// Users are the keys from the first to before the second.
const KEYS: [&str; 2] = ["user/", "user0"];

pub fn run(lesson: &Lesson) -> Result<()> {
    let store = std::env::var("STORE").context("$STORE has to name etcd, as HOST:PORT")?;
    let client = etcd::client().build().new_agent();
    serve::serve(lesson.port, move |ask| {
        let question = match question(&ask) {
            Ok(question) => question,
            Err(answer) => return answer,
        };
        match put(&client, &store, &question) {
            Ok(answer) => (StatusCode::OK, question.tell(&answer)),
            Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error:#}\n")),
        }
    })
}

#[derive(Debug)]
enum Question {
    Keep { name: String, user: Value },
    All,
}

fn question(ask: &Ask) -> Result<Question, Answer> {
    if ask.path != "/user" {
        return Err((StatusCode::NOT_FOUND, format!("there is no {}\n", ask.path)));
    }
    if ask.method != Method::POST {
        return Ok(Question::All);
    }
    let user: Value = serde_json::from_slice(&ask.body).unwrap_or_default();
    match user["username"].as_str() {
        Some(name) if !name.is_empty() => Ok(Question::Keep { name: name.to_owned(), user }),
        _ => Err((StatusCode::BAD_REQUEST, "a user looks like {\"username\": \"walker\"}\n".to_owned())),
    }
}

impl Question {
    fn words(&self) -> (&'static str, Value) {
        let coded = |text: &str| BASE64_STANDARD.encode(text);
        match self {
            Question::Keep { name, user } => {
                let key = format!("{}{name}", KEYS[0]);
                ("kv/put", json!({"key": coded(&key), "value": coded(&user.to_string())}))
            }
            Question::All => ("kv/range", json!({"key": coded(KEYS[0]), "range_end": coded(KEYS[1])})),
        }
    }

    fn tell(&self, answer: &Value) -> String {
        match self {
            Question::Keep { name, .. } => format!("{name} is kept\n"),
            Question::All => {
                let found = answer["kvs"].as_array().into_iter().flatten();
                let users = found.filter_map(|pair| BASE64_STANDARD.decode(pair["value"].as_str()?).ok());
                users.map(|user| String::from_utf8_lossy(&user).into_owned() + "\n").collect()
            }
        }
    }
}

/// Puts a question to one member after the other until one answers. Asking twice does no harm: a user is the same the
/// second time.
fn put(client: &Agent, store: &str, question: &Question) -> Result<Value> {
    let (path, words) = question.words();
    let start = Instant::now();
    loop {
        let mut failure = anyhow::anyhow!("{store} has no members");
        match store.to_socket_addrs() {
            Err(error) => failure = error.into(),
            Ok(members) => {
                for member in members {
                    match etcd::ask(client, &member.to_string(), path, &words) {
                        Ok(answer) => return Ok(answer),
                        Err(error) => failure = error,
                    }
                }
            }
        }
        if start.elapsed() > PATIENCE {
            return Err(failure.context("no member of the store answers"));
        }
        sleep(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(method: Method, path: &str, body: &'static str) -> Result<Question, Answer> {
        question(&Ask {
            method,
            path: path.into(),
            query: String::new(),
            cookies: String::new(),
            body: body.into(),
            client: [127, 0, 0, 1].into(),
        })
    }

    #[test]
    fn users_become_keys_and_come_back() {
        assert_eq!(ask(Method::GET, "/users", "").unwrap_err().0, StatusCode::NOT_FOUND);
        assert_eq!(ask(Method::POST, "/user", "walker").unwrap_err().0, StatusCode::BAD_REQUEST);
        let keep = ask(Method::POST, "/user", "{\"username\": \"walker\"}").unwrap();
        let (path, words) = keep.words();
        assert_eq!((path, words["key"].as_str()), ("kv/put", Some("dXNlci93YWxrZXI=")));
        let found = json!({"kvs": [{"value": words["value"]}]});
        assert_eq!(ask(Method::GET, "/user", "").unwrap().tell(&found), "{\"username\":\"walker\"}\n");
    }
}
