//! `stead logs --node`: the log of another machine.

use std::io;
use std::io::{ErrorKind, Write};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use stead_cli::flags::Logs;
use stead_io::channel::Frame;
use stead_maintenance::log_files::PAUSE;
use stead_maintenance::logs::{Request, Source};
use stead_maintenance::session;
use stead_maintenance::session::Order;

pub fn run(asked: &Logs) -> Result<()> {
    let node = asked.node.as_deref().unwrap_or_default();
    let channel = session::open(&asked.cluster.data_dir, node)
        .with_context(|| format!("reach {node}"))?
        .with_context(|| format!("{node} or this server runs an earlier release: run `stead logs` on {node}"))?;
    let source = if asked.ingress { Source::Ingress } else { Source::Server };
    channel.send(&Order::Read(Request { source, lines: asked.length, follows: asked.follow }))?;
    let mut out = io::stdout().lock();
    while !super::is_closed_within(Duration::ZERO)? {
        match channel.frame_within(PAUSE)? {
            Some(Frame::Data(data)) => match out.write_all(&data).and_then(|()| out.flush()) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
                written => written?,
            },
            Some(end) => {
                ensure!(end.outcome::<bool>()?, "{node} has no such log");
                break;
            }
            None => {}
        }
    }
    Ok(())
}
