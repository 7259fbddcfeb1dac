//! Notices the claims that have lost their files before a backup copies them. See [`seen_files`].
//!
//! Guarantee: such a claim counts as made anew before the moment of the backup, which so cannot pass for a later
//! state of the lost data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stead_api::Object;
use stead_control::facts::volume::claim_of;
use stead_control::names::VOLUME;
use stead_kinds::persistentvolume::directory::is_being_restored;
use stead_kinds::persistentvolume::is_reserved_for;
use stead_planner::seen_files::{self, Watch};
use stead_store::Snapshot;

use crate::context::{Context, Session, order_all};
use crate::protocol::{Answer, Order};
use crate::subject::patch;
use crate::{FailureKind, Result};

/// For the controller of claims.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Asks the machines about the volumes that they are copying.
pub(crate) async fn report(context: &Context, machines: &[Session]) -> Result<()> {
    // The files have to be judged by what was known before the look.
    let objects = context.objects();
    let mut is_lost: BTreeMap<String, bool> = BTreeMap::new();
    for answer in order_all(machines, |_| Order::LookAtFiles).await? {
        // A machine of an earlier release does not look.
        let Answer::Sights(sights) = answer else { continue };
        for (volume, sight) in sights {
            let is_loss = claim_on(&objects, &volume).is_some_and(|claim| Watch::of(claim).is_loss(sight));
            // Several machines may have the path of one static volume.
            *is_lost.entry(volume).or_insert(true) &= is_loss;
        }
    }
    for (volume, _) in is_lost.iter().filter(|(_, is_lost)| **is_lost) {
        if let Some(claim) = claim_on(&objects, volume) {
            have_made_anew(context, claim).await?;
        }
    }
    Ok(())
}

fn claim_on<'a>(objects: &'a Snapshot, volume: &str) -> Option<&'a Arc<Object>> {
    let volume = objects.find(VOLUME, "", volume).filter(|volume| !is_being_restored(volume))?;
    objects.get(&claim_of(volume)?).filter(|claim| is_reserved_for(volume, claim))
}

async fn have_made_anew(context: &Context, claim: &Object) -> Result<()> {
    let unrecorded = |why: &str| {
        FailureKind::Transient
            .because(format!("claim {} has lost its files, and that is not recorded: {why}", claim.key.name))
    };
    let Some(report) = seen_files::report(claim, &claim.revision().to_string(), None) else { return Ok(()) };
    context.write(patch(&claim.key, "", report)).await.map_err(|failure| unrecorded(&failure.message))?;
    let is_made_anew =
        || context.objects().get(&claim.key).is_none_or(|now| now.meta.created() != claim.meta.created());
    if context.wait_for(TIMEOUT, is_made_anew).await { Ok(()) } else { Err(unrecorded("it takes too long")) }
}
