//! A real kube-apiserver is the oracle: both servers get the same generated requests, and give the same answers.
//!
//! `apiserver/known.txt` lists the differences with their reasons. `STEAD_SCHEMAS` sets the number of generated custom
//! resources, and `STEAD_KIND` chooses one built-in kind.

mod answers;
mod built_in;
mod custom;
mod sides;

use serde_json::json;

use answers::Comparison;
use sides::Call;

#[test]
fn requests_get_the_answers_of_a_real_api_server() {
    let mut both = Comparison::start();
    built_in::compare(&mut both);
    for seed in 0..std::env::var("STEAD_SCHEMAS").map_or(10, |text| text.parse().unwrap()) {
        custom::compare(&mut both, seed);
    }
    compare_reviews(&mut both);
    compare_raw_bytes(&both);
    both.finish();
}

fn compare_reviews(both: &mut Comparison) {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    let names = ["sets", "sets/status", "*/status", "sets/*", "sets/", "sets/a/b", "*"];
    for (index, granted) in names.iter().enumerate() {
        let user = format!("user-{index}");
        let rules = json!([{"apiGroups": ["apps"], "resources": [granted], "verbs": ["get"]},
            {"nonResourceURLs": ["/mark"], "verbs": ["get"]}]);
        both.create(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": user}, "rules": rules}));
        let binding = json!({"metadata": {"name": user}, "subjects": [{"kind": "User", "name": user}],
            "roleRef": {"kind": "ClusterRole", "name": user}});
        both.create(&format!("{RBAC}/clusterrolebindings"), &binding);
        let review = |field: &str, attributes| {
            Call::post(
                "/apis/authorization.k8s.io/v1/subjectaccessreviews",
                &json!({"spec": {"user": user, field: attributes}}),
            )
        };
        let mark = review("nonResourceAttributes", json!({"verb": "get", "path": "/mark"}));
        both.wait(&mark, |answer| answer.json()["status"]["allowed"] == true);
        for resource in names {
            for subresource in ["", "status", "a/b", "*"] {
                let asked = json!({"verb": "get", "group": "apps", "resource": resource, "subresource": subresource});
                both.compare(
                    &format!("review {resource}+{subresource} by {granted}"),
                    &review("resourceAttributes", asked),
                );
            }
        }
    }
}

/// Controllers in Go compare the bytes of a stored revision with those that they have just encoded.
fn compare_raw_bytes(both: &Comparison) {
    const PATH: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
    let data =
        r#"{"z":"a \u003e b \u0026\u0026 \u003c é \u2028 \n\u0001\\u003e","a":{"$patch":"replace","n":1.5,"m":null}}"#;
    let body = format!(r#"{{"metadata":{{"name":"raw"}},"revision":1,"data":{data}}}"#);
    for side in both.sides() {
        assert_eq!(side.send(&Call { body: body.clone(), ..Call::post(PATH, &json!(null)) }).code, 201);
        for accept in ["application/json", "application/vnd.kubernetes.protobuf"] {
            let text = side.send(&Call { accept, ..Call::get(&format!("{PATH}/raw")) }).text;
            assert!(text.contains(data), "{} sends {text}", side.name);
        }
    }
}
