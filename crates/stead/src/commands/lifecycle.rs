//! `stead up`, `down` and `delete`: start the server's process, stop it, and delete its data.

pub mod apply;
pub mod data_disk;
pub mod evidence;
pub mod foreground;
pub mod in_force;
pub mod wait;

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use stead_cli::flags::{Contents, Down, Up};
use stead_client::kubeconfig::Merged;
use stead_client::routes::down::Containers;
use stead_client::settings::{Running, Settings};
use stead_client::{Client, Error, kubeconfig, profile, rights};
use stead_io::etcd_status;

use crate::terminal::progress;
use crate::{complain, tell};

/// How long the server may take to exit after it confirmed the stop.
const STOP_SECONDS_MAX: u64 = 120;
/// The grace period for containers whose data is about to be deleted.
const DELETE_GRACE: Duration = Duration::from_secs(10);
/// Has a directory for each cluster with containers, mounts or interfaces on this machine.
const RUN_DIR: &str = "/run/stead";
/// What `stead server --stop` prints when it found nothing to stop.
pub const NOTHING_LEFT: &str = "nothing was left";
/// Exists from the moment at which a server is asked to leave etcd until it has left, or until `stead down`.
const UNFINISHED_DEPARTURE: &str = "etcd/departure.unfinished";
const NOT_SERVING: &str = "stead does not serve yet; it keeps trying in the background, and `stead status` shows that";
/// How much is read of what a failed server printed.
const LAST_WORDS_BYTES_MAX: u64 = 4096;
const EXIT_POLL_EVERY: Duration = Duration::from_millis(200);
/// This runs out only if a child of the server has kept its connection open.
const LAST_LINES_WAIT: Duration = Duration::from_secs(10);

/// Starts the server, waits until its API answers, and merges the context into kubeconfigs.
pub fn up(up: &Up) -> Result<Merged> {
    let begun = Instant::now();
    let data_dir = up.cluster.data_dir.as_path();
    let client = Client::new(data_dir);
    up.minikube.notes.iter().for_each(|note| complain!("stead: {note}"));
    require_answer(data_dir)?;
    let moves_to_etcd = up.server.wants_ha()
        && client.is_up()
        && description(data_dir)["etcd"].is_null()
        && !rights::is_foreign(data_dir)
        && !Running::of(data_dir)?.is_service;
    if moves_to_etcd {
        in_force::understood(&up.server.words())?;
        restart_around(data_dir, &up.server.words(), || Ok(()))?;
        tell!("the objects are in etcd now; no pod was stopped");
    }
    if client.is_up() {
        let waiting = why_waiting(data_dir);
        let running = match rights::is_foreign(data_dir) {
            true => kubeconfig::access::find(None, data_dir).map(|known| Merged {
                context: known.context,
                server: known.server,
                files: Vec::new(),
            })?,
            false => super::context::merge(up.kubeconfig.as_deref(), data_dir)?,
        };
        if let Some(why) = waiting {
            tell!("{why}\n{NOT_SERVING}");
            return Ok(running);
        }
        let already = if moves_to_etcd { "" } else { " already" };
        tell!(
            "stead is up{already}: {} (context {}); `stead status` tells more, `stead down` stops it",
            running.server,
            running.context
        );
        tell_files(&running);
        if let Some(differences) = in_force::look(up)? {
            differences.lines().for_each(|line| complain!("stead: {line}"));
        }
        super::doctor::paths::warn(data_dir);
        return Ok(running);
    }
    let mut up = up.clone();
    up.server.choose_port(data_dir);
    let is_new = !has_cluster(data_dir);
    start(&up)?;
    if is_new {
        warn_of_rootless_limits(data_dir);
    }
    let running = super::context::merge(up.kubeconfig.as_deref(), data_dir)?;
    if why_waiting(data_dir).is_some() {
        tell!("{NOT_SERVING}");
        return Ok(running);
    }
    tell!("stead is up: {} (context {}, {} ms)", running.server, running.context, begun.elapsed().as_millis());
    tell_files(&running);
    if let Some(line) = in_force::kept_node_name(&up) {
        complain!("stead: {line}");
    }
    super::doctor::paths::warn(data_dir);
    Ok(running)
}

/// `stead status` repeats these.
pub fn warn_of_rootless_limits(data_dir: &Path) {
    let status = Client::new(data_dir).status().unwrap_or_default();
    for (_, text) in status.notes.iter().filter(|(subject, _)| subject == "rootless") {
        complain!("stead: {text}");
    }
}

/// Why a server that has started does not serve.
pub fn why_waiting(data_dir: &Path) -> Option<String> {
    let status = Client::new(data_dir).status().ok()?;
    let has_lost_quorum = status.etcd.is_some_and(|etcd| etcd.members.is_empty());
    status.trouble.filter(|_| status.is_waiting || has_lost_quorum)
}

/// Enables the addons, applies the manifests and waits, as far as the flags ask for it.
pub fn fill(up: &Up) -> Result<()> {
    up.minikube.addons.iter().try_for_each(|name| super::addons::enable(&up.cluster.data_dir, name))?;
    let count = fill_with(&up.cluster.data_dir, &up.contents)?;
    if count > 0 {
        tell!("applied {count} objects");
    }
    Ok(())
}

/// Returns the number of applied objects.
pub fn fill_with(data_dir: &Path, contents: &Contents) -> Result<usize> {
    let count = apply::all(data_dir, &contents.apply, contents.wait.wait_timeout)?;
    wait::as_asked(data_dir, &contents.wait).map(|()| count)
}

/// Whether this is the data directory of a machine that has joined another's cluster.
pub fn has_joined(data_dir: &Path) -> bool {
    description(data_dir)["joined"].is_object()
}

/// Whether a cluster has ever started in this data directory.
pub fn has_cluster(data_dir: &Path) -> bool {
    data_dir.join("store").exists() || has_joined(data_dir) || description(data_dir)["etcd"].is_object()
}

/// A file in the data directory for as long as `stead restore` fills that.
pub const UNFINISHED_RESTORE: &str = "restore.unfinished";

/// A start would make an empty cluster where its owner expects the restored one.
pub fn refuse_unfinished_restore(data_dir: &Path) -> Result<()> {
    anyhow::ensure!(
        !data_dir.join(UNFINISHED_RESTORE).exists() || data_dir.join("cluster.json").exists(),
        "a restore into {} has not finished; wait for it, or repeat your `stead recover` or `stead restore`. \
         `stead delete{}` gives it up",
        data_dir.display(),
        stead_client::profile::place(data_dir)
    );
    Ok(())
}

fn description(data_dir: &Path) -> stead_json::Value {
    serde_json::from_slice(&fs::read(data_dir.join("cluster.json")).unwrap_or_default()).unwrap_or_default()
}

/// Starts the process of such a machine, which has no kubeconfig.
pub fn up_as_node(up: &Up) -> Result<()> {
    anyhow::ensure!(up.contents == Contents::default(), "--apply and --wait are for the server");
    let data_dir = &up.cluster.data_dir;
    let client = Client::new(data_dir);
    require_answer(data_dir)?;
    if !client.is_up() {
        start(up)?;
    } else if let Some(differences) = in_force::look(up)? {
        complain!("stead: {differences}");
    }
    let own = client.status()?;
    tell!("stead is up: node {} of {}", own.node.unwrap_or_default(), own.server);
    if let Some(trouble) = own.trouble {
        complain!("stead: {trouble}");
    }
    super::doctor::paths::warn(data_dir);
    Ok(())
}

/// Fails if the server's process takes connections and does not answer them. No server at all is no failure.
pub fn require_answer(data_dir: &Path) -> Result<()> {
    const TIMEOUT: Duration = Duration::from_secs(30);
    let answer = Client::new(data_dir).within(TIMEOUT).get("/version");
    anyhow::ensure!(
        !matches!(answer, Err(stead_client::Error::Timeout(_))),
        "the server of {} has not answered for {} s; see `ps -Lo pid,stat,wchan -C stead`: in state T it is stopped, and \
         `kill -CONT PID` lets it go on; in state D it waits for a disk that hangs, and cannot end before that responds",
        data_dir.display(),
        TIMEOUT.as_secs()
    );
    Ok(())
}

/// Starts the server and waits until its API answers.
fn start(up: &Up) -> Result<()> {
    start_with(&up.cluster.data_dir, &up.server.words())
}

/// The same with the flags as words.
pub fn start_with(data_dir: &Path, flags: &[String]) -> Result<()> {
    refuse_unfinished_restore(data_dir)?;
    data_disk::require(data_dir)?;
    let name = format!("stead-up-{:016x}", stead_io::random::number()?);
    let listener =
        UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name)?).context("listen for the server's news")?;
    let mut server = spawn(data_dir, flags, &name)?;
    wait_ready(&mut server, listener, data_dir)
}

/// Replaces the running server by one with these flags. Containers run on.
///
/// # Errors
/// When the server does not stop or start.
pub fn restart(up: &Up) -> Result<()> {
    end_server(&up.cluster.data_dir, Containers::Keep)?;
    start(up)
}

/// Does some work while the server is down and its containers run, and starts it as before, with more flags. If the
/// work or those flags fail, a server that ran is started without them.
pub fn restart_around(data_dir: &Path, more: &[String], work: impl FnOnce() -> Result<()>) -> Result<()> {
    let running = Client::new(data_dir).is_up().then(|| Running::of(data_dir)).transpose()?;
    let none = Settings::new();
    let kept: Vec<String> = running
        .iter()
        .flat_map(|running| running.passing(&none))
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let is_service = match &running {
        Some(running) => running.is_service,
        None => more.is_empty() && super::install_service::is_installed(data_dir),
    };
    let start = |flags: &[String]| match is_service {
        true => Command::new("systemctl")
            .args(["restart", &profile::unit(data_dir)])
            .status()?
            .success()
            .then_some(())
            .context("systemd has not started the server"),
        false => start_with(data_dir, flags),
    };
    running.iter().try_for_each(|_| end_server(data_dir, Containers::Keep))?;
    work().and_then(|()| start(&[&kept, more].concat())).inspect_err(|_| drop(running.as_ref().map(|_| start(&kept))))
}

/// Takes a running server with `--ha` out of a cluster that has other servers and a quorum. Returns whether it was one.
pub fn leave_servers(data_dir: &Path) -> Result<bool> {
    let client = Client::new(data_dir);
    let status = client.status()?;
    let members = status.etcd_members();
    let has_others = members.iter().any(|member| !member.is_own && member.votes())
        && status.servers.as_ref().is_some_and(|servers| servers.len() > 1)
        && status.trouble.is_none();
    let Some(node) = status.setting("--node-name").filter(|_| has_others) else {
        if members.len() != 1 {
            refuse_unfinished_departure(data_dir)?;
        }
        return Ok(false);
    };
    fs::write(data_dir.join(UNFINISHED_DEPARTURE), "")?;
    client.delete(&format!("/api/v1/nodes/{node}"))?;
    wait_gone(data_dir)?;
    refuse_unfinished_departure(data_dir)?;
    abandon_departure(data_dir);
    Ok(true)
}

/// A server sets its member's data aside once etcd has removed the member, but stops after a while in any case.
fn refuse_unfinished_departure(data_dir: &Path) -> Result<()> {
    anyhow::ensure!(
        !data_dir.join(UNFINISHED_DEPARTURE).exists() || !data_dir.join("etcd").join(etcd_status::WAL).exists(),
        "etcd may still count its vote, so nothing is deleted; repeat this command when this server is up and reaches \
         the other servers"
    );
    Ok(())
}

fn abandon_departure(data_dir: &Path) {
    // If the file stays, a deletion is refused, which loses nothing.
    let _ = fs::remove_file(data_dir.join(UNFINISHED_DEPARTURE));
}

fn tell_files(running: &Merged) {
    let files: Vec<String> = running.files.iter().map(|file| file.display().to_string()).collect();
    if !files.is_empty() {
        tell!("kubectl finds it through {}", files.join(" and "));
    }
}

/// Starts this binary as `stead server`, which leaves this session by itself.
fn spawn(data_dir: &Path, flags: &[String], notify: &str) -> Result<Child> {
    let binary = std::env::current_exe().context("find this program's own file")?;
    Command::new(binary)
        .arg("server")
        .arg("--data-dir")
        .arg(data_dir)
        .arg("--notify")
        .arg(notify)
        .args(flags)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        // Errors about flags: the server prints them before it redirects its output to the log.
        .stderr(Stdio::piped())
        .spawn()
        .context("start the server")
}

/// Waits until the server reports `ready`, or `error` and the reason.
fn wait_ready(server: &mut Child, listener: UnixListener, data_dir: &Path) -> Result<()> {
    let address = listener.local_addr()?;
    let (sender, words) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let Ok((stream, _)) = listener.accept() else { return };
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    let mut has_ended = false;
    loop {
        match words.recv_timeout(if has_ended { LAST_LINES_WAIT } else { EXIT_POLL_EVERY }) {
            Ok(line) if line == "ready" => return Ok(()),
            Ok(line) => match line.strip_prefix("error ") {
                Some(why) => bail!("{why}"),
                None => tell!("{line}"),
            },
            Err(RecvTimeoutError::Timeout) if !has_ended => {
                has_ended = server.try_wait()?.is_some();
                if has_ended {
                    // The thread may not have read the reason yet. If the server never connected, this ends the thread.
                    let _ = UnixStream::connect_addr(&address);
                }
            }
            Err(_) => break,
        }
    }
    let status = server.wait()?;
    if let Some(why) = last_words(server) {
        bail!("{why}");
    }
    bail!("the server ended ({status}) before it was ready; see {}", data_dir.join("stead.log").display());
}

/// What a server that exited early printed, on one line.
fn last_words(server: &mut Child) -> Option<String> {
    let mut said = String::new();
    server.stderr.take()?.take(LAST_WORDS_BYTES_MAX).read_to_string(&mut said).ok()?;
    let lines: Vec<&str> = said.lines().map(|line| line.trim_start_matches("stead: ")).collect();
    (!lines.is_empty()).then(|| lines.join(" "))
}

/// Stops the server, and the containers unless they are kept. If no server runs, it stops the containers that one left
/// behind.
pub fn down(down: &Down) -> Result<()> {
    let data_dir = down.cluster.data_dir.as_path();
    let containers = match down.keep_containers {
        true => Containers::Keep,
        false => Containers::Stop { within: down.grace_period.map(Duration::from_secs) },
    };
    // A cluster whose store was lost may still have containers.
    if !["cluster.json", "store"].iter().any(|part| data_dir.join(part).exists()) {
        tell!("{} has no cluster", data_dir.display());
        return Ok(());
    }
    super::sandbox::refuse_as_cluster(data_dir)?;
    if !down.keep_containers {
        super::sandbox::removal::end_those_of_people(data_dir);
    }
    abandon_departure(data_dir);
    let begun = Instant::now();
    if !Client::new(data_dir).is_up() {
        let was_running = match containers {
            Containers::Stop { .. } if has_remains(data_dir) || has_mounted_disk(data_dir) => {
                stop_remains(data_dir, down.grace_period)?
            }
            _ => false,
        };
        match was_running {
            true => tell!(
                "stead was down, but had left containers: they are stopped ({} ms); its data is kept",
                begun.elapsed().as_millis()
            ),
            false => tell!("{} is down already", data_dir.display()),
        }
        return Ok(());
    }
    let kept = match containers {
        Containers::Keep => "its containers run on",
        Containers::Stop { .. } => "its data is kept",
    };
    progress::during("stopping", |_| end_server(data_dir, containers))?;
    // The disk is free only now that the server has exited.
    if !down.keep_containers && has_mounted_disk(data_dir) {
        stop_remains(data_dir, down.grace_period)?;
    }
    tell!("stead is down ({} ms); {kept}; `stead up` brings it back", begun.elapsed().as_millis());
    Ok(())
}

/// Stops the process and its pods, and prints nothing about a later start.
pub fn stop(data_dir: &Path, within_seconds: Option<u64>) -> Result<()> {
    if Client::new(data_dir).is_up() {
        end_server(data_dir, Containers::Stop { within: within_seconds.map(Duration::from_secs) })
    } else {
        stop_remains(data_dir, within_seconds).map(drop)
    }
}

/// Asks a running server to stop, and waits until its process has exited.
fn end_server(data_dir: &Path, containers: Containers) -> Result<()> {
    match Client::new(data_dir).down(containers) {
        Err(Error::Refused(why)) => bail!("the server did not stop cleanly: {why}"),
        stopped => stopped?,
    }
    wait_gone(data_dir)
}

/// Whether containers or mounts of a stopped cluster may be left since the last boot. For a copy of a data directory
/// that never started they are the original's; `stead server --stop` tells the two apart.
fn has_remains(data_dir: &Path) -> bool {
    description(data_dir)["id"].as_str().is_some_and(|id| Path::new(RUN_DIR).join(id).exists())
        || data_dir.join(stead_io::user::KEEPER_SOCKET).exists()
}

/// Whether the file system of `--volume-disk` is mounted.
fn has_mounted_disk(data_dir: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|meta| std::os::unix::fs::MetadataExt::dev(&meta));
    device(&data_dir.join("volume-disk")).is_some_and(|own| Some(own) != device(data_dir))
}

/// Runs `stead server --stop` and returns whether it found anything to stop.
fn stop_remains(data_dir: &Path, within_seconds: Option<u64>) -> Result<bool> {
    let task = match within_seconds {
        Some(seconds) => format!("--stop-within={seconds}"),
        None => "--stop".to_owned(),
    };
    // That of a drill ends with the server, but may still keep the disk busy.
    super::sandbox::removal::end_all(data_dir);
    let done = server_task(data_dir, &task)?.stderr(Stdio::inherit()).output()?;
    if !done.status.success() {
        bail!("something of {} is still on the machine; run `stead down` again", data_dir.display());
    }
    Ok(done.stdout.trim_ascii() != NOTHING_LEFT.as_bytes())
}

fn server_task(data_dir: &Path, task: &str) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("find this program's own file")?);
    command.args(["server", task, "--data-dir"]).arg(data_dir);
    Ok(command)
}

/// Waits until the server's lock is free: the kernel releases it when the process exits.
fn wait_gone(data_dir: &Path) -> Result<()> {
    let lock = fs::OpenOptions::new().read(true).open(data_dir.join("lock")).context("open the cluster's lock")?;
    let (sender, done) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let _ = sender.send(lock.lock().and_then(|()| lock.unlock()));
    });
    match done.recv_timeout(Duration::from_secs(STOP_SECONDS_MAX)) {
        Ok(outcome) => outcome.context("wait for the server to end"),
        Err(_) => {
            bail!("the server did not end within {STOP_SECONDS_MAX} s; see {}", data_dir.join("stead.log").display())
        }
    }
}

/// Removes all of a cluster that is down.
pub fn forget(data_dir: &Path) -> Result<()> {
    super::sandbox::removal::end_all(data_dir);
    if !server_task(data_dir, "--forget")?.status()?.success() {
        bail!("{} could not be removed as a whole; run `stead delete` again", data_dir.display());
    }
    data_disk::forget(data_dir);
    Ok(())
}

/// Stops the cluster and deletes its data directory and its contexts in kubeconfigs.
pub fn delete(data_dir: &Path, config: Option<&Path>) -> Result<()> {
    if !data_dir.join("cluster.json").exists() {
        tell!("{} holds no cluster, so nothing is deleted", data_dir.display());
        return Ok(());
    }
    let cannot_leave = |why: anyhow::Error| {
        anyhow::anyhow!(
            "this server cannot leave: {why:#}. If you run `stead down` first, it is deleted all the same, but the other \
             servers may then take no writes until you run `stead recover` there"
        )
    };
    if !Client::new(data_dir).is_up() {
        refuse_unfinished_departure(data_dir).map_err(cannot_leave)?;
    } else if !leave_servers(data_dir).map_err(cannot_leave)? {
        let begun = Instant::now();
        end_server(data_dir, Containers::Stop { within: Some(DELETE_GRACE) })?;
        tell!("stead is down ({} ms)", begun.elapsed().as_millis());
    }
    let etcd = &description(data_dir)["etcd"];
    // An earlier deletion may have removed the record of the own member.
    let has_own_etcd = data_dir.join("etcd/member.json").exists()
        || etcd.to_string().contains(&format!("127.0.0.1:{}", etcd_status::CLIENT_PORT));
    let is_on_etcd = etcd.is_object() && !has_own_etcd;
    if !has_joined(data_dir) {
        kubeconfig::remove(config, data_dir, |warning| complain!("stead: {warning}"))?;
    }
    forget(data_dir)?;
    tell!("everything below {} is forgotten", data_dir.display());
    if is_on_etcd {
        tell!("etcd still has the cluster; once all servers are deleted, `etcdctl del --prefix /stead/` removes it");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn failure_of_ended_server(connect: impl FnOnce(&SocketAddr)) -> String {
        let name = format!("stead-test-{}", stead_io::random::number().unwrap());
        let address = SocketAddr::from_abstract_name(name).unwrap();
        let listener = UnixListener::bind_addr(&address).unwrap();
        let mut server = Command::new("false").spawn().unwrap();
        server.wait().unwrap();
        connect(&address);
        wait_ready(&mut server, listener, Path::new("data")).unwrap_err().to_string()
    }

    #[test]
    fn a_reason_that_is_read_after_the_exit_is_reported() {
        let report_late = |address: &SocketAddr| {
            let mut stream = UnixStream::connect_addr(address).unwrap();
            std::thread::spawn(move || {
                std::thread::sleep(3 * EXIT_POLL_EVERY);
                writeln!(stream, "error the port is in use")
            });
        };
        assert_eq!(failure_of_ended_server(report_late), "the port is in use");
        assert!(failure_of_ended_server(|_| ()).contains("before it was ready"));
    }
}
