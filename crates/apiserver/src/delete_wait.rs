//! Keeps `kubectl delete` from waiting for the replacement of the object that it has deleted.
//!
//! kubectl gets the object and compares its uid. Then it starts an informer on the name, and waits until that shows no
//! object or a deletion. Older releases do not compare the uid again, and they look at the informer's cache only after
//! a tenth of a second. So they wait forever if a replacement gets into that cache, by its list or by its watch, and a
//! StatefulSet's pod is often replaced that fast. Therefore the informer is shown only an object that is being deleted.
//!
//! Upstream: `IsDeleted` in kubectl's pkg/cmd/wait/delete.go.

use stead_api::{Request, Verb};

/// Restricts the request to terminating objects if it is one of that informer. `command` is kubectl's header.
pub fn hide_replacement(command: &str, request: &mut Request) {
    let options = &mut request.options;
    // The lists with which kubectl finds what to delete have no resourceVersion.
    let is_of_informer = match request.verb {
        Verb::List => !options.resource_version.is_empty(),
        Verb::Watch => true,
        _ => false,
    };
    options.terminating_only =
        command == "kubectl delete" && is_of_informer && options.field_selector.starts_with("metadata.name=");
}

#[cfg(test)]
mod tests {
    use stead_json::{Value, json};

    use super::hide_replacement;
    use crate::Reply;
    use crate::fixture::Server;

    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    const LIST: &str = "limit=500&resourceVersion=0";
    const WATCH: &str = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";

    /// Whether a command's list or watch shows the ConfigMap `a`.
    fn shows(server: &mut Server, command: &str, query: &str) -> bool {
        let mut request = server.request(&format!("GET {MAPS}?fieldSelector=metadata.name%3Da&{query}"), "").unwrap();
        hide_replacement(command, &mut request);
        match server.perform(&request) {
            Reply::Watch(mut plan) => server.frames(&mut plan).iter().any(|frame| frame.starts_with("ADDED a@")),
            list => {
                let list: Value = serde_json::from_slice(&list.flat().1).unwrap();
                !list["items"].as_array().expect("a list").is_empty()
            }
        }
    }

    #[test]
    fn the_informer_of_kubectl_delete_sees_the_deleted_object_but_not_its_replacement() {
        let mut server = Server::new();
        server.make(MAPS, json!({"metadata": {"name": "a", "finalizers": ["example.com/hold"]}}));
        server.done(&format!("DELETE {MAPS}/a"), Value::Null);
        assert!(shows(&mut server, "kubectl delete", LIST) && shows(&mut server, "kubectl delete", WATCH));

        server.done(&format!("PATCH:merge {MAPS}/a"), json!({"metadata": {"finalizers": null}}));
        let changes = format!("watch=1&resourceVersion={}", server.head().store.snapshot.revision());
        server.make(MAPS, json!({"metadata": {"name": "a"}}));
        for query in [LIST, WATCH, &changes] {
            assert!(!shows(&mut server, "kubectl delete", query), "{query}");
            assert!(shows(&mut server, "kubectl wait", query) && shows(&mut server, "", query), "{query}");
        }
        assert!(shows(&mut server, "kubectl delete", "limit=500"), "--field-selector finds what to delete");
    }
}
