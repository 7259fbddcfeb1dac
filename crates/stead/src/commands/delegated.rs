//! Commands that need the files of root's cluster, for the user who holds its administrator's kubeconfig.
//!
//! The user asks through the API, and the server starts a process that runs the command. That process connects to the
//! user's socket for the output, the errors and the exit code, so the command may stop or replace the server.

use std::io;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::net::sockopt;
use rustix::net::sockopt::Timeout;
use stead_cli::Command;
use stead_cli::flags::{Nodes, Volumes};
use stead_client::routes::delegated::Order;
use stead_client::{Client, Error, rights};

const START_WAIT: Duration = Duration::from_secs(30);

/// The cluster of a command that may be delegated. None of them takes the path of a file.
pub fn cluster_of(command: &Command) -> Option<&Path> {
    let cluster = match command {
        Command::Down(asked) => &asked.cluster,
        Command::Logs(asked) => &asked.cluster,
        Command::Checkpoint(asked) => &asked.cluster,
        Command::Reset(asked) => &asked.cluster,
        Command::Backup(asked) if asked.file.as_deref() == Some("-".as_ref()) && asked.credentials.is_none() => {
            &asked.cluster
        }
        Command::Node(Nodes::Add { cluster } | Nodes::Delete { cluster, .. })
        | Command::Volume(Volumes::List { cluster, .. }) => cluster,
        _ => return None,
    };
    Some(&cluster.data_dir)
}

pub fn is_possible(data_dir: &Path) -> bool {
    rights::is_foreign(data_dir) && !stead_io::user::is_rootless_cluster(data_dir) && Client::new(data_dir).is_up()
}

/// Returns the command's exit code. Its errors are printed.
pub fn run(data_dir: &Path, words: &[String], out: &mut dyn Write) -> Result<i32> {
    let socket = format!("stead-command-{:016x}", stead_io::random::number()?);
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&socket)?)?;
    sockopt::set_socket_timeout(&listener, Timeout::Recv, Some(START_WAIT))?;
    let order = Order { socket, uid: rustix::process::geteuid().as_raw(), words: words.to_vec() };
    // The command may end the server before its answer has left.
    if let Err(Error::Refused(_)) = Client::new(data_dir).delegate(&order) {
        rights::check(data_dir)?;
    }
    let owner = std::fs::metadata(data_dir.join(stead_client::RUN))?.uid();
    let accept = || loop {
        let (stream, _) = listener.accept().context("the server has not started the command; run it with sudo")?;
        if sockopt::socket_peercred(&stream)?.uid.as_raw() == owner {
            return anyhow::Ok(stream);
        }
    };
    let [mut output, mut errors, mut outcome] = [accept()?, accept()?, accept()?];
    let printer = std::thread::spawn(move || io::copy(&mut errors, &mut io::stderr()));
    match io::copy(&mut output, out) {
        // The command notices that, too, and decides whether it is a failure.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => drop(output),
        copied => drop(copied?),
    }
    let _ = printer.join();
    let mut code = [0];
    outcome.read_exact(&mut code).context("the command was killed")?;
    Ok(code[0].into())
}

/// The process that the server starts.
pub fn main(arguments: &[String]) -> Result<()> {
    let [data_dir, order] = arguments else { bail!("this is an internal command of the server") };
    let Order { socket, uid, mut words } = serde_json::from_str(order)?;
    rustix::process::setsid()?;
    words.push(format!("--data-dir={data_dir}"));
    ensure!(cluster_of(&stead_cli::args::parse(&words)?) == Some(data_dir.as_ref()), "{words:?} cannot be delegated");
    let connect = || {
        let stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(&socket)?)?;
        ensure!(
            sockopt::socket_peercred(&stream)?.uid.as_raw() == uid,
            "another user listens for the command's output"
        );
        Ok(stream)
    };
    let [output, errors, mut outcome] = [connect()?, connect()?, connect()?];
    let status = std::process::Command::new("/proc/self/exe")
        .args(words)
        .stdout(OwnedFd::from(output))
        .stderr(OwnedFd::from(errors))
        .status()?;
    // The user may have left.
    let _ = outcome.write_all(&[status.code().map_or(1, |code| code as u8)]);
    Ok(())
}
