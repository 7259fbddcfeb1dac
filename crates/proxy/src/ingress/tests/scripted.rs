//! A pod whose responses a test writes, and real clients.

use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

use super::*;

/// The lines of a head, and the body without its framing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Message {
    pub head: Vec<String>,
    pub body: String,
}

impl Message {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head
            .iter()
            .filter_map(|line| line.split_once(':'))
            .find(|(known, _)| known.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim())
    }

    pub fn of_response(text: &str) -> Message {
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((text, ""));
        let mut head: Vec<String> = head.lines().map(str::to_owned).collect();
        head.iter_mut().take(1).for_each(|first| *first = first.split(' ').nth(1).unwrap_or_default().into());
        if head == ["100"] { Message::of_response(body) } else { Message { head, body: body.into() } }
    }

    fn read(reader: &mut BufReader<&TcpStream>) -> Option<Message> {
        let line = |reader: &mut BufReader<&TcpStream>| {
            Some(
                reader
                    .split(b'\n')
                    .next()?
                    .ok()?
                    .trim_ascii_end()
                    .iter()
                    .map(|byte| char::from(*byte))
                    .collect::<String>(),
            )
        };
        let mut message = Message {
            head: std::iter::from_fn(|| line(reader).filter(|line| !line.is_empty())).collect(),
            body: String::new(),
        };
        message.head.first()?;
        reader
            .take(message.header("content-length").map_or(0, |length| length.parse().unwrap()))
            .read_to_string(&mut message.body)
            .ok()?;
        while message.header("transfer-encoding").is_some() {
            let size = u64::from_str_radix(&line(reader)?, 16).unwrap();
            reader.take(size).read_to_string(&mut message.body).ok()?;
            while !line(reader)?.is_empty() {}
            if size == 0 {
                break;
            }
        }
        Some(message)
    }
}

#[derive(Default)]
pub struct Scripted {
    pub response: Mutex<String>,
    seen: Mutex<Vec<Message>>,
}

impl Scripted {
    /// It replaces the stage's two pods.
    pub fn start(stage: &mut Stage) -> Arc<Scripted> {
        let pod = Arc::new(Scripted::default());
        pod.answers("200 OK", "fine");
        for address in ["127.0.0.8", "127.0.0.9"] {
            let (listener, pod) = (TcpListener::bind((address, stage.port)).unwrap(), Arc::clone(&pod));
            std::thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let pod = Arc::clone(&pod);
                    std::thread::spawn(move || pod.serve(&stream));
                }
            });
        }
        stage.pods(&[("web-8", "127.0.0.8"), ("web-9", "127.0.0.9")]);
        pod
    }

    fn serve(&self, mut stream: &TcpStream) {
        let mut reader = BufReader::new(stream);
        while let Some(request) = Message::read(&mut reader) {
            let mut response = self.response.lock().unwrap().clone();
            if request.head[0].starts_with("HEAD") {
                response.truncate(response.find("\r\n\r\n").unwrap() + 4);
            }
            self.seen.lock().unwrap().push(request);
            if stream.write_all(response.as_bytes()).is_err() || response.contains("Connection: close") {
                return;
            }
        }
    }

    pub fn answers(&self, head: &str, body: &str) {
        *self.response.lock().unwrap() = format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    }

    /// The requests since the last call.
    pub fn seen(&self) -> Vec<Message> {
        std::mem::take(&mut self.seen.lock().unwrap())
    }
}

pub fn curl(server: SocketAddr, words: &[impl AsRef<std::ffi::OsStr>]) -> Message {
    let common = ["-qgiks", "-m20", "--noproxy", "*", "--connect-to", &format!("::{server}")];
    Message::of_response(&String::from_utf8_lossy(
        &Command::new("curl").args(common).args(words).output().unwrap().stdout,
    ))
}

/// All that comes back until the server closes the connection.
pub fn exchange(server: SocketAddr, bytes: impl AsRef<[u8]>) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(server).unwrap(), Vec::new());
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let _ = stream.write_all(bytes.as_ref()).and_then(|()| stream.read_to_end(&mut answer));
    String::from_utf8_lossy(&answer).into()
}

#[track_caller]
pub fn until(mut is_done: impl FnMut() -> bool) {
    assert!((0..2000).any(|_| is_done() || {
        std::thread::sleep(Duration::from_millis(10));
        false
    }));
}

pub struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

impl Stage {
    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command
            .args(["-ec", &format!("PATH=$PATH:/usr/sbin; {script}")])
            .current_dir(&self.state.shared.directory)
            .stdin(Stdio::null());
        command
    }

    pub fn sh(&self, script: &str) -> String {
        let output = self.shell(script).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into()
    }

    /// Returns when the server listens.
    pub fn spawn(&self, command: &str, address: SocketAddr) -> Process {
        let process = Process(self.shell(&format!("exec {command}")).stdout(Stdio::null()).spawn().unwrap());
        until(|| TcpStream::connect(address).is_ok());
        process
    }

    pub fn file(&self, name: &str) -> String {
        self.state.shared.directory.join(name).display().to_string()
    }

    /// Another address of loopback at the stage's own port, which no other test has.
    pub fn address(&self, last: u8) -> SocketAddr {
        ([127, 0, 0, last], self.port).into()
    }

    pub fn config_map(&mut self, name: &str, data: &[(&str, &str)]) {
        let data: stead_json::Map = data.iter().map(|(key, value)| (key.to_string(), json!(value))).collect();
        self.cluster.put("configmaps", "ingress-nginx", name, json!({"data": data}));
        self.show();
    }

    pub fn settings(&mut self, data: &[(&str, &str)]) {
        self.config_map("ingress-nginx-controller", data);
    }
}
