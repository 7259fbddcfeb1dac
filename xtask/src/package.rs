//! `cargo xtask package`: what a machine installs that has neither the repository nor a toolchain.
//!
//! An archive with the static binary, manual pages, completions, the systemd unit and all licences; the same as a
//! Debian package and as a container image; and their checksums. The binary prints its own pages, completions and unit,
//! so they fit it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::notices;
use crate::{build, run};

pub const USAGE: &str = "\
usage: cargo xtask package [--binary FILE] [--output DIR]
  --binary FILE  package this static binary instead of building one
  --output DIR   where to put the packages (default: target/package)
";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const UNIT: &str = "usr/lib/systemd/system/stead.service";

/// Makes the packages and prints where they are.
pub fn package(words: &[&str]) -> Result<()> {
    let (mut binary, mut output) = (None, None);
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let place = match *word {
            "--binary" => &mut binary,
            "--output" => &mut output,
            _ => bail!("there is no flag {word}\n{USAGE}"),
        };
        let value = words.next().with_context(|| format!("{word} needs a value"))?;
        *place = Some(std::path::absolute(value)?);
    }
    let binary = binary.map_or_else(build::release, Ok)?;
    let output = output.map_or_else(|| Ok::<_, anyhow::Error>(build::target_dir()?.join("package")), Ok)?;
    let tree = output.join("tree");
    let _ = fs::remove_dir_all(&tree);
    fill(&tree, &binary)?;
    let packages = [archive(&tree, &output)?, debian(&tree, &output)?, image(&tree, &output)?];
    fs::remove_dir_all(&tree)?;
    let sums = Command::new("sha256sum").args(&packages).current_dir(&output).output().context("start sha256sum")?;
    fs::write(output.join("SHA256SUMS"), sums.stdout)?;
    packages.iter().for_each(|package| println!("{}", output.join(package).display()));
    Ok(())
}

/// The files as they lie on a machine.
fn fill(root: &Path, binary: &Path) -> Result<()> {
    let stead = root.join("usr/bin/stead");
    write(&stead, &fs::read(binary).with_context(|| binary.display().to_string())?)?;
    run(Command::new("chmod").arg("755").arg(&stead))?;
    let says = |words: &[&str]| -> Result<Vec<u8>> {
        let told = Command::new(&stead).args(words).output().with_context(|| format!("start {}", stead.display()))?;
        if !told.status.success() {
            bail!("stead {}: {}", words.join(" "), String::from_utf8_lossy(&told.stderr).trim());
        }
        Ok(told.stdout)
    };
    let manual = root.join("usr/share/man/man1");
    says(&["man", &manual.to_string_lossy()])?;
    for page in fs::read_dir(&manual)? {
        run(Command::new("gzip").arg("-9n").arg(page?.path()))?;
    }
    write(&root.join("usr/share/bash-completion/completions/stead"), &says(&["completion", "bash"])?)?;
    write(&root.join("usr/share/zsh/vendor-completions/_stead"), &says(&["completion", "zsh"])?)?;
    write(&root.join("usr/share/fish/vendor_completions.d/stead.fish"), &says(&["completion", "fish"])?)?;
    // The unit names files by where they are now.
    let data = root.join("var/lib/stead");
    let unit = String::from_utf8(says(&["install-service", "--print", "--data-dir", &data.to_string_lossy()])?)?;
    write(&root.join(UNIT), unit.replace(&*root.to_string_lossy(), "").as_bytes())?;
    write(&root.join("usr/share/stead/apparmor.profile"), include_bytes!("../apparmor.profile"))?;
    write(&root.join("usr/share/doc/stead/copyright"), notices::all()?.as_bytes())
}

fn write(path: &Path, content: &[u8]) -> Result<()> {
    fs::create_dir_all(path.parent().context("a file has a directory")?)?;
    fs::write(path, content).with_context(|| format!("write {}", path.display()))
}

/// `stead-VERSION-linux-ARCHITECTURE.tar.gz`, to unpack in the root directory.
fn archive(tree: &Path, output: &Path) -> Result<PathBuf> {
    let name = format!("stead-{VERSION}-linux-{}.tar.gz", std::env::consts::ARCH);
    let owner = ["--owner=0", "--group=0", "--numeric-owner", "--sort=name"];
    run(Command::new("tar").args(owner).arg("-czf").arg(output.join(&name)).arg("-C").arg(tree).arg("usr"))?;
    Ok(name.into())
}

fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// `stead-VERSION-image-ARCHITECTURE.tar`, for `docker load`. It adds files to the tree, so it comes last.
fn image(tree: &Path, output: &Path) -> Result<PathBuf> {
    const AUTHORITIES: &str = "etc/ssl/certs/ca-certificates.crt";
    write(
        &tree.join(AUTHORITIES),
        &fs::read(Path::new("/").join(AUTHORITIES)).context("the image needs the package ca-certificates")?,
    )?;
    let layer = "mkdir -p bin root && mkdir -pm 1777 tmp var/tmp && for name in sh cat ls; do ln -s /usr/bin/stead bin/$name; done \
        && tar --owner=0 --group=0 --numeric-owner --sort=name -cf layer.tar bin etc root tmp usr var && sha256sum layer.tar > digest";
    run(Command::new("sh").args(["-c", layer]).current_dir(tree))?;
    let digest = format!("sha256:{:.64}", fs::read_to_string(tree.join("digest"))?);
    let config = serde_json::json!({"architecture": architecture(), "os": "linux", "rootfs": {"type": "layers", "diff_ids": [digest]},
        "config": {"Entrypoint": ["stead", "up", "--foreground"], "Env": ["PATH=/usr/bin:/bin", "HOME=/root"],
            "Volumes": {"/var/lib/stead": {}}, "ExposedPorts": {"6443/tcp": {}}}});
    let manifest = serde_json::json!([{"Config": "config.json", "RepoTags": [format!("stead:{VERSION}"), "stead:latest"], "Layers": ["layer.tar"]}]);
    write(&tree.join("config.json"), config.to_string().as_bytes())?;
    write(&tree.join("manifest.json"), manifest.to_string().as_bytes())?;
    let name = format!("stead-{VERSION}-image-{}.tar", architecture());
    run(Command::new("tar")
        .arg("-cf")
        .arg(output.join(&name))
        .args(["manifest.json", "config.json", "layer.tar"])
        .current_dir(tree))?;
    Ok(name.into())
}

/// `stead_VERSION_ARCHITECTURE.deb`. It depends on nothing: the binary is static.
fn debian(tree: &Path, output: &Path) -> Result<PathBuf> {
    let architecture = architecture();
    let control = format!(
        "Package: stead\nVersion: {VERSION}\nArchitecture: {architecture}\nMaintainer: The Stead authors <stead@localhost>\n\
         Section: admin\nPriority: optional\nRecommends: etcd-server, etcd-client, uidmap, slirp4netns | passt\n\
         Description: Kubernetes for stateful applications, in one binary\n \
         API server, controllers, node agent, DNS and Services in one process, for databases,\n queues and other \
         workloads whose copies have names, volumes and an order.\n"
    );
    write(&tree.join("DEBIAN/control"), control.as_bytes())?;
    for (name, script) in [("postinst", AFTER_INSTALL), ("prerm", BEFORE_REMOVE), ("postrm", AFTER_REMOVE)] {
        write(&tree.join("DEBIAN").join(name), script.as_bytes())?;
        run(Command::new("chmod").arg("755").arg(tree.join("DEBIAN").join(name)))?;
    }
    let name = format!("stead_{VERSION}_{architecture}.deb");
    run(Command::new("dpkg-deb").args(["--root-owner-group", "-Zgzip", "--build"]).arg(tree).arg(output.join(&name)))?;
    Ok(name.into())
}

/// A running cluster goes on with the new binary, and its containers never stop. A new one starts when its
/// administrator says so.
const AFTER_INSTALL: &str = "\
#!/bin/sh
set -e
# Earlier releases of AppArmor neither need the profile nor can read it.
if [ -e /etc/apparmor.d/abi/4.0 ] && [ ! -e /etc/apparmor.d/stead ]; then
    ln -sf /usr/share/stead/apparmor.profile /etc/apparmor.d/stead
    apparmor_parser --replace /etc/apparmor.d/stead || true
fi
if [ \"$1\" = configure ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    [ -z \"$2\" ] || systemctl try-restart stead.service
fi
";

/// Containers need the binary, so they stop before it goes. The data stays.
const BEFORE_REMOVE: &str = "\
#!/bin/sh
set -e
if [ \"$1\" = remove ]; then
    stead down
    [ ! -d /run/systemd/system ] || systemctl disable --now stead.service
fi
";

const AFTER_REMOVE: &str = "\
#!/bin/sh
set -e
[ -e /etc/apparmor.d/stead ] || rm -f /etc/apparmor.d/stead
[ ! -d /run/systemd/system ] || systemctl daemon-reload
";
