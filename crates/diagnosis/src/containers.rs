//! Why a container does not start, or does not stay up.

use std::path::Path;

use stead_api::Object;
use stead_api::quantity::Quantity;
use stead_control::facts::list;
use stead_control::names::{CONFIG_MAP, JOB, SECRET};
use stead_json::Value;

use crate::{Advice, Cluster, PATIENCE_SECONDS, advice, note_unless, text, with_log};

/// No process starts with less.
const MEMORY_BYTES_MIN: i64 = 1 << 20;
/// A container that was killed looks healthy until the next time.
const KILL_REMEMBERED_SECONDS: i64 = 120;
/// After a longer run, the kubelet too forgets the crashes before it.
const START_SECONDS_MAX: i64 = 600;
/// An Event that keeps repeating is written only every few minutes.
const EVENT_GAP_SECONDS: i64 = 600;
/// After this time, somebody should look at a container that others wait for.
const LONG_WORK_SECONDS: i64 = 900;
/// The exit codes of a program that handles SIGTERM, that gets SIGKILL, and that dies of SIGTERM.
pub const AFTER_SIGNAL: [i64; 3] = [0, 137, 143];
/// A shell exits with this code if it cannot find a program.
const NOT_FOUND: i64 = 127;
const USUAL_PATH: [&str; 5] = ["/bin", "/sbin", "/usr/bin", "/usr/sbin", "/usr/local/bin"];

pub fn specs(pod: &Value) -> impl Iterator<Item = &Value> {
    list(&pod["spec"]["initContainers"]).iter().chain(list(&pod["spec"]["containers"]))
}

pub fn statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    list(&pod["status"]["initContainerStatuses"]).iter().chain(list(&pod["status"]["containerStatuses"]))
}

pub fn first_fault(cluster: &Cluster, pod: &Object, value: &Value) -> Option<Advice> {
    let of_status =
        |status: &Value| blocked(cluster, pod, value, status).or_else(|| ended(cluster, pod, value, status));
    specs(value)
        .find_map(memory_unit)
        .or_else(|| statuses(value).find_map(of_status))
        .or_else(|| statuses(value).find_map(|status| lasting_hook(cluster, pod, value, status)))
        .or_else(|| unusable_probe(cluster, pod, value))
        .or_else(|| lasting_sidecar(cluster, pod, value))
}

/// A container that has started shows as waiting until its postStart hook ends.
fn lasting_hook(cluster: &Cluster, pod: &Object, value: &Value, status: &Value) -> Option<Advice> {
    let name = text(&status["name"]);
    specs(value).find(|spec| spec["name"] == name)?["lifecycle"].get("postStart")?;
    if !matches!(text(&status["state"]["waiting"]["reason"]), "ContainerCreating" | "PodInitializing") {
        return None;
    }
    let last_end = text(&status["lastState"]["terminated"]["finishedAt"]);
    cluster.event(pod, |event| {
        event["reason"] == "Started"
            && text(&event["involvedObject"]["fieldPath"]).ends_with(&format!("{{{name}}}"))
            && text(&event["lastTimestamp"]) >= last_end
            && cluster.seconds_since(&event["lastTimestamp"]) >= PATIENCE_SECONDS
    })?;
    advice!(
        "still waits for the postStart hook of container {name}",
        "let the hook end; what it starts in the background has to give up its output: `PROGRAM >/dev/null 2>&1 &`"
    )
}

/// Such a probe has no result, so the pod may look healthy.
fn unusable_probe(cluster: &Cluster, pod: &Object, value: &Value) -> Option<Advice> {
    let running = statuses(value).filter(|status| status["state"]["running"].is_object());
    let first_start = running.map(|status| text(&status["state"]["running"]["startedAt"])).min()?;
    let why = cluster.event(pod, |event| {
        let message = text(&event["message"]);
        event["reason"] == "Unhealthy"
            && message.contains("failed to exec in container")
            // That probe has only met the end of its container.
            && !message.contains("cannot exec in a stopped container")
            && text(&event["lastTimestamp"]) >= first_start
            && cluster.seconds_since(&event["lastTimestamp"]) <= EVENT_GAP_SECONDS
    })?;
    advice!("has a probe that cannot run: {why}", "correct the probe's command, or use an image that has this program")
}

fn memory_unit(spec: &Value) -> Option<Advice> {
    let (name, limit) = (text(&spec["name"]), spec["resources"]["limits"].get("memory")?);
    Quantity::from_value(limit).ok().filter(|bytes| (1..MEMORY_BYTES_MIN).contains(&bytes.value()))?;
    let (limit, number) = (text(limit), text(limit).trim_end_matches(char::is_alphabetic));
    let meaning =
        if limit.ends_with('m') { "m means thousandths of a byte" } else { "that is too few bytes for any program" };
    advice!("limits the memory of container {name} to {limit}, and {meaning}", "write {number}Mi")
}

fn blocked(cluster: &Cluster, pod: &Object, value: &Value, status: &Value) -> Option<Advice> {
    let (name, namespace, waiting) = (text(&status["name"]), &*pod.key.namespace, &status["state"]["waiting"]);
    let why = text(&waiting["message"]);
    match text(&waiting["reason"]) {
        "" | "ContainerCreating" | "PodInitializing" | "CrashLoopBackOff" | "RunContainerError" => None,
        "InvalidImageName" => advice!("cannot get its image: {why}", "correct the name"),
        "ErrImageNeverPull" => {
            advice!("cannot get its image: {why}", "correct the name, or load the image with `stead image load`")
        }
        reason if reason.contains("Image") || reason.contains("Registry") => {
            let mut secrets = list(&value["spec"]["imagePullSecrets"]).iter().map(|secret| text(&secret["name"]));
            if let Some(secret) = secrets.find(|secret| cluster.beside(pod, SECRET, secret).is_none()) {
                advice!(
                    "cannot get its image, and its pull secret {secret} does not exist: {why}",
                    "create that in namespace {namespace}"
                )
            } else if why.contains("authoriz") {
                advice!("cannot get its image: {why}", "correct the name, or add imagePullSecrets for that registry")
            } else if specs(value).any(|spec| spec["name"] == name && spec["imagePullPolicy"] == "Always") {
                advice!(
                    "cannot get its image: {why}",
                    "correct the name; a loaded image needs imagePullPolicy: IfNotPresent"
                )
            } else {
                advice!(
                    "cannot get its image: {why}",
                    "correct the name, roll back, or load the image with `stead image load`"
                )
            }
        }
        _ if why.contains("runAsNonRoot") => {
            advice!("cannot start container {name}: {why}", "set runAsUser to a number above 0")
        }
        "CreateContainerConfigError" => {
            advice!(
                "cannot start container {name}: {why}",
                "create what is missing in namespace {namespace}, or correct its name"
            )
        }
        _ => {
            let next = remedy(why);
            advice!("cannot start container {name}: {why}", "{next}")
        }
    }
}

/// The next step after an error of the runtime, which is not always the template's fault.
fn remedy(why: &str) -> &'static str {
    if why.contains("unregistered device") {
        "start the device plugin on the pod's node; the container then starts by itself"
    } else if why.contains("devices unavailable") {
        "free a device on the pod's node, or see in the device plugin's log why its devices are unhealthy"
    } else if why.contains("device plugin") || why.contains("the plugin of") {
        "repair the device plugin on the pod's node, beginning with its log; the node retries by itself"
    } else {
        "correct what the message names, in the pod's template or on its node"
    }
}

fn ended(cluster: &Cluster, pod: &Object, value: &Value, status: &Value) -> Option<Advice> {
    let (name, state) = (text(&status["name"]), &status["state"]);
    let end = state.get("terminated").or(status["lastState"].get("terminated"))?;
    let (spec, code) = (specs(value).find(|spec| spec["name"] == name)?, end["exitCode"].as_i64()?);
    let is_running = state["running"].is_object();
    let is_crashing = is_running && repeats_slow_crash(cluster, status, end);
    if is_running && !is_crashing && cluster.seconds_since(&end["finishedAt"]) > KILL_REMEMBERED_SECONDS {
        return None;
    }
    if matches!(text(&end["reason"]), "OOMKilled" | "StartError")
        && let Some(why) = cluster.warning(pod, &["MemoryVolumeFull"])
    {
        return advice!(
            "runs out of memory in container {name}: {why}",
            "keep those files well below the memory limit with the sizeLimit of an emptyDir, or raise the limit"
        );
    }
    if end["reason"] == "OOMKilled" {
        let limit = spec["resources"]["limits"]["memory"].as_str().unwrap_or("none");
        return advice!("runs out of memory in container {name}", "raise its limit (now: {limit})");
    }
    let of_last_run = |beginning: &str| {
        cluster.event(pod, |event| {
            text(&event["message"]).starts_with(beginning) && text(&event["lastTimestamp"]) >= text(&end["startedAt"])
        })
    };
    let is_repeated = state["waiting"]["reason"] == "CrashLoopBackOff"
        || state["terminated"].is_object() && status["restartCount"] != 0;
    for (probe, failure) in [("liveness", "Liveness probe failed"), ("startup", "Startup probe failed")] {
        let killing = format!("Container {name} failed {probe} probe");
        // Events are limited, so after many restarts only earlier runs have them.
        let is_killed_again = || {
            is_repeated
                && AFTER_SIGNAL.contains(&code)
                && cluster
                    .event(pod, |event| {
                        [&killing, failure].iter().any(|words| text(&event["message"]).starts_with(words))
                    })
                    .is_some()
        };
        if of_last_run(&killing).is_some() || is_killed_again() {
            let why = cluster.event(pod, |event| text(&event["message"]).starts_with(failure)).unwrap_or_default();
            let advice = advice!(
                "is killed by the {probe} probe of container {name}: {why}",
                "correct the probe, or give a slow program more time with a startupProbe"
            );
            return with_log(advice, name, is_running);
        }
    }
    let lasted = cluster.seconds_since(&end["startedAt"]).saturating_sub(cluster.seconds_since(&end["finishedAt"]));
    let is_main = list(&value["spec"]["containers"]).contains(spec);
    let log = format!("kubectl -n {} logs {} -c {name}", &*pod.key.namespace, &*pod.key.name);
    let script = script_fault(cluster, pod, value, spec, code).or_else(|| split_script(spec)).unwrap_or_default();
    let advice = match (code, text(&value["spec"]["restartPolicy"])) {
        _ if is_crashing => {
            let advice =
                advice!("keeps crashing: container {name} exited with code {code}{script}", "read its log: {log} -p");
            return with_log(advice, name, true);
        }
        _ if is_running => None,
        _ if end["reason"] == "StartError" => return not_started(name, spec, text(&end["message"])),
        // A program that has run for long was more likely stopped, as by `stead down`.
        (0, "Always") if is_main && is_repeated && (state["waiting"].is_object() || lasted <= START_SECONDS_MAX) => {
            advice!(
                "keeps restarting: container {name} ends by itself with code 0",
                "give it a command that stays in the foreground, or use a Job"
            )
        }
        (0, _) => None,
        (_, "Never") => advice!("has failed: container {name} exited with code {code}{script}", "read its log: {log}"),
        _ if !is_repeated => None,
        _ if of_last_run("PostStartHook").is_some() => {
            advice!("is killed because the postStart hook of container {name} fails", "correct the hook")
        }
        _ => advice!("keeps crashing: container {name} exited with code {code}{script}", "read its log: {log}"),
    };
    with_log(advice, name, false)
}

/// Whether a container has crashed during its start more than once, and has not got further in this run yet.
fn repeats_slow_crash(cluster: &Cluster, status: &Value, end: &Value) -> bool {
    let lasted = cluster.seconds_since(&end["startedAt"]).saturating_sub(cluster.seconds_since(&end["finishedAt"]));
    let has_run = cluster.seconds_since(&status["state"]["running"]["startedAt"]);
    status["ready"] != true
        && status["restartCount"].as_i64() > Some(1)
        && end["reason"] == "Error"
        && end["exitCode"].as_i64().is_some_and(|code| !AFTER_SIGNAL.contains(&code))
        && lasted <= START_SECONDS_MAX
        && has_run <= lasted + KILL_REMEMBERED_SECONDS
}

/// A shell reports a script as "not found" if the script's first line is wrong, so the log alone would mislead.
fn script_fault(cluster: &Cluster, pod: &Object, value: &Value, spec: &Value, code: i64) -> Option<String> {
    if !cluster.is_asked || !cluster.observer.may_list(CONFIG_MAP, &pod.key.namespace) {
        return None;
    }
    let command = format!("{} {}", spec["command"], spec["args"]);
    for volume in list(&value["spec"]["volumes"]) {
        let Some(map) = cluster.beside(pod, CONFIG_MAP, text(&volume["configMap"]["name"])) else { continue };
        for (key, content) in map.value()["data"].as_object().into_iter().flatten() {
            let key = key.as_str();
            let first = text(content).split('\n').next().unwrap_or_default();
            if !command.contains(key) {
                continue;
            }
            if first.ends_with('\r') && (first.starts_with("#!") || key.ends_with(".sh")) {
                return Some(format!(", and its script {key} has CRLF line ends"));
            }
            if let Some(interpreter) = first.strip_prefix("#!").filter(|name| code == NOT_FOUND && *name != "/bin/sh") {
                return Some(format!(", and its script {key} needs the interpreter {interpreter}"));
            }
        }
    }
    None
}

/// A shell runs only the first word after `-c`. The others are its parameters, which a bare program never sees.
fn split_script(spec: &Value) -> Option<String> {
    let words: Vec<&str> = list(&spec["command"]).iter().chain(list(&spec["args"])).map(text).collect();
    let [shell, "-c", script, _, ..] = words[..] else { return None };
    (shell.ends_with("sh") && !script.contains([' ', '$', '\n']))
        .then(|| format!(", and `{shell} -c` runs {script} without the words after it, which belong into one item"))
}

fn not_started(name: &str, spec: &Value, why: &str) -> Option<Advice> {
    let why = why.trim_start_matches("failed to start container: ");
    let program = why.strip_prefix("exec: \"").and_then(|rest| rest.split_once("\": ")).unwrap_or_default().0;
    let mut mounts = list(&spec["volumeMounts"]).iter().map(|mount| text(&mount["mountPath"]));
    let is_searched =
        |path: &str| !program.contains('/') && USUAL_PATH.iter().any(|one| Path::new(one).starts_with(path));
    let next = match mounts.find(|path| Path::new(program).starts_with(path) || is_searched(path)) {
        _ if program.is_empty() => remedy(why).into(),
        _ if program.contains(' ') => "make each word of `command` an item of its own, or use [sh, -c, …]".into(),
        _ if why.contains("permission denied") => {
            "make it executable; in a ConfigMap volume, with defaultMode: 0755".into()
        }
        Some(path) => format!(
            "the volume at {path} hides the image's files there and has no such file: \
             correct the file's name, mount the volume elsewhere, or use subPath"
        ),
        None => "correct `command`, or use an image that has this program".into(),
    };
    advice!("cannot start container {name}: {why}", "{next}")
}

fn lasting_sidecar(cluster: &Cluster, pod: &Object, value: &Value) -> Option<Advice> {
    cluster.controller_of(pod).filter(|owner| owner.key.kind == JOB)?;
    let mut all = list(&value["status"]["containerStatuses"]).iter();
    let is_done =
        |end: &Value| end["exitCode"] == 0 && cluster.seconds_since(&end["finishedAt"]) >= 6 * PATIENCE_SECONDS;
    let first = all.clone().find(|one| is_done(&one["state"]["terminated"]))?;
    let done = text(&first["name"]);
    let name = text(&all.find(|one| one["state"]["running"].is_object())?["name"]);
    let advice = advice!(
        "keeps its Job from completing: container {done} has finished, and {name} runs on",
        "if {name} is a sidecar, move it to initContainers with restartPolicy: Always"
    );
    let waited = cluster.seconds_since(&first["state"]["terminated"]["finishedAt"]);
    note_unless(seems_endless(cluster, pod, value, name, waited), advice)
}

/// Tells a server or a loop from work that takes its time, such as a migration.
pub fn seems_endless(cluster: &Cluster, pod: &Object, value: &Value, name: &str, waited: i64) -> bool {
    let Some(spec) = specs(value).find(|spec| spec["name"] == name).filter(|_| waited < LONG_WORK_SECONDS) else {
        return true;
    };
    let script = Vec::from_iter(list(&spec["command"]).iter().chain(list(&spec["args"])).map(text)).join(" ");
    let has = |words: &[&str]| words.iter().any(|word| script.contains(word));
    if has(&["while true", "while :", "sleep inf", "tail -f", "tail -F"]) && !has(&["break", "exit", "kill"]) {
        return true;
    }
    let is_alone = statuses(value).filter(|one| one["state"]["running"].is_object()).count() == 1;
    let is_public = |socket: &crate::Listener| socket.protocol == "TCP" && !socket.address.ip().is_loopback();
    is_alone
        && spec["restartPolicy"] != "Always"
        && cluster.observer.listeners(pod).is_some_and(|all| all.iter().any(is_public))
}
