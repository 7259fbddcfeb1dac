//! Tests of image volumes.

use expect_test::expect;
use stead_json::json;

use super::lifecycle::{check, container, ready, status_of};

fn mounting(name: &str, volumes: &[&str]) -> stead_json::Value {
    let mut container = container(name);
    container["volumeMounts"] =
        volumes.iter().map(|volume| json!({"name": volume, "mountPath": format!("/{volume}")})).collect();
    container
}

#[test]
fn containers_wait_for_the_images_that_they_mount() {
    let mut world = ready();
    world.machine.images = Some(["img:1".to_owned()].into());
    world.machine.unknown_images.insert("absent:1".to_owned());
    let image = |name: &str, reference: &str, policy: &str| json!({"name": name, "image": {"reference": reference, "pullPolicy": policy}});
    let spec = json!({"containers": [mounting("main", &["files"]), mounting("other", &["files", "absent"])],
        "volumes": [image("files", "files:1", "IfNotPresent"), image("absent", "absent:1", "IfNotPresent"),
            image("unused", "unused:1", "Always")]});
    world.pod("web-0", "u1", spec);
    world.run(5);
    let status = status_of(&world, "web-0");
    world.say(&status);
    check(
        &world,
        expect![[r#"
        1.0s sandbox u1#0 hostname=web-0
        1.0s find files:1
        1.0s find absent:1
        1.0s volumes u1 []
        1.0s pull files:1
        1.0s pull absent:1
        1.0s find img:1
        1.0s start u1/main#0
        6.0s Pending 10.244.0.2 PodReadyToStartContainers Initialized [main running #0 ready] [other ImagePullBackOff #0]
    "#]],
    );
    // A restarted container can use the images that were found before.
    world.machine.unknown_images.clear();
    world.log.clear();
    world.run(10);
    world.end("u1", "main", 1);
    world.run(30);
    check(
        &world,
        expect![[r#"
        11.0s find absent:1
        11.0s pull absent:1
        11.0s find img:1
        11.0s start u1/other#0
        16.0s find img:1
        16.0s start u1/main#1
    "#]],
    );
}
