//! Sets `status.lastPhaseTransitionTime` of PersistentVolumes.
//!
//! Upstream: pkg/registry/core/persistentvolume/strategy.go.

use jiff::Timestamp;
use stead_api::time::rfc3339;
use stead_json::json;

use super::pending_write::PendingWrite;

const TIME: &str = "lastPhaseTransitionTime";

/// Keeps a time that the client has changed. Runs after managedFields are updated, because no manager owns the server's
/// time.
pub(super) fn set_transition_time(write: &mut PendingWrite, now: Timestamp) {
    if write.key.kind != "persistentvolumes" {
        return;
    }
    let (old, new) = (&write.old_value["status"], &write.new["status"]);
    if old["phase"] != new["phase"] && (new[TIME].is_null() || new[TIME] == old[TIME]) {
        write.new["status"][TIME] = json!(rfc3339(now));
    } else if new[TIME].is_null() && !old[TIME].is_null() {
        write.new["status"][TIME] = old[TIME].clone();
    }
}

#[cfg(test)]
mod tests {
    use stead_json::Value;

    use super::*;
    use crate::fixture::Server;

    fn time_after(server: &mut Server, status: Value) -> Value {
        server.wait(10);
        let mut volume = server.get("/api/v1/persistentvolumes/a");
        volume["status"] = status;
        server.done("PUT /api/v1/persistentvolumes/a/status", volume)["status"][TIME].take()
    }

    #[test]
    fn the_time_changes_with_the_phase_unless_the_client_sets_it() {
        let mut server = Server::new();
        let spec =
            json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}});
        let volume = server.make("/api/v1/persistentvolumes", json!({"metadata": {"name": "a"}, "spec": spec}));
        let created = &volume["metadata"]["creationTimestamp"];
        assert_eq!(volume["status"][TIME], *created);
        assert_eq!(time_after(&mut server, json!({"phase": "Pending", "message": "soon"})), *created);

        for status in [json!({"phase": "Available", "lastPhaseTransitionTime": created}), json!({"phase": "Bound"})] {
            assert_eq!(time_after(&mut server, status), json!(rfc3339(server.ctx().now)));
        }
        assert!(!server.get("/api/v1/persistentvolumes/a")["metadata"].to_string().contains(TIME));

        let own = "2020-01-01T00:00:00Z";
        assert_eq!(time_after(&mut server, json!({"phase": "Released", "lastPhaseTransitionTime": own})), own);
    }
}
