//! Rewrites files of the repository, as restic's design document describes them, to save the test from waiting.

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::Aead;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::bucket::{FILES, RESTIC};
use crate::cluster::Cluster;

pub struct Forger<'a> {
    cluster: &'a Cluster,
    master_key: Value,
}

fn encrypt(key: &[u8], value: &Value) -> Vec<u8> {
    let nonce = Timestamp::now().as_nanosecond().to_le_bytes();
    let sealed = Aes256CtrPoly1305Aes::new(key.into()).encrypt(&nonce.into(), value.to_string().as_bytes()).unwrap();
    [&nonce[..], &sealed].concat()
}

impl Forger<'_> {
    pub fn new(cluster: &Cluster) -> Forger<'_> {
        Forger {
            cluster,
            master_key: serde_json::from_str(&cluster.sh(&format!("{RESTIC} --no-lock cat masterkey")).ok()).unwrap(),
        }
    }

    fn restic(&self, words: &str) -> String {
        self.cluster.sh(&format!("{RESTIC} --no-lock {words}")).ok()
    }

    fn replace(&self, directory: &str, old: &str, content: &[u8]) {
        std::fs::write(self.cluster.dir.join("forged"), content).unwrap();
        let put = format!("curl -sf -T forged {FILES}/{directory}/$(sha256sum forged | cut -c1-64)");
        self.cluster.sh(&format!("on router {put} && on router curl -sf -X DELETE {FILES}/{directory}/{old}")).ok();
    }

    /// Deriving the real key would take most of each command's time.
    pub fn make_key_cheap(&self) {
        let old = self.restic("list keys");
        assert_eq!(old.lines().count(), 1, "the repository was created twice");
        let salt = [7; 64];
        let mut key = [0; 64];
        scrypt::scrypt(b"open sesame", &salt, &scrypt::Params::new(4, 8, 1).unwrap(), &mut key).unwrap();
        let data = BASE64.encode(encrypt(&key, &self.master_key));
        let file = json!({"kdf": "scrypt", "N": 16, "r": 8, "p": 1, "salt": BASE64.encode(salt), "data": data});
        self.replace("keys", old.trim(), file.to_string().as_bytes());
    }

    /// A pruning knows the age of data only from the index.
    pub fn pass_a_day(&self) {
        let part = |pointer| BASE64.decode(self.master_key.pointer(pointer).unwrap().as_str().unwrap()).unwrap();
        let key = ["/encrypt", "/mac/k", "/mac/r"].map(part).concat();
        for id in self.restic("list index").lines() {
            let old: Value = serde_json::from_str(&self.restic(&format!("cat index {id}"))).unwrap();
            let mut index = old.clone();
            let packs = index.as_object_mut().unwrap().values_mut().filter_map(Value::as_array_mut).flatten();
            for time in packs.filter_map(|pack| pack.get_mut("time")) {
                let written: Timestamp = time.as_str().unwrap().parse().unwrap();
                *time = json!((written - SignedDuration::from_hours(24)).to_string());
            }
            if index != old {
                self.replace("index", id, &encrypt(&key, &index));
            }
        }
    }
}
