//! A service that knows who is logged in: `GET /login?username=NAME`, `GET /logout`, `GET /post` for one's posts and
//! `POST /post` for a new one.
//!
//! A session is known to the pod where its user logged in, and to no other: it is a file there, named by the cookie's
//! secret.

use std::fs;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

use http::{Method, StatusCode};

use crate::lesson::{Lesson, own_name};
use crate::serve::{Ask, Reply};
use crate::{files, random, serve};

const COOKIE: &str = "session";
const NAME_LENGTH_MAX: usize = 64;
/// The secret is so many random bytes, in hexadecimal.
const SECRET_BYTES: usize = 16;

pub fn run(lesson: &Lesson) -> anyhow::Result<()> {
    let dir = lesson.dir.clone();
    fs::create_dir_all(&dir)?;
    serve::serve(lesson.port, move |ask| {
        answer(&dir, &ask).unwrap_or_else(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into())
    })
}

fn answer(dir: &Path, ask: &Ask) -> Result<Reply> {
    let session = session_of(dir, &ask.cookies);
    Ok(match (ask.path.as_str(), session) {
        ("/login", _) => return log_in(dir, &ask.query),
        (_, None) => (StatusCode::FORBIDDEN, format!("{} does not know you: log in first\n", own_name())).into(),
        ("/logout", Some(session)) => {
            files::remove(&session.file)?;
            let answer = (StatusCode::OK, format!("{} says goodbye to {}\n", own_name(), session.user));
            Reply { answer, cookie: Some(format!("{COOKIE}=; Path=/; Max-Age=0")) }
        }
        ("/post", Some(session)) => {
            let posts = dir.join(format!("{}.posts", session.user));
            if ask.method == Method::POST {
                // One line each.
                files::append(&posts, &String::from_utf8_lossy(&ask.body).replace(['\r', '\n'], " "))?;
            }
            let text = read(&posts)?.unwrap_or_default();
            let count = text.lines().count();
            (StatusCode::OK, format!("{} keeps {count} posts of {}\n{text}", own_name(), session.user)).into()
        }
        (path, Some(_)) => (StatusCode::NOT_FOUND, format!("there is no {path}\n")).into(),
    })
}

fn log_in(dir: &Path, query: &str) -> Result<Reply> {
    let user = query.split('&').find_map(|pair| pair.strip_prefix("username=")).unwrap_or_default();
    let is_legal = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if user.is_empty() || user.len() > NAME_LENGTH_MAX || !user.chars().all(is_legal) {
        let why = "say who you are: /login?username=NAME, with letters, digits, - and _\n";
        return Ok((StatusCode::BAD_REQUEST, why.to_owned()).into());
    }
    let secret = draw()?;
    files::replace(&file_of(dir, &secret), user.as_bytes())?;
    let answer = (StatusCode::OK, format!("{} welcomes {user}\n", own_name()));
    Ok(Reply { answer, cookie: Some(format!("{COOKIE}={secret}; Path=/; HttpOnly")) })
}

struct Session {
    user: String,
    file: PathBuf,
}

/// The session that a client's cookies name, if this pod has it.
fn session_of(dir: &Path, cookies: &str) -> Option<Session> {
    let mut cookies = cookies.split(';').filter_map(|cookie| cookie.trim().split_once('='));
    let (_, secret) = cookies.find(|(name, _)| *name == COOKIE)?;
    // Only what `draw` makes names a file.
    if secret.len() != 2 * SECRET_BYTES || !secret.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let file = file_of(dir, secret);
    Some(Session { user: read(&file).ok()??, file })
}

fn file_of(dir: &Path, secret: &str) -> PathBuf {
    dir.join(format!("{secret}.session"))
}

fn read(file: &Path) -> Result<Option<String>> {
    match fs::read_to_string(file) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn draw() -> Result<String> {
    Ok(random::bytes::<SECRET_BYTES>()?.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(dir: &Path, method: Method, path: &str, cookies: &str) -> Reply {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let body = "hello\nworld".into();
        let ask = Ask {
            method,
            path: path.into(),
            query: query.into(),
            cookies: cookies.into(),
            body,
            client: [127, 0, 0, 1].into(),
        };
        answer(dir, &ask).unwrap()
    }

    #[test]
    fn posts_are_for_who_is_logged_in() {
        let dir = std::env::temp_dir().join(format!("stead-session-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        assert_eq!(ask(&dir, Method::GET, "/post", "").answer.0, StatusCode::FORBIDDEN);
        assert_eq!(ask(&dir, Method::GET, "/login?username=../x", "").answer.0, StatusCode::BAD_REQUEST);
        let cookie = ask(&dir, Method::GET, "/login?username=walker", "").cookie.unwrap();
        let cookies = format!("other=1; {}", cookie.split(';').next().unwrap());
        let posted = ask(&dir, Method::POST, "/post", &cookies).answer;
        assert!(posted.1.ends_with("keeps 1 posts of walker\nhello world\n"), "{posted:?}");
        assert_eq!(ask(&dir, Method::GET, "/post", "session=../../etc/passwd").answer.0, StatusCode::FORBIDDEN);
        assert_eq!(ask(&dir, Method::GET, "/logout", &cookies).answer.0, StatusCode::OK);
        assert_eq!(ask(&dir, Method::GET, "/post", &cookies).answer.0, StatusCode::FORBIDDEN);
        fs::remove_dir_all(&dir).unwrap();
    }
}
