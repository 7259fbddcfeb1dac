//! The time until which containers with a fence may run. The node's process moves it, and each shim enforces it.
//!
//! It is a file with seconds of CLOCK_BOOTTIME, which nobody can set and which goes on while the machine is suspended.
//! A reboot removes it.
//!
//! The shim enforces it because the agent may be what has died. The time moves only when the node sees its renewed
//! Lease, and no clock is compared with the server's.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime, timerfd_create,
    timerfd_settime,
};

use crate::record;

pub(crate) const FILE: &str = "lease";

pub fn now() -> i64 {
    clock_gettime(ClockId::Boottime).tv_sec
}

pub fn extend(cluster: &str, until: i64) -> io::Result<()> {
    record::write(&record::run_dir(cluster).join(FILE), &until)
}

/// When the Lease was last renewed. `None` on a machine that holds none.
pub fn renewed_at(cluster: &str) -> Option<std::time::SystemTime> {
    let file = record::run_dir(cluster).join(FILE);
    record::read::<i64>(&file).ok()?.filter(|until| *until > now())?;
    file.metadata().ok()?.modified().ok()
}

/// A timer that becomes readable at the deadline.
pub(crate) struct Alarm {
    file: PathBuf,
    pub timer: OwnedFd,
}

impl Alarm {
    /// Fails if the deadline has passed.
    pub fn new(file: &Path) -> io::Result<Alarm> {
        let alarm =
            Alarm { file: file.to_owned(), timer: timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC)? };
        alarm.reset()?;
        Ok(alarm)
    }

    /// Reads the deadline again. Fails if it has passed.
    pub fn reset(&self) -> io::Result<()> {
        let until = record::read::<i64>(&self.file)?.filter(|until| *until > now());
        let until =
            until.ok_or_else(|| io::Error::other("the pod has a fence, and the node could not renew its Lease"))?;
        let time = Itimerspec { it_interval: Timespec::default(), it_value: Timespec { tv_sec: until, tv_nsec: 0 } };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &time)?;
        Ok(())
    }
}
