//! Leaves the members of another timeline out of a survey, if the server decides not to give way to them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use stead_io::task;

use super::{OwnEtcd, Survey};
use crate::{EtcdMember, EtcdOptions};

/// A verdict reads all objects of both sides, so it is not repeated at each survey.
const VERDICT_LASTS: Duration = Duration::from_secs(15);

/// A member has a quorum, and does not list the own one.
pub struct Dispute {
    pub rival: EtcdOptions,
    /// A member with a quorum that does list it.
    pub ally: Option<EtcdOptions>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    GiveWay,
    Prevail,
    AskAgain,
}

/// It may block.
pub type Judge = Arc<dyn Fn(&Dispute) -> Verdict + Send + Sync>;

impl OwnEtcd {
    /// The members over which this one prevails, with the time of that verdict.
    pub(super) fn overruled(&self) -> BTreeMap<Ipv4Addr, Instant> {
        self.overruled.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Asks all known members. This one has to give way to each list in the result that lacks it.
    pub(super) async fn judged_survey(&self, judge: &Judge, is_own: impl Fn(&EtcdMember) -> bool) -> Result<Survey> {
        let all = self.survey(self.addresses()).await;
        let (mut survey, rivals): (Survey, Survey) =
            all.into_iter().partition(|(_, members)| !self.has_data() || members.iter().any(&is_own));
        let ally = survey.keys().next().map(|ally| self.options_for(&[*ally]));
        let mut overruled = self.overruled();
        overruled.retain(|address, since| rivals.contains_key(address) && since.elapsed() < VERDICT_LASTS);
        for (address, members) in rivals {
            if overruled.contains_key(&address) {
                continue;
            }
            let dispute = Dispute { rival: self.options_for(&[address]), ally: ally.clone() };
            let judge = Arc::clone(judge);
            match task::spawn_blocking(move || judge(&dispute)).await? {
                Verdict::GiveWay => {
                    survey.insert(address, members);
                }
                Verdict::Prevail => {
                    tracing::warn!("nobody has confirmed the recovery at {address}, so this server does not give way");
                    overruled.insert(address, Instant::now());
                }
                Verdict::AskAgain => {}
            }
        }
        *self.overruled.lock().unwrap_or_else(PoisonError::into_inner) = overruled;
        Ok(survey)
    }
}
