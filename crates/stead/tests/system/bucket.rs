//! MinIO as the S3 server of a [`Site`], on its router, behind a proxy that can misbehave. `bucket.env` has the
//! credentials. It does not name the bucket's region, so each client has to find that out.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::site::Site;

const SETTINGS: &str = "RESTIC_PASSWORD=open sesame\nAWS_ENDPOINT_URL=http://192.168.9.1:9000\nAWS_ACCESS_KEY_ID=tester\nAWS_SECRET_ACCESS_KEY=secret-key\n";
const FULL: &str = "<Error><Code>QuotaExceeded</Code><Message>The bucket is full</Message></Error>";
/// The real restic, on the repository `s3://backups/site`.
pub const RESTIC: &str = "RESTIC_PASSWORD='open sesame' AWS_ACCESS_KEY_ID=tester AWS_SECRET_ACCESS_KEY=secret-key \
    on router restic --no-cache -r s3:http://127.0.0.1:8333/backups/site";
/// The files of that repository, for `on router curl`.
pub const FILES: &str = "http://127.0.0.1:8333/backups/site";

#[derive(Clone, Copy, Default, PartialEq)]
pub enum Mood {
    #[default]
    Good,
    /// Delays, refuses and cuts some requests and responses.
    Flaky,
    Full,
    /// Refuses only the machine `far`.
    FullForFar,
}

#[derive(Default)]
pub struct Proxy {
    pub mood: Mood,
    pub faults: usize,
    /// Bytes by the address of their sender.
    pub received: BTreeMap<String, usize>,
    requests: usize,
}

pub struct Bucket {
    server: Child,
    listener: TcpListener,
    pub proxy: Arc<Mutex<Proxy>>,
}

impl Bucket {
    pub fn start(site: &Site) -> Bucket {
        Bucket::made_by(site, "$mc mb --region far-away-1 own/backups")
    }

    /// The server refuses uploads without a checksum.
    pub fn start_with_object_lock(site: &Site) -> Bucket {
        Bucket::made_by(
            site,
            "$mc mb --region far-away-1 --with-lock own/backups; $mc retention set --default compliance 1d own/backups",
        )
    }

    fn made_by(site: &Site, commands: &str) -> Bucket {
        let cluster = &site.cluster;
        let minio = crate::conda::program("minio-server", "minio");
        let client = crate::conda::program("minio-client", "mc");
        // A bucket in the network of the machines would not count against the loss of the site.
        cluster.sh("on router ip address replace 192.168.9.1/32 dev lo").ok();
        fs::write(cluster.dir.join("bucket.env"), SETTINGS).unwrap();
        let serve = format!(
            "mkdir objects; export HOME=$PWD MINIO_ROOT_USER=tester MINIO_ROOT_PASSWORD=secret-key MINIO_SITE_REGION=far-away-1 \
             MINIO_UPDATE=off MINIO_BROWSER=off; exec nsenter --net=net-router unshare --mount sh -c \
             'mount -t tmpfs none objects; exec {minio} server --address 127.0.0.1:8333 objects' > minio.log 2>&1"
        );
        let server = Command::new("bash").args(["-c", &serve]).current_dir(&cluster.dir).spawn().unwrap();
        let (proxy, network) = (Arc::<Mutex<Proxy>>::default(), File::open(cluster.dir.join("net-router")).unwrap());
        let (shared, (sender, listening)) = (Arc::clone(&proxy), std::sync::mpsc::channel());
        std::thread::spawn(move || {
            rustix::thread::move_into_link_name_space(network.as_fd(), None).unwrap();
            let listener = TcpListener::bind("192.168.9.1:9000").unwrap();
            sender.send(listener.try_clone().unwrap()).unwrap();
            for client in listener.incoming().map_while(Result::ok) {
                let proxy = Arc::clone(&shared);
                std::thread::spawn(move || relay(&client, &proxy));
            }
        });
        let bucket = Bucket { server, listener: listening.recv().unwrap(), proxy };
        cluster.eventually("on router curl -sf http://127.0.0.1:8333/minio/health/cluster");
        let mc =
            format!("on router env MC_REGION=far-away-1 MC_HOST_own=http://tester:secret-key@127.0.0.1:8333 {client}");
        cluster.sh(&format!("set -e; mc='{mc}'; {commands}; $mc anonymous set public own/backups")).ok();
        bucket
    }

    pub fn set(&self, mood: Mood) {
        self.proxy.lock().unwrap().mood = mood;
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        let _ = self.server.kill().and_then(|()| self.server.wait());
        let _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
    }
}

fn relay(client: &TcpStream, proxy: &Mutex<Proxy>) -> io::Result<()> {
    let (server, address) = (&TcpStream::connect("127.0.0.1:8333")?, client.peer_addr()?.ip().to_string());
    let refuse = |status: &str, body: &str| {
        write!(&mut &*client, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    };
    let pump = |mut from: &TcpStream, mut to: &TcpStream, is_request: bool| -> io::Result<()> {
        let mut buffer = vec![0; 1 << 16];
        to.set_nodelay(true)?;
        while let piece @ [_, ..] = from.read(&mut buffer).map(|length| &buffer[..length])? {
            let is_head = ["GET /", "PUT /", "HTTP/1.1 2"].iter().any(|start| piece.starts_with(start.as_bytes()));
            let mut state = proxy.lock().unwrap();
            *state.received.entry(address.clone()).or_default() += if is_request { piece.len() } else { 0 };
            state.requests += usize::from(is_head);
            let (mood, fault) = (state.mood, (is_head && state.mood == Mood::Flaky).then_some(state.requests % 19));
            state.faults += usize::from(matches!(fault, Some(0 | 8)));
            drop(state);
            let is_full = mood == Mood::Full || mood == Mood::FullForFar && address.contains("192.168.2.2");
            match fault {
                _ if is_full && piece.starts_with(b"PUT /") => return refuse("403 Forbidden", FULL),
                Some(0) => return refuse("503 Slow Down", ""),
                Some(8) => return to.write_all(&piece[..piece.len() - 1]),
                Some(4 | 13) => std::thread::sleep(Duration::from_millis(100)),
                _ => {}
            }
            to.write_all(piece)?;
        }
        Ok(())
    };
    let hang_up = |_: io::Result<()>| client.shutdown(Shutdown::Both).and(server.shutdown(Shutdown::Both));
    std::thread::scope(|scope| {
        scope.spawn(|| hang_up(pump(server, client, false)));
        hang_up(pump(client, server, true))
    })
}
