//! A mirror that follows frames, against one that gets everything at once.

use super::*;

fn write(store: &mut Store, kind: KindName, name: &str, spec: Option<Value>) {
    let (namespace, revision) = (if kind == VOLUMES { "" } else { "default" }, store.next_revision());
    let metadata = json!({"name": name, "namespace": namespace, "uid": name, "generation": revision, "resourceVersion": revision.to_string()});
    let value = json!({"metadata": metadata, "spec": spec});
    let object = Object::of_value(Key::new(kind, namespace, name), &value, &Registry::with([]).fields(kind)).unwrap();
    if spec.is_some() {
        store.put(object);
    } else {
        store.remove(object);
    }
}

fn pod(node: &str, uses: &str) -> Value {
    json!({"nodeName": node, "containers": [{"name": "main", "args": [format!("password-{node}")]}],
        "volumes": [{"name": "s", "secret": {"secretName": uses}}, {"name": "c", "persistentVolumeClaim": {"claimName": uses}}]})
}

fn follow(feed: &mut Feed, server: &Store, mirror: &mut Store) -> Vec<String> {
    if let Some(frame) = feed.next(server.head()) {
        assert!(!frame.to_string().contains("password-there"));
        apply(mirror, &Registry::with([]), &frame).unwrap();
    }
    mirror
        .snapshot()
        .all()
        .map(|object| format!("{} {} {}", object.key.kind, object.key.name, object.revision()))
        .collect()
}

#[test]
fn a_secret_comes_and_goes_with_the_pod_that_uses_it() {
    let (mut server, mut mirror, mut feed) = (Store::default(), Store::default(), Feed::new("here"));
    ["a", "b"].iter().for_each(|name| write(&mut server, "secrets", name, Some(json!({}))));
    write(&mut server, "pods", "other", Some(pod("there", "b")));
    assert!(follow(&mut feed, &server, &mut mirror).is_empty());
    write(&mut server, "pods", "own", Some(pod("here", "a")));
    assert_eq!(follow(&mut feed, &server, &mut mirror), ["pods own 4", "secrets a 1"]);
    write(&mut server, "pods", "own", None);
    assert!(follow(&mut feed, &server, &mut mirror).is_empty());
}

#[test]
fn frames_add_up_to_the_whole() {
    let mut state = 1u64;
    let mut below = |n: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % n
    };
    let (mut server, mut mirror, mut feed) = (Store::default(), Store::default(), Feed::new("here"));
    server.keep_history(3);
    for step in 0..3000 {
        let [name, other] = [below(3), below(3)].map(|index| ["a", "b", "c"][index]);
        let csi =
            json!({"driver": "d", "volumeHandle": "h", "nodeStageSecretRef": {"namespace": "default", "name": name}});
        let (kind, name, spec) = match below(6) {
            0 => ("pods", name, pod("here", other)),
            1 => ("pods", "other", pod("there", other)),
            2 => (CLAIMS, name, json!({"volumeName": other})),
            3 => (VOLUMES, name, json!({"claimRef": {"uid": other}, "csi": csi})),
            4 => (POLICIES, "only", json!({})),
            _ => ("secrets", name, json!({})),
        };
        write(&mut server, kind, name, (below(3) > 0).then_some(spec));
        if below(4) == 0 {
            assert_eq!(
                follow(&mut feed, &server, &mut mirror),
                follow(&mut Feed::new("here"), &server, &mut Store::default()),
                "step {step}"
            );
        }
    }
}
