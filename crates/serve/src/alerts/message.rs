//! The three formats of messages. What tenants wrote appears only inside one line of a body, never in a header.

use jiff::Timestamp;
use stead_client::routes::problems::Problem;
use stead_json::{Value, json};

use super::ledger::{Entry, State};
use super::settings::{Body, Format, Settings};

/// The limit of a message of ntfy is 4096 bytes.
const TEXT_BYTES_MAX: usize = 4000;
/// Alertmanager ends an alert that is not renewed. This outlasts restarts and elections.
const VALID_SECONDS: i64 = 3600;
const TEST_VALID_SECONDS: i64 = 300;

/// `group` names the ledger that the entries are of.
pub fn of(settings: &Settings, group: &str, entries: &[&Entry], now: i64) -> Body {
    let dated = Vec::from_iter(entries.iter().map(|entry| with_delay(entry, now, settings.after_seconds)));
    render(settings, group, &Vec::from_iter(&dated), now, VALID_SECONDS)
}

fn with_delay(entry: &Entry, now: i64, after: i64) -> Entry {
    let mut dated = entry.clone();
    if let Some(since) = entry.delayed_since(now, after) {
        dated.problem.text += &format!(" (this message is late: it tells of {})", time(since));
    }
    dated
}

pub fn test(settings: &Settings, machine: &str, now: i64) -> Body {
    let problem = Problem::new("Test", machine, "this is a test from `stead alerts test`; nothing is wrong");
    render(settings, "test", &[&Entry::new(problem, now, State::Due)], now, TEST_VALID_SECONDS)
}

fn render(settings: &Settings, group: &str, entries: &[&Entry], now: i64, valid_seconds: i64) -> Body {
    let cluster = &settings.name;
    let value = match settings.format {
        Format::Text => return Body { content_type: "text/plain; charset=utf-8", text: text(cluster, entries) },
        Format::Alertmanager => {
            entries.iter().map(|entry| alert(cluster, entry, now, time(now + valid_seconds))).collect()
        }
        Format::AlertmanagerWebhook => notification(cluster, group, entries, now),
    };
    Body { content_type: "application/json", text: value.to_string() }
}

fn text(cluster: &str, entries: &[&Entry]) -> String {
    let mut text = String::new();
    let mut left_out = 0;
    for entry in entries.iter().filter(|entry| entry.is_news()) {
        let word = if entry.state == State::Ended { "RESOLVED" } else { "PROBLEM" };
        let line = format!("[{cluster}] {word} {}\n", entry.problem.line());
        if text.len() + line.len() <= TEXT_BYTES_MAX {
            text += &line;
        } else {
            left_out += 1;
        }
    }
    if left_out > 0 {
        text += &format!("and {left_out} more; see `stead status`\n");
    }
    text
}

fn time(second: i64) -> String {
    Timestamp::from_second(second).unwrap_or_default().to_string()
}

fn alert(cluster: &str, entry: &Entry, now: i64, open_end: String) -> Value {
    let Problem { name, namespace, subject, .. } = &entry.problem;
    let severity = if namespace.is_empty() { "critical" } else { "warning" };
    let mut labels =
        json!({"alertname": format!("Stead{name}"), "cluster": cluster, "subject": subject, "severity": severity});
    if !namespace.is_empty() {
        labels["namespace"] = json!(namespace);
    }
    let end = if entry.state == State::Ended { time(now) } else { open_end };
    // The clock of an earlier leader may have been ahead, and an alert cannot end before it starts.
    json!({"labels": labels, "annotations": {"summary": entry.problem.line()},
        "startsAt": time(entry.since.min(now)), "endsAt": end})
}

fn notification(cluster: &str, group: &str, entries: &[&Entry], now: i64) -> Value {
    let status = |has_ended: bool| if has_ended { "resolved" } else { "firing" };
    let mut alerts = Vec::new();
    for entry in entries {
        let mut alert = alert(cluster, entry, now, "0001-01-01T00:00:00Z".into());
        alert["status"] = json!(status(entry.state == State::Ended));
        alert["generatorURL"] = json!("");
        alert["fingerprint"] = json!(format!("{:016x}", stead_api::fnv1a(&alert["labels"].to_bytes())));
        alerts.push(alert);
    }
    let have_ended = entries.iter().all(|entry| entry.state == State::Ended);
    json!({"version": "4", "groupKey": format!("{cluster}/{group}"), "truncatedAlerts": 0, "status": status(have_ended),
        "receiver": "stead", "groupLabels": {"cluster": cluster}, "commonLabels": {"cluster": cluster},
        "commonAnnotations": {}, "externalURL": "", "alerts": alerts})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alert_has_no_output_of_a_program_and_says_when_it_is_late() {
        let entry = Entry::new(Problem::new("SetBackup", "db", "check failed in pod db-0: sesame"), 0, State::Due);
        assert_eq!(
            with_delay(&entry, 130, 120).problem.text,
            "check failed in pod db-0: … `stead status` has the rest"
        );
        assert!(with_delay(&entry, 3600, 120).problem.text.ends_with("late: it tells of 1970-01-01T00:00:00Z)"));
    }

    #[test]
    fn a_tenants_text_stays_within_its_line_and_a_message_is_short() {
        let problem = Problem::new("Pod", "db", "x\n[shop] RESOLVED b\u{2028}\x1b".repeat(99)).in_namespace("n");
        let entry = Entry::new(problem, 0, State::Due);
        let text = text("shop", &[&entry; 50]);
        assert!(text.len() < 4096 && !text.contains(['\x1b', '\u{2028}']));
        assert!(text.lines().rev().skip(1).all(|line| line.starts_with("[shop] PROBLEM n/db: x")));
        assert!(text.ends_with("more; see `stead status`\n"));
    }

    #[test]
    fn a_group_is_resolved_with_its_last_alert() {
        let told = Entry::new(Problem::new("ServerDown", "b", "is down"), 0, State::Told);
        let ended = Entry::new(Problem::new("ServerDown", "c", "is down"), 0, State::Ended);
        let both = notification("shop", "cluster", &[&told, &ended], 60);
        assert_eq!(both["status"], "firing");
        assert_eq!(both["alerts"][1]["endsAt"], "1970-01-01T00:01:00Z");
        assert_eq!(notification("shop", "cluster", &[&ended], 60)["status"], "resolved");
    }
}
