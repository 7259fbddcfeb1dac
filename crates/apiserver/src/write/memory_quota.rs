//! Rejects writes when the server's memory limit is reached, and estimates the memory of responses.
//!
//! Guarantees: writes that shrink or delete objects are always accepted, so that users can free memory. So are the
//! server's own updates (Leases, statuses). A reserve exists for objects that controllers and agents create (a pod that
//! replaces a failed one) and for small updates of users (removing a finalizer, scaling down a Deployment).

use stead_api::media_type::{Format, Representation};
use stead_api::{Options, Status, User};
use stead_json::Value;

use crate::{Context, Reply};

/// Smaller updates can use the reserve, because they may help to free memory.
const SMALL_BYTES_MAX: usize = 4 << 10;
/// The users of the server's own controllers and agents.
const OWN: [&str; 2] = ["system:serviceaccount:kube-system:", "system:node:"];

/// Reserves the memory for a new version of an object.
///
/// # Errors
/// The error of Kubernetes for a full etcd, and what to do.
pub(crate) fn take(ctx: &mut Context, user: &User, old: Option<&Value>, new: &Value) -> Result<(), Status> {
    let is_own = OWN.iter().any(|prefix| user.name.starts_with(prefix));
    if old.is_some() && is_own {
        return Ok(());
    }
    let growth = length(new).saturating_sub(old.map_or(0, length));
    if old.is_some() && growth == 0 {
        return Ok(());
    }
    let is_essential = is_own || old.is_some() && growth <= SMALL_BYTES_MAX;
    ctx.store.take_room(growth, is_essential).map_err(|room| {
        Status::new(
            500,
            "",
            format!(
                "etcdserver: mvcc: database space exceeded: objects are kept in memory, of which the server may use {} MB: delete \
                 what is not needed, or give it more",
                room.limit >> 20
            ),
        )
    })
}

/// How much memory `present` needs for a list, about. 0 if the list is sent as it is stored.
pub fn bytes_to_present(reply: &Reply, options: &Options) -> u64 {
    /// The maximum size of most table rows and metadata.
    const ROW_BYTES: usize = 4 << 10;
    let Reply::List { listed, .. } = reply else { return 0 };
    let form = options.media_type;
    let is_whole = form.shape == Representation::Object
        || form.shape == Representation::Table && options.include_object == "Object";
    let times = match form.format {
        Format::Protobuf => 1,
        Format::Json if form.pretty => 3,
        Format::Json if form.shape == Representation::Object => return 0,
        Format::Json => 1,
        // YAML is created from the decoded object.
        Format::Yaml => 8,
    };
    let objects = listed.objects.iter(&listed.kind).map(|object| object.json.len());
    objects.map(|length| if is_whole { length } else { length.min(ROW_BYTES) } as u64).sum::<u64>() * times
}

/// The length of a value's JSON without escapes, about. It is the same for a field set whether or not that is kept as
/// text.
fn length(value: &Value) -> usize {
    const SCALAR: usize = 4;
    // Each element ends with a comma or with the closing bracket.
    let enclosed = |elements: usize| 1 + elements.max(1);
    match value {
        Value::String(text) => text.len() + 2,
        Value::Array(list) => enclosed(list.iter().map(|element| length(element) + 1).sum()),
        Value::Object(map) => match map.text() {
            Some(text) => text.len() - memchr::memchr_iter(b'\\', text.as_bytes()).count(),
            None => enclosed(map.iter().map(|(name, member)| name.len() + 3 + length(member) + 1).sum()),
        },
        Value::Null | Value::Bool(_) | Value::Number(_) => SCALAR,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use stead_json::json;
    use stead_store::Room;

    use super::*;
    use crate::fixture::Server;

    const MAPS: &str = "/api/v1/namespaces/default/configmaps";

    fn full() -> Server {
        let mut server = Server::new();
        let body = json!({"metadata": {"name": "there", "finalizers": ["a.b/c"]}, "data": {"a": "x".repeat(100_000)}});
        server.make(MAPS, body);
        server.store.set_room(Room { bytes: 0, reserve: 1 << 20, limit: 256 << 20 });
        server
    }

    #[test]
    fn a_full_store_refuses_what_makes_it_grow_and_takes_what_makes_it_smaller() {
        let mut server = full();
        let (code, refusal) = server.ask(&format!("POST {MAPS}"), json!({"metadata": {"name": "new"}}));
        assert_eq!((code, refusal["reason"].as_str()), (500, None));
        let message = refusal["message"].as_str().unwrap();
        assert!(message.starts_with("etcdserver: mvcc: database space exceeded: "), "{message}");
        assert!(message.contains("256 MB: delete what is not needed"), "{message}");
        let there = format!("{MAPS}/there");
        let mut grown = server.get(&there);
        grown["data"]["b"] = json!("x".repeat(10_000));
        assert_eq!(server.ask(&format!("PUT {there}"), grown.clone()).0, 500);
        grown["data"]["b"] = json!("a little");
        assert_eq!(server.ask(&format!("PUT {there}"), grown).0, 200);
        // Not even with the reserve gone is anybody kept from making room.
        server.store.set_room(Room { bytes: 0, reserve: 0, limit: 256 << 20 });
        assert_eq!(server.ask(&format!("DELETE {there}"), Value::Null).0, 200);
        let mut gone = server.get(&there);
        gone["metadata"]["finalizers"] = json!([]);
        assert_eq!(server.ask(&format!("PUT {there}"), gone).0, 200);
        assert_eq!(server.ask(&format!("GET {there}"), Value::Null).0, 404);
    }

    #[test]
    fn only_answers_that_are_made_as_a_whole_take_memory() {
        let server = full();
        for (accept, least, most) in [
            ("application/json", 0, 0),
            ("application/json;as=Table;v=v1;g=meta.k8s.io", 100, 10_000),
            ("application/vnd.kubernetes.protobuf", 100_000, 110_000),
            ("application/yaml", 800_000, 900_000),
        ] {
            let mut request = server.request(&format!("GET {MAPS}"), "").unwrap();
            request.accept = accept.into();
            crate::negotiate(&server.head().registry, &mut request).unwrap();
            let reply = crate::serve_read(&server.head(), server.now, &request);
            let needed = bytes_to_present(&reply, &request.options);
            assert!((least..=most).contains(&needed), "{accept}: {needed}");
        }
    }

    #[test]
    fn the_server_itself_goes_on_with_a_full_store() {
        let mut server = full();
        server.user = Arc::new(User::controller("statefulset-controller"));
        assert_eq!(server.ask(&format!("POST {MAPS}"), json!({"metadata": {"name": "own"}})).0, 201);
        server.store.set_room(Room { bytes: 0, reserve: 0, limit: 256 << 20 });
        assert_eq!(server.ask(&format!("POST {MAPS}"), json!({"metadata": {"name": "more"}})).0, 500);
        let own = format!("{MAPS}/own");
        let mut grown = server.get(&own);
        grown["data"] = json!({"status": "x".repeat(10_000)});
        assert_eq!(server.ask(&format!("PUT {own}"), grown).0, 200);
    }

    #[test]
    fn a_field_set_has_one_length_as_text_and_parsed() {
        let parsed = json!({"f:spec": {"f:containers": {r#"k:{"name":"a"}"#: {".": {}, "f:image": {}}}}});
        let printed = Value::Object(parsed.as_object().unwrap().clone().printed());
        assert_eq!(length(&printed), length(&parsed));
    }
}
