//! Has the files of sandboxes removed that a kill or a reboot has ended.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use stead_host::rootless::sealed;

/// The first argument of the process that does it.
pub const SWEEPER: &str = "sweep-sandboxes";
const INTERVAL: Duration = Duration::from_secs(30);

pub(crate) async fn sweep(data_dir: PathBuf) {
    loop {
        let sandboxes = sealed::all(&data_dir);
        if !sandboxes.is_empty() {
            let data_dir = data_dir.clone();
            let work = move || {
                if sandboxes.iter().any(|sandbox| sealed::is_abandoned(sandbox))
                    && let Err(error) = Command::new("/proc/self/exe").arg(SWEEPER).arg(data_dir).status()
                {
                    tracing::warn!("remove what a sandbox has left: {error}");
                }
            };
            let _ = stead_io::task::spawn_blocking(work).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
