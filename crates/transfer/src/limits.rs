//! The timeouts and counts of all jobs.

use std::time::Duration;

/// How long frozen pods wait for those of other machines, before the job thaws them and retries.
pub const FREEZE_TIMEOUT: Duration = Duration::from_secs(2);
/// A machine thaws its pods by itself if the job is silent for this long.
pub const FROZEN_MAX: Duration = Duration::from_secs(10);
/// A machine lets containers start again if the job is silent for this long.
pub const GATES_CLOSED_MAX: Duration = Duration::from_secs(30);
/// How long a job retries while containers start or other jobs are in its way.
pub const BUSY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a backup waits for a closed copy to be opened or moved, before it goes without that volume.
pub const CLOSED_COPY_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a backup catches up with volumes that are created or deleted meanwhile.
pub const CHANGES_MAX: usize = 20;
/// How often a snapshot or a backup begins again after it has lost a machine.
pub const RECONNECTS_MAX: usize = 3;
/// The delay between two attempts doubles from the first of these to the second.
pub const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
pub const RETRY_DELAY_MAX: Duration = Duration::from_secs(16);

/// How long a machine waits to see the phase that an order is for.
pub const PHASE_TIMEOUT: Duration = Duration::from_secs(20);
/// The shortest delay between the passes that keep the copy of a move close while its pods run.
pub const PASS_DELAY: Duration = Duration::from_secs(1);
/// The passes of a move before its pods may stop.
pub const EARLY_PASSES_MAX: usize = 6;

/// How long a backup of the cluster waits for each of the two hooks. The other sets are between theirs meanwhile.
pub const HOOK_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a pruning waits for other tasks. The next backup of the series tries again.
pub const PRUNE_LOCK_TIMEOUT: Duration = Duration::from_secs(120);
/// How often a job writes its progress into the status.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The jobs of one kind that run at once. The others begin when their controller asks again.
pub const MOVES_MAX: usize = 32;
pub const DRILLS_MAX: usize = 4;
pub const GROUPS_MAX: usize = 16;
/// For each repository. Such a job takes memory on each machine.
pub const REPOSITORY_JOBS_MAX: usize = 2;
