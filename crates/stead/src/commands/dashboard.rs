//! `stead dashboard`: hands the link that signs in to a browser, or prints it.

use std::io::IsTerminal;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context, Result};
use stead_cli::flags;
use stead_client::kubeconfig::access;
use stead_io::client::Peer;
use stead_serve::dashboard::{Dashboard, Upstream};

use crate::terminal::out;
use crate::{complain, tell};

pub fn run(asked: &flags::Dashboard) -> Result<()> {
    let access = access::find(asked.kubeconfig.as_deref(), &asked.cluster.data_dir)?;
    let (trust, identity) = (access.trust(), access.identity().map(Arc::new));
    let peer = Peer { identity, server_name: access.server_name, ..Peer::of_url(trust) };
    let url = access.server.trim_end_matches('/').to_owned();
    let dashboard = Arc::new(Dashboard::new(Upstream { url, peer, token: access.token, namespace: access.namespace })?);

    let port = asked.port.unwrap_or(0);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).with_context(|| format!("listen on port {port}"))?;
    let (address, inviting) = (listener.local_addr()?, Arc::clone(&dashboard));
    let new_link = move || inviting.invite().map(|code| format!("http://{address}/#code={code}"));
    dashboard.serve(listener, || {
        if !asked.url && open_browser(&new_link()?).is_some() {
            complain!("* Opening http://{address}/ in your default browser...");
        }
        tell!("{}", new_link()?);
        if std::io::stderr().is_terminal() {
            complain!("* The link works once, within five minutes. Enter prints another; Ctrl-C ends the dashboard.");
        }
        if !out::is_in_background() {
            std::thread::spawn(move || {
                for link in std::io::stdin().lines().map_while(|line| line.ok().and(new_link().ok())) {
                    tell!("{link}");
                }
            });
        }
        Ok(())
    })
}

/// Every user can read command lines, so the browser gets the link in a private file. No browser is started as root.
fn open_browser(link: &str) -> Option<()> {
    ["DISPLAY", "WAYLAND_DISPLAY"].into_iter().find_map(std::env::var_os)?;
    std::fs::metadata("/proc/self").ok().filter(|process| process.uid() != 0)?;
    let file = PathBuf::from(std::env::var_os("XDG_RUNTIME_DIR")?).join("stead-dashboard.html");
    stead_io::files::write_private(&file, format!("<meta http-equiv=refresh content='0;url={link}'>").as_bytes())
        .ok()?;
    let mut browser = Command::new("xdg-open").arg(file).stdin(Stdio::null()).stdout(Stdio::null()).spawn().ok()?;
    std::thread::spawn(move || browser.wait());
    Some(())
}
