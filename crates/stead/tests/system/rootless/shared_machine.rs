//! A machine with ordinary users, made of namespaces so that the real one keeps its accounts.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use crate::cluster::{Cluster, repository};

pub struct SharedMachine {
    holder: Child,
    /// Runs commands as the machine's root.
    pub root: Cluster,
}

impl SharedMachine {
    pub fn new(name: &str) -> SharedMachine {
        let mut root = Cluster::new(name);
        let script = repository().join("crates/stead/tests/system/rootless/machine.sh");
        let mut command = Command::new("unshare");
        command.args(["--mount", "--net", "sh"]).arg(script).current_dir(&root.dir);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let said = BufReader::new(holder.stdout.take().unwrap()).lines().next();
        root.runner = entrance(&holder, &root);
        let machine = SharedMachine { holder, root };
        assert_eq!(said.unwrap().unwrap(), "ready");
        machine
    }

    /// A place for a cluster, whose commands run as this user.
    pub fn user(&self, name: &str, id: u32) -> Cluster {
        let mut place = Cluster::new(name);
        std::os::unix::fs::chown(&place.dir, Some(id), Some(id)).unwrap();
        place.runner = entrance(&self.holder, &place);
        place.runner.extend(format!("setpriv --reuid {id} --regid {id} --clear-groups").split(' ').map(String::from));
        place
    }
}

fn entrance(holder: &Child, place: &Cluster) -> Vec<String> {
    let words = format!("nsenter --mount --net --target {} env -u XDG_DATA_HOME --chdir", holder.id());
    words.split(' ').map(String::from).chain([place.dir.display().to_string()]).collect()
}

impl Drop for SharedMachine {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.holder.wait();
    }
}
