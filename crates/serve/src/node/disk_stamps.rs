//! The thread that advances the stamps of the machine's named disks.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::Result;
use stead_host::named_disks::stamp;
use stead_planner::copies::STAMP_INTERVAL;

use crate::mailbox::Mailbox;

/// Dropping this writes the last stamps, which follow the last writes of the pods.
pub(crate) struct DiskStamps {
    stop: Arc<Mailbox<()>>,
    thread: Option<JoinHandle<()>>,
}

impl DiskStamps {
    pub fn start(data_dir: &Path) -> Result<DiskStamps> {
        let stop = Arc::new(Mailbox::default());
        let inbox = Arc::clone(&stop);
        let data_dir = data_dir.to_owned();
        let thread = stead_io::vital_thread::spawn("disk-stamps", move || {
            stamp::advance_all(&data_dir);
            let mut is_stopping = false;
            while !is_stopping {
                is_stopping = inbox.take(STAMP_INTERVAL).is_some();
                stamp::advance_all(&data_dir);
            }
        })?;
        Ok(DiskStamps { stop, thread: Some(thread) })
    }
}

impl Drop for DiskStamps {
    fn drop(&mut self) {
        self.stop.tell(|()| {});
        self.thread.take().map(JoinHandle::join);
    }
}
