//! `status.conditions` of SetBackups, SetRestores and BackupRepositories.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::reading::or_default;
use super::{Phase, Unreadable};

pub const READY: &str = "Ready";
/// Of a schedule: whether its newest backup has worked.
pub const HEALTHY: &str = "Healthy";
/// The reason if a quota or a policy has refused a controller's write.
pub const REFUSED: &str = "FailedCreate";
/// The reason if the controllers leave the object alone.
pub const UNREADABLE: &str = "Unreadable";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Truth {
    True,
    False,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Condition {
    /// Ready, or Healthy for a schedule.
    pub r#type: String,
    /// True, False or Unknown.
    pub status: Truth,
    /// The cause, in one word.
    pub reason: String,
    /// The details, in words.
    pub message: Option<String>,
    /// When its status last changed.
    #[serde(deserialize_with = "or_default")]
    pub last_transition_time: Option<Timestamp>,
}

impl Condition {
    pub fn new(name: &str, status: Truth, reason: &str, message: Option<String>) -> Condition {
        Condition { r#type: name.into(), status, reason: reason.into(), message, last_transition_time: None }
    }

    pub fn of_phase(phase: Phase) -> Condition {
        let status = if phase == Phase::Ready { Truth::True } else { Truth::False };
        Condition::new(READY, status, &phase.to_string(), None)
    }

    pub fn unreadable(why: &Unreadable) -> Condition {
        Condition::new(READY, Truth::False, UNREADABLE, Some(why.to_string()))
    }
}

/// The conditions, for `kubectl wait`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Conditions(Vec<Condition>);

impl Conditions {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, name: &str) -> Option<&Condition> {
        self.0.iter().find(|one| one.r#type == name)
    }

    /// The message of a condition that is False.
    pub fn why_not(&self, name: &str) -> Option<&str> {
        let failing = self.get(name).filter(|one| one.status == Truth::False)?;
        Some(failing.message.as_deref().unwrap_or_default())
    }

    /// Why a write for this object was refused.
    pub fn refusal(&self) -> Option<String> {
        self.0.iter().find(|one| one.reason == REFUSED)?.message.clone()
    }

    /// Sets a condition, and keeps its time if its status is unchanged.
    pub fn set(&mut self, mut new: Condition, now: Timestamp) {
        new.last_transition_time = Timestamp::from_second(now.as_second()).ok();
        let Some(old) = self.0.iter_mut().find(|old| old.r#type == new.r#type) else { return self.0.push(new) };
        if old.status == new.status {
            new.last_transition_time = old.last_transition_time.or(new.last_transition_time);
        }
        *old = new;
    }

    pub fn remove(&mut self, name: &str) {
        self.0.retain(|one| one.r#type != name);
    }
}
