//! Every spelling that scripts may have in use.

use stead_client::profile::{DATA_DIR, for_caller};

use super::*;
use crate::flags::{
    Cluster, Delete, Down, Image, Kubectl, MinikubeFlags, Output, Pull, ServerFlags, Shell, Ssh, Status, Up,
};

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

#[track_caller]
fn good(text: &str) -> Command {
    parse(&words(text)).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// The machine's directories stand for those of whoever runs the tests.
fn cluster(data_dir: &str) -> Cluster {
    Cluster { data_dir: for_caller(data_dir.into(), false) }
}

#[test]
fn flags_in_both_forms_and_anywhere() {
    let mut server = ServerFlags::default();
    server.replace("--api-port", Some("7000".into()));
    server.replace("--no-node", Some("true".into()));
    let minikube = MinikubeFlags::default();
    let up = Up {
        cluster: cluster("/x"),
        kubeconfig: Some("k".into()),
        server,
        minikube: minikube.clone(),
        contents: Default::default(),
        foreground: false,
    };
    for text in [
        "up --data-dir=/x --api-port 7000 --no-node --kubeconfig k",
        "--data-dir /x up --api-port 7000 --no-node=true --kubeconfig=k",
        "--data-dir /y up --data-dir /x --api-port 1 --api-port=7000 --no-node --kubeconfig k",
        "--no-node --api-port 7000 --kubeconfig k --data-dir=/x up",
    ] {
        assert_eq!(good(text), Command::Up(up.clone()), "{text}");
        assert_eq!(good(&text.replace(" up", " try").replace("up ", "try ")), Command::Try(up.clone()), "{text}");
    }
    let own = Cluster { data_dir: for_caller(DATA_DIR.into(), true) };
    let nothing = Up { cluster: own, kubeconfig: None, server: ServerFlags::default(), minikube, ..up };
    for text in ["up", "up --no-node=false", "up --no-node --no-node=false"] {
        assert_eq!(good(text), Command::Up(nothing.clone()), "{text}");
    }
    let delete = Delete { yes: false, cluster: cluster("/x"), kubeconfig: Some("k".into()) };
    assert_eq!(good("delete --kubeconfig k --data-dir /x"), Command::Delete(delete));
    assert_eq!(good("completion zsh"), Command::Completion { shell: Shell::Zsh });
}

#[test]
fn flags_of_the_server_are_handed_on() {
    let all = "--api-port 1 --nodes 2 --fake-nodes 3 --service-cidr 10.1.0.0/16 --pod-cidr 10.2.0.0/16 --load-balancer-cidr 10.3.0.0/24 --listen-address 192.0.2.1 --dns-ip 10.1.0.9 \
               --domain shop --eviction-hard nodefs.available<10% --encryption-provider-config /e --audit-policy-file /p \
               --audit-log-path /l --audit-log-maxsize 4 --audit-log-maxbackup 5 --audit-log-maxage 6 \
               --log-level debug --log-format json --no-node";
    for text in [format!("up {all}"), format!("{all} try"), format!("install-service {all} --print")] {
        let server = match good(&text) {
            Command::Up(up) | Command::Try(up) => up.server,
            Command::InstallService(service) if service.print => service.server,
            other => panic!("{other:?}"),
        };
        assert_eq!(server.words(), words(all), "{text}");
    }
    // A negative number is a value, and the server says what is wrong with it.
    match good("up --api-port -1 --audit-policy-file p.yaml") {
        Command::Up(up) => {
            let here = std::env::current_dir().unwrap().join("p.yaml").to_string_lossy().into_owned();
            assert_eq!(up.server.words(), ["--api-port", "-1", "--audit-policy-file", &here]);
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn of_what_contradicts_the_last_counts() {
    let down = |keep_containers, grace_period| {
        Command::Down(Down { cluster: cluster(DATA_DIR), keep_containers, grace_period })
    };
    assert_eq!(good("down"), down(false, None));
    assert_eq!(good("down --keep-containers"), down(true, None));
    assert_eq!(good("down --keep-containers --grace-period 5"), down(false, Some(5)));
    assert_eq!(good("down --grace-period 5 --keep-containers"), down(true, None));
    assert_eq!(good("down --grace-period 5 --keep-containers=false"), down(false, Some(5)));
}

#[test]
fn status_for_people_and_scripts() {
    let status = |output| {
        Command::Status(Status { cluster: cluster(DATA_DIR), output, watch: false, check: false, details: false })
    };
    assert_eq!(good("status"), status(None));
    for text in ["status -o json", "status --output=json", "-o json status", "status -o=json", "status --output json"] {
        assert_eq!(good(text), status(Some(Output::Json)), "{text}");
    }
}

#[test]
fn commands_of_minikube_are_understood() {
    for (theirs, ours) in [("start -n 2", "up --nodes 2"), ("stop", "down"), ("-p shop stop", "down --profile=shop")] {
        assert_eq!(good(theirs), good(ours), "{theirs}");
    }
    let place = |text: &str| match good(text) {
        Command::Status(status) => status.cluster,
        other => panic!("{other:?}"),
    };
    assert_eq!(place("status -p shop"), cluster("/var/lib/stead-profiles/shop"));
    assert_eq!(place("status -p stead"), cluster(DATA_DIR));
    assert_eq!(place("status -p shop --data-dir /x"), cluster("/x"));
    assert_eq!(place("--data-dir /x -p shop status"), cluster("/var/lib/stead-profiles/shop"));
    let Command::Up(up) = good("start --driver=docker --cpus 4 --memory 8g --addons ingress,metrics-server") else {
        panic!("it starts a cluster")
    };
    assert_eq!(up.minikube.notes.len(), 3);
    assert_eq!(up.minikube.addons, ["ingress", "metrics-server"]);
}

#[test]
fn words_for_another_program_stay_as_they_are() {
    let kubectl = |data_dir, text| Command::Kubectl(Kubectl { words: words(text), cluster: cluster(data_dir) });
    for (text, expected) in [
        ("kubectl -- get pods -A --profile x", "get pods -A --profile x"),
        ("kubectl get pods -n x -- a", "get pods -n x -- a"),
        ("kubectl -n x get status", "-n x get status"),
        ("kubectl", ""),
    ] {
        assert_eq!(good(text), kubectl(DATA_DIR, expected), "{text}");
        assert_eq!(good(&format!("--data-dir /x {text}")), kubectl("/x", expected), "{text}");
    }
    assert_eq!(good("kubectl --data-dir /x get pods -A"), kubectl("/x", "get pods -A"));
    assert!(matches!(good("kubectl --help"), Command::Help(text) if text.contains("stead kubectl")));
    let ssh = |node: Option<&str>, text| {
        Command::Ssh(Ssh { words: words(text), node: node.map(str::to_owned), cluster: cluster(DATA_DIR) })
    };
    assert_eq!(good("ssh -n node-1 ls -n"), ssh(Some("node-1"), "ls -n"));
    assert_eq!(good("ssh node-1 -- ls"), ssh(None, "node-1 -- ls"));
    assert_eq!(good("ssh"), ssh(None, ""));
}

#[test]
fn images() {
    let list = Command::Image(Image::Ls { cluster: cluster("/x") });
    for text in ["--data-dir /x image ls", "image --data-dir /x ls", "image ls --data-dir=/x"] {
        assert_eq!(good(text), list, "{text}");
    }
    let load = |files: &[&str]| {
        let files = files.iter().map(|file| (*file).to_owned()).collect();
        Command::Image(Image::Load { files, cluster: cluster("/x") })
    };
    assert_eq!(good("image load --data-dir /x a b"), load(&["a", "b"]));
    assert_eq!(good("image load a --data-dir /x ls"), load(&["a", "ls"]));
    assert_eq!(good("image load - --data-dir /x"), load(&["-"]));
    assert_eq!(good("image load --data-dir /x -- -a"), load(&["-a"]));
    let remove = Command::Image(Image::Rm { name: "a:1".into(), cluster: cluster(DATA_DIR) });
    assert_eq!(good("image rm a:1"), remove);
    let pull = |password: Option<&str>, password_stdin| {
        let (name, username) = ("host:5000/a@sha256:b".to_owned(), Some("u".to_owned()));
        let password = password.map(str::to_owned);
        Command::Image(Image::Pull(Pull { name, cluster: cluster("/x"), username, password, password_stdin }))
    };
    let name = "host:5000/a@sha256:b";
    assert_eq!(good(&format!("image pull {name} --username u --password -s3 --data-dir /x")), pull(Some("-s3"), false));
    assert_eq!(good(&format!("image --username=u pull --password-stdin --data-dir /x {name}")), pull(None, true));
}

#[test]
fn help_is_given_wherever_it_is_asked_for() {
    let up = good("help up");
    assert!(
        matches!(&up, Command::Help(text) if text.contains("Usage: stead up ") && text.contains("--audit-log-maxage <DAYS>"))
    );
    for text in ["up --help", "up -h", "--help up", "-h up", "help up", "up --nodes --help", "up --colour red -h"] {
        assert_eq!(good(text), up, "{text}");
    }
    let all = good("help");
    assert!(matches!(&all, Command::Help(text) if text.contains("install-service")));
    for text in ["", "help", "--help", "-h", "help --help"] {
        assert_eq!(good(text), all, "{text}");
    }
    assert!(matches!(good("image pull --help"), Command::Help(text) if text.contains("--password-stdin")));
    assert!(matches!(good("help image"), Command::Help(text) if text.contains("pull")));
    for text in ["version", "--version", "-V"] {
        assert_eq!(good(text), Command::Version, "{text}");
    }
}

#[test]
fn mistakes_are_one_line_that_names_the_word() {
    for (args, expected) in [
        ("up --api-port", "--api-port needs a value"),
        ("up --api-port --nodes 3", "--api-port needs a value"),
        ("up --data-dir=", "the value of --data-dir is empty"),
        ("status --nodes 3", "there is no flag --nodes for `stead status`; `stead status --help` lists them"),
        ("up --colour red", "there is no flag --colour for `stead up`; `stead up --help` lists them"),
        ("up --node 3", "there is no flag --node for `stead up`; did you mean --nodes? `stead up --help` lists them"),
        ("fly", "there is no verb \"fly\"; `stead --help` lists them"),
        ("fly --data-dir /x", "there is no verb \"fly\"; `stead --help` lists them"),
        ("help fly", "there is no verb \"fly\"; `stead --help` lists them"),
        ("statsu", "there is no verb \"statsu\"; did you mean start, status? `stead --help` lists them"),
        ("image lst", "there is no verb \"lst\"; did you mean ls? `stead image --help` lists them"),
        ("image", "`stead image` needs a verb after it; `stead image --help` lists them"),
        ("image load", "`stead image load` needs <FILE>...; `stead image load --help` tells more"),
        ("up now", "`stead up` takes no \"now\"; `stead up --help` tells what it takes"),
        ("--data-dir /x", "--data-dir needs a verb before or after it: `stead help` lists them"),
        ("up --no-node=2", "--no-node=2: it is a switch, and takes true, false or nothing"),
        ("down --grace-period soon", "--grace-period soon: that is no number of seconds"),
        ("status -o yaml", "--output yaml: there is only json"),
        ("up --log-format xml", "--log-format xml: there is only text, json"),
    ] {
        assert_eq!(parse(&words(args)).unwrap_err().to_string(), expected, "{args}");
    }
}

#[test]
fn a_second_claim_does_not_drop_the_first() {
    let refusal = parse(&words("restore all.tar -n shop --claim a --claim=b")).unwrap_err();
    assert_eq!(refusal.to_string(), "--claim takes one claim; run the command for each of a, b");
    good("run -- tool --claim=a --claim=b");
}
