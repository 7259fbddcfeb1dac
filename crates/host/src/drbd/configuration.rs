//! A replica's resource in `drbd.conf(5)`. The kernel calls `drbdadm` before each sync, so that has to find it through
//! `/etc/drbd.d`. The file itself is in `/run`: after a boot its loop devices would be those of other files.
//! It names no host, because `drbdadm` would refuse the resource after a change of the host name.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::Replica;
use crate::mount::loop_device;
use crate::{program, record};

const DIRECTORY: &str = "/run/stead-drbd";
const INCLUDE: &str = "/etc/drbd.d/stead.res";
const FIRST_PORT: u16 = 7800;
/// The exit code with which the handler `fence-peer` says that the peer is outdated. With 1 the device stays frozen.
const PEER_OUTDATED: u8 = 4;

pub struct Connection {
    pub own: Ipv4Addr,
    pub peer: Ipv4Addr,
    /// Letters and digits.
    pub secret: String,
}

impl Replica<'_> {
    pub(super) fn resource(&self) -> String {
        format!("stead-{}-{}", self.host.config.cluster_id, self.id())
    }

    /// Named by the device, which only one resource can have.
    fn file(&self) -> PathBuf {
        Path::new(DIRECTORY).join(format!("{}.res", self.minor()))
    }

    pub(super) fn is_configured(&self) -> bool {
        fs::read_to_string(self.file()).is_ok_and(|text| text.starts_with(&format!("resource {} ", self.resource())))
    }

    pub(super) fn forget_configuration(&self) -> io::Result<()> {
        record::remove_file(&self.file())
    }

    /// Has the handler agree meanwhile. If a crash leaves the permission, `configure` removes it before the next
    /// connection.
    pub(super) fn with_peer_outdated(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let permission = self.file().with_extension("outdated");
        fs::write(&permission, "")?;
        work().and(fs::remove_file(permission))
    }

    pub(super) fn configure(&self, connection: Option<&Connection>) -> io::Result<()> {
        let file = self.file();
        let minor = self.minor();
        let resource = self.resource();
        if file.exists() && !self.is_configured() {
            return Err(io::Error::other(format!(
                "{} belongs to another volume; see {}",
                self.device(),
                file.display()
            )));
        }
        for (module, _) in [("drbd", super::status::FILE), ("loop", "/dev/loop-control")]
            .iter()
            .filter(|(_, sign)| !Path::new(sign).exists())
        {
            program::run("modprobe", module)?;
        }
        fs::DirBuilder::new().recursive(true).mode(0o700).create(DIRECTORY)?;
        let include = format!("include \"{DIRECTORY}/*.res\";\n");
        if fs::read_to_string(INCLUDE).ok().as_ref() != Some(&include) {
            fs::write(INCLUDE, include)?;
        }
        // `drbdadm` wants two hosts even for a device that it does not connect.
        let unconnected =
            Connection { own: Ipv4Addr::LOCALHOST, peer: Ipv4Addr::new(127, 0, 0, 2), secret: "unused".into() };
        let Connection { own, peer, secret } = connection.unwrap_or(&unconnected);
        let port = FIRST_PORT + self.notes.number;
        let data = loop_device::attach_direct(&self.path("data"))?.display().to_string();
        let meta = loop_device::attach_direct(&self.path("meta"))?.display().to_string();
        let permission = file.with_extension("outdated").display().to_string();
        record::remove_file(&file.with_extension("outdated"))?;
        let text = format!(
            r#"resource {resource} {{
    device minor {minor};
    disk {data};
    meta-disk {meta};
    disk {{ fencing resource-and-stonith; on-io-error detach; c-fill-target 2M; c-min-rate 20M; c-max-rate 400M; }}
    net {{
        protocol C; cram-hmac-alg sha256; shared-secret "{secret}"; connect-int 7; ping-int 7; ping-timeout 20;
        after-sb-0pri disconnect; after-sb-1pri disconnect; after-sb-2pri disconnect; on-congestion block;
    }}
    handlers {{ fence-peer "test -e {permission} && exit {PEER_OUTDATED}"; }}
    _this_host {{ address {own}:{port}; }}
    _remote_host {{ address {peer}:{port}; }}
}}
"#
        );
        self.write_configuration(&text)
    }

    /// An earlier release may have written the file of a device that is still up.
    pub(super) fn remove_host_names(&self) -> io::Result<()> {
        match fs::read_to_string(self.file()).ok().and_then(|text| without_host_names(&text)) {
            Some(text) if self.is_configured() => self.write_configuration(&text),
            _ => Ok(()),
        }
    }

    /// Replaces the file at once, because the `drbdadm` of another volume may be reading it.
    fn write_configuration(&self, text: &str) -> io::Result<()> {
        let new = self.file().with_extension("new");
        fs::write(&new, text)?;
        fs::rename(new, self.file())
    }
}

fn without_host_names(text: &str) -> Option<String> {
    let (host, _) = text.split_once(" on \"")?.1.split_once('"')?;
    Some(
        text.replace(&format!("on \"{host}\""), "_this_host")
            .replace(&format!("on \"peer-of-{host}\""), "_remote_host"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_an_earlier_release_loses_its_host_names() {
        let text = without_host_names(r#"disk { on-io-error detach; } on "m1" { a; } on "peer-of-m1" { b; }"#).unwrap();
        assert_eq!(text, "disk { on-io-error detach; } _this_host { a; } _remote_host { b; }");
        assert_eq!(without_host_names(&text), None);
    }
}
