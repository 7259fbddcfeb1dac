//! What `cluster.json` keeps on a machine that has joined the cluster of another.

use stead_api::Cidr;
use stead_json::{Value, json};

#[derive(Clone, Debug, PartialEq)]
pub struct Joined {
    /// `HOST:PORT` of the API server.
    pub server: String,

    /// Name, UID and pod range of the Node.
    pub name: String,
    pub uid: String,
    pub range: Cidr,
    pub wants_tunnel: bool,
    /// PEM of the cluster's CA, and of the one that has signed the certificate with which the server calls this
    /// machine.
    pub authority: String,
    pub caller_authority: String,
}

impl Joined {
    pub(super) fn to_json(&self) -> Value {
        json!({"server": self.server,  "name": self.name, "uid": self.uid, "range": self.range.to_string(),
            "tunnel": self.wants_tunnel, "authority": self.authority, "callerAuthority": self.caller_authority})
    }

    pub(super) fn of_json(value: &Value) -> Option<Joined> {
        let text = |name: &str| value[name].as_str().map(str::to_owned);
        Some(Joined {
            server: text("server")?,

            name: text("name")?,
            uid: text("uid")?,
            range: text("range")?.parse().ok()?,
            wants_tunnel: value["tunnel"] == true,
            authority: text("authority")?,
            caller_authority: text("callerAuthority")?,
        })
    }
}
