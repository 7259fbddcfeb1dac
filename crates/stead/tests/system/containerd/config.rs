//! Draws the configuration of an image.

use serde_json::{Map, Value, json};

use super::dice::Dice;
use super::shapes::Shape;
use crate::images::sha256;

pub fn draw(dice: &mut Dice, shape: &Shape, layers: &[Vec<u8>]) -> Value {
    let diff_ids: Vec<String> = layers.iter().map(|layer| sha256(layer)).collect();
    let mut file = json!({"os": "linux", "architecture": stead_api::ARCHITECTURE, "config": section(dice, shape),
        "rootfs": {"type": "layers", "diff_ids": diff_ids}});
    if dice.one_in(2) {
        file["created"] = dice.pick(&[Value::Null, json!("0001-01-01T00:00:00Z")]);
        file["history"] = dice.pick(&[Value::Null, json!([{"empty_layer": true}, {}])]);
        file["container_config"] = json!({"Cmd": ["/bin/sh", "-c", "#(nop)"], "User": "builder"});
    }
    file
}

fn section(dice: &mut Dice, shape: &Shape) -> Map<String, Value> {
    let mut env = Vec::new();
    let mut words = vec!["/bin/look"];
    if !dice.one_in(3) {
        env.push(dice.pick(&["PATH=/bin", "PATH=/absent:/usr/bin/:/"]));
        words[0] = "look";
    }
    for _ in 0..dice.below(5) {
        env.push(dice.pick(&["A=1", "A=b=c", "EMPTY=", "HOME=/data/db", "a.b-c=$(A) $A", "KEYS=1 \t2"]));
    }
    for _ in 1..shape.entrypoint_words + shape.cmd_words {
        words.push(dice.pick(&["--", "daemon off;", "", "$(A)", "$$", "ü"]));
    }
    let (entrypoint, cmd) = words.split_at(shape.entrypoint_words);
    let mut user = shape.user;
    if user.is_empty() && dice.one_in(3) {
        user = dice.pick(&["root", "0", "app", "999", "1001", "65532:65532", "app:certs", "1001:0"]);
    }
    let mut working_dir = shape.working_dir;
    if working_dir.is_empty() && dice.one_in(2) {
        working_dir = dice.pick(&["/", "/bin", "/bin/new/", "//new/./place"]);
    }
    let volumes: Map<String, Value> = shape.volumes.iter().map(|path| (path.to_string(), json!({}))).collect();
    let fields = [
        ("Entrypoint", json!(entrypoint)),
        ("Cmd", json!(cmd)),
        ("Env", json!(env)),
        ("User", json!(user)),
        ("WorkingDir", json!(working_dir)),
        ("Volumes", json!(volumes)),
        ("ExposedPorts", dice.pick(&[json!({}), json!({"80": {}, "443/udp": null})])),
        ("Labels", json!({})),
        ("StopSignal", json!("")),
    ];
    let is_lowercase = dice.one_in(6);
    let mut section = Map::new();
    for (name, value) in fields {
        let name = if is_lowercase { name.to_lowercase() } else { name.to_owned() };
        let is_empty = [json!(""), json!([]), json!({})].contains(&value);
        if !is_empty || dice.one_in(3) {
            section.insert(name, value);
        } else if dice.one_in(2) {
            section.insert(name, Value::Null);
        }
    }
    section
}
