//! Reads the state of a device from `/proc/drbd`.

use stead_node::replica::{Device, Disk, Link};

pub const FILE: &str = "/proc/drbd";

/// `None` if the device is not set up.
pub fn parse(text: &str, minor: u32) -> Option<Device> {
    let start = format!("{minor}: ");
    let words: Vec<&str> =
        text.lines().find_map(|line| line.trim_start().strip_prefix(&start))?.split_whitespace().collect();
    let field = |name: &str| words.iter().find_map(|word| word.strip_prefix(name));
    let disks = field("ds:")?.split_once('/')?;
    let disk = match disks.0 {
        "UpToDate" | "Consistent" => Disk::Whole,
        "Diskless" | "Failed" => Disk::Failed,
        _ => Disk::Behind,
    };
    let link = match field("cs:")? {
        "StandAlone" => Link::Off,
        "Connected" | "VerifyS" | "VerifyT" if disks == ("UpToDate", "UpToDate") => Link::InSync,
        state if state.contains("Sync") || state.contains("BitMap") => Link::Syncing,
        _ => Link::Waiting,
    };
    let (is_primary, is_frozen) = (field("ro:")?.starts_with("Primary"), words.last()?.starts_with('s'));
    Some(Device { disk: Some(disk), link, is_primary, is_frozen, ..Device::default() })
}

/// The whole percent of a sync that are done. The kernel prints them in a line below that of the device.
pub fn sync_percent(text: &str, minor: u32) -> Option<u8> {
    let start = format!("{minor}: ");
    let below = text.lines().skip_while(|line| !line.trim_start().starts_with(&start)).skip(1);
    let (_, rest) = below.take_while(|line| !line.contains(" cs:")).find_map(|line| line.split_once("sync'ed:"))?;
    rest.split('.').next()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_belongs_to_the_device_above_it() {
        let text = " 1: cs:Connected\n    ns:0\n11: cs:SyncSource\n    ns:9\n\t[>....] sync'ed:  7.5% (925/1000)K\n";
        assert_eq!([1, 2, 11].map(|minor| sync_percent(text, minor)), [None, None, Some(7)]);
    }

    #[test]
    fn states_are_read_by_minor() {
        let text = "version: 8.4.11 (api:1/proto:86-101)\n 1: cs:Unconfigured\n11: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s-----\n\
            12: cs:Connected ro:Primary/Secondary ds:UpToDate/Diskless C r-----\n13: cs:StandAlone ro:Secondary/Unknown ds:Outdated/DUnknown   r----s";
        let state = |minor| {
            parse(text, minor).map(|device| (device.link, device.disk.unwrap(), device.is_primary, device.is_frozen))
        };
        assert_eq!([state(1), state(2)], [None, None]);
        assert_eq!(state(11), Some((Link::Waiting, Disk::Whole, true, true)));
        assert_eq!(state(12), Some((Link::Waiting, Disk::Whole, true, false)));
        assert_eq!(state(13), Some((Link::Off, Disk::Behind, false, false)));
    }
}
