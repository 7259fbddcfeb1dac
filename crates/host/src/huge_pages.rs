//! Backs the heap with huge pages while it is large.
//!
//! Objects lie all over the heap, so in a large cluster most look-ups miss the processor's cache of page addresses. A small server keeps small
//! pages, because each huge one holds two megabytes however little of it is used.

use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::thread::JoinHandle;

/// Huge pages begin at this memory usage. The advice is repeated after as much growth, for the memory that was mapped since.
const STEP_BYTES: u64 = 96 << 20;
/// The allocator maps a gigabyte at a time. Stacks are far smaller.
const HEAP_MAPPING_BYTES_MIN: usize = 256 << 20;
const HUGE_PAGE_BYTES: usize = 2 << 20;

/// Where the pages begin that were last prepared.
static PREPARED: AtomicUsize = AtomicUsize::new(0);
static PREPARER: LazyLock<std::io::Result<JoinHandle<()>>> =
    LazyLock::new(|| std::thread::Builder::new().name("huge-pages".into()).spawn(prepare_on_demand));
/// The memory usage at the last advice for huge pages, or zero while they are off.
static ADVISED_AT: AtomicU64 = AtomicU64::new(0);

/// Turns huge pages on or off for a process that uses this much memory. Cheap unless that has changed a lot.
pub fn adapt_page_size(used_bytes: u64) {
    let advised_at = ADVISED_AT.load(Relaxed);
    if advised_at > 0 {
        prepare_next_pages();
    }
    let has_grown = used_bytes >= advised_at + STEP_BYTES;
    if !has_grown && used_bytes >= advised_at / 2 {
        return;
    }
    let wants_huge = used_bytes >= STEP_BYTES;
    ADVISED_AT.store(if wants_huge { used_bytes } else { 0 }, Relaxed);
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    maps.lines().filter_map(heap_mapping).for_each(|range| crate::sys::advise_huge_pages(range, wants_huge));
}

/// The kernel takes up to milliseconds to clear a huge page. Another thread waits for that before the heap grows into the page.
fn prepare_next_pages() {
    let next = stead_allocator::heap_top().next_multiple_of(HUGE_PAGE_BYTES);
    if PREPARED.swap(next, Relaxed) != next
        && let Ok(preparer) = &*PREPARER
    {
        preparer.thread().unpark();
    }
}

fn prepare_on_demand() {
    crate::sys::set_bulk_work(true);
    loop {
        std::thread::park();
        let next = PREPARED.load(Relaxed);
        crate::sys::populate(next..next + 2 * HUGE_PAGE_BYTES);
    }
}

/// The addresses of a line of `/proc/self/maps`, if that is a large, writable mapping without a file.
fn heap_mapping(line: &str) -> Option<Range<usize>> {
    let [addresses, "rw-p", _offset, _device, "0", ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let (start, end) = addresses.split_once('-')?;
    let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
    (range.len() >= HEAP_MAPPING_BYTES_MIN).then_some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heap_is_found_and_neither_stacks_nor_files() {
        let (on_heap, on_stack) = (Box::new(0u8), 0u8);
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let is_found =
            |byte: &u8| maps.lines().filter_map(heap_mapping).any(|range| range.contains(&(&raw const *byte).addr()));
        assert!(is_found(&on_heap) && !is_found(&on_stack), "{maps}");
        assert_eq!(heap_mapping("100000000-200000000 rw-p 00000000 fe:00 4711 /data/store"), None);
    }
}
