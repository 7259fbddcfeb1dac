//! `stead repair`: prints what a damaged store has lost, and repairs it if the user has agreed.

use anyhow::Result;
use stead_cli::flags;
use stead_serve::store::repair::Repair;

use crate::tell;
use crate::terminal::confirm::Consent;

pub fn run(asked: &flags::Repair) -> Result<()> {
    let Some(repair) = Repair::plan(&asked.cluster.data_dir)? else {
        tell!("the store is not damaged");
        return Ok(());
    };
    tell!("{} objects are intact", repair.salvaged.intact.records.len());
    for loss in &repair.salvaged.losses {
        tell!("{loss}");
    }
    for line in &repair.precautions {
        tell!("{line}");
    }
    if !asked.dry_run && Consent::of(asked.yes).ask("Repair the store?")? {
        let aside = repair.perform()?;
        tell!("the store is repaired; its old files are in {}", aside.display());
    } else {
        tell!("nothing was changed; --yes repairs the store");
    }
    Ok(())
}
