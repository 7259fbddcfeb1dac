//! The allocator of every program that contains this crate: mimalloc, and on threads that ask for it a cache of freed blocks.
//!
//! A write allocates and frees hundreds of small values on one thread; with the C library's allocator that took a third of the thread's
//! time. mimalloc hands out all free blocks of a page before it reuses one, so in a large heap most new values miss the processor's cache.
//! [`BlockCache`] hands out the block that was freed last.
//!
//! Invariant: every block comes from mimalloc, and a small one has room for its size rounded up to its class. So any thread can free
//! any block, with or without a cache.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::{NonNull, null_mut};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use mimalloc::MiMalloc;

const WORD: usize = 8;
/// Larger blocks are rare, and are not cached.
const SMALL_BYTES_MAX: usize = 8 << 10;
/// Up to this size, each number of words is a class. Above it there are four classes for each power of two, as in mimalloc.
const FINE_BYTES_MAX: usize = 1024;
/// How many blocks of each class a thread keeps: 7 MiB in all at most.
const KEPT_MAX: usize = 63;
/// mimalloc regularly walks the free blocks of all pages that a thread owns, which can take 10 ms after many deletions. With this many
/// pages of a size, a thread leaves further ones unowned until it needs them.
const OWNED_PAGES_MAX: std::ffi::c_long = 64;
/// `mi_option_page_max_reclaim` in `mimalloc.h`. The bindings lack it, so a test notices when the list of options changes.
const OWNED_PAGES_OPTION: libmimalloc_sys::mi_option_t = 41;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

struct Allocator;

/// The free blocks of one class.
struct Stack {
    length: Cell<usize>,
    blocks: [Cell<*mut u8>; KEPT_MAX],
}

type Stacks = [Stack; class(SMALL_BYTES_MAX).index + 1];

/// The sizes whose blocks are interchangeable.
struct Class {
    index: usize,
    /// The largest of them.
    bytes: usize,
}

/// How often [`trim`] was called.
static TRIMS: AtomicUsize = AtomicUsize::new(0);
/// See [`heap_top`].
static TOP: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static TRIMS_FOLLOWED: Cell<usize> = const { Cell::new(0) };
    static STACKS: Cell<Option<NonNull<Stacks>>> = const { Cell::new(None) };
}

/// While it lives, the thread that made it reuses the blocks that it frees.
pub struct BlockCache(NonNull<Stacks>);

impl BlockCache {
    /// # Panics
    /// When the thread has one already.
    pub fn for_this_thread() -> BlockCache {
        assert!(STACKS.get().is_none(), "a thread has one cache of blocks");
        let empty = |_| Stack { length: Cell::new(0), blocks: [const { Cell::new(null_mut()) }; KEPT_MAX] };
        let stacks = NonNull::from(Box::leak(Box::new(std::array::from_fn(empty))));
        STACKS.set(Some(stacks));
        BlockCache(stacks)
    }
}

impl Drop for BlockCache {
    fn drop(&mut self) {
        release_cached_blocks();
        STACKS.set(None);
        // SAFETY: it was made by `Box::leak`, and the only other pointer to it is gone. The type is not `Send`, so this is its thread.
        drop(unsafe { Box::from_raw(self.0.as_ptr()) });
    }
}

/// Keeps the pauses of allocations short in a large heap. Call it before other threads start, because mimalloc's options have no lock.
pub fn limit_pauses() {
    // SAFETY: the option exists, and any value is valid.
    unsafe { libmimalloc_sys::mi_option_set(OWNED_PAGES_OPTION, OWNED_PAGES_MAX) };
}

/// Returns unused memory to the kernel, including the blocks that this thread keeps.
pub fn trim() {
    TRIMS.fetch_add(1, Relaxed);
    follow_trim();
}

/// About the highest address at which a small block was ever allocated. A growing heap takes the memory after it next.
pub fn heap_top() -> usize {
    TOP.load(Relaxed)
}

/// Returns this thread's unused memory if any thread has called [`trim`] since the last time. No other thread can do that for it.
pub fn follow_trim() {
    let trims = TRIMS.load(Relaxed);
    if TRIMS_FOLLOWED.replace(trims) == trims {
        return;
    }
    release_cached_blocks();
    // SAFETY: any argument is valid, and mimalloc takes its own locks.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

/// Returns the blocks that this thread keeps to mimalloc.
fn release_cached_blocks() {
    for size in (WORD..=SMALL_BYTES_MAX).step_by(WORD) {
        for block in std::iter::repeat_with(|| take_cached(size)).take_while(|block| !block.is_null()) {
            // SAFETY: the block is mimalloc's, and nobody uses it.
            unsafe { libmimalloc_sys::mi_free(block.cast()) };
        }
    }
}

/// mimalloc aligns every block to a word.
fn is_small(size: usize, align: usize) -> bool {
    size <= SMALL_BYTES_MAX && align <= WORD
}

#[inline]
const fn class(size: usize) -> Class {
    if size <= FINE_BYTES_MAX {
        return Class { index: size.div_ceil(WORD), bytes: size.next_multiple_of(WORD) };
    }
    let power = (size - 1).ilog2();
    let quarters = ((size - 1) >> (power - 2)) + 1;
    let doublings = (power - FINE_BYTES_MAX.ilog2()) as usize;
    Class { index: FINE_BYTES_MAX / WORD + 4 * doublings + quarters - 4, bytes: quarters << (power - 2) }
}

/// This thread's stack for small blocks of a size. It must not be kept beyond the call into the allocator.
fn stack<'a>(size: usize) -> Option<&'a Stack> {
    // SAFETY: the pointer is set only while this thread's `BlockCache` owns the stacks.
    STACKS.get().map(|stacks| &unsafe { stacks.as_ref() }[class(size).index])
}

/// Null if there is none.
fn take_cached(size: usize) -> *mut u8 {
    match stack(size) {
        Some(stack) if stack.length.get() > 0 => {
            stack.length.set(stack.length.get() - 1);
            stack.blocks[stack.length.get()].get()
        }
        _ => null_mut(),
    }
}

/// Returns false if there is no room.
fn keep_cached(block: *mut u8, size: usize) -> bool {
    match stack(size) {
        Some(stack) if stack.length.get() < KEPT_MAX => {
            stack.blocks[stack.length.get()].set(block);
            stack.length.set(stack.length.get() + 1);
            true
        }
        _ => false,
    }
}

// SAFETY: see the invariant above. A block is in a cache only between its release and its next use, and nothing here unwinds.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if !is_small(layout.size(), layout.align()) {
            // SAFETY: the caller's promises are passed on.
            return unsafe { MiMalloc.alloc(layout) };
        }
        let cached = take_cached(layout.size());
        if !cached.is_null() {
            return cached;
        }
        // SAFETY: any size is valid.
        let block = unsafe { libmimalloc_sys::mi_malloc(class(layout.size()).bytes) };
        if block.addr() > heap_top() {
            // Rounded up to the end of its page of blocks, so that this is rare.
            TOP.store(block.addr() | 0xffff, Relaxed);
        }
        block.cast()
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match is_small(layout.size(), layout.align()) {
            // SAFETY: any size is valid.
            true => unsafe { libmimalloc_sys::mi_zalloc(class(layout.size()).bytes).cast() },
            // SAFETY: the caller's promises are passed on.
            false => unsafe { MiMalloc.alloc_zeroed(layout) },
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if !(is_small(layout.size(), layout.align()) && keep_cached(block, layout.size())) {
            // SAFETY: the block is mimalloc's, and the caller gives it up.
            unsafe { MiMalloc.dealloc(block, layout) };
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if !is_small(size, layout.align()) {
            // SAFETY: the caller's promises are passed on.
            return unsafe { MiMalloc.realloc(block, layout, size) };
        }
        if class(layout.size()).index == class(size).index {
            return block;
        }
        // SAFETY: the caller promises that the new layout is valid. Both blocks have room for the copied bytes, and are distinct.
        unsafe {
            let new = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !new.is_null() {
                new.copy_from_nonoverlapping(block, size.min(layout.size()));
                self.dealloc(block, layout);
            }
            new
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_block_that_was_freed_last_is_used_first() {
        let _cache = BlockCache::for_this_thread();
        let (first, second) = (vec![1u8; 41], vec![2u8; 48]);
        let addresses = [second.as_ptr(), first.as_ptr()];
        drop((first, second));
        let again = [vec![3u8; 44], vec![4u8; 48]];
        assert_eq!(again.each_ref().map(|block| block.as_ptr()), addresses);
    }

    #[test]
    fn a_thread_gives_up_its_blocks_after_another_one_has_trimmed() {
        let _cache = BlockCache::for_this_thread();
        let cached = || stack(777).unwrap().length.get();
        drop(std::hint::black_box(vec![1u8; 777]));
        follow_trim();
        assert_eq!(cached(), 1);
        std::thread::spawn(trim).join().unwrap();
        follow_trim();
        assert_eq!(cached(), 0);
    }

    #[test]
    fn blocks_keep_their_contents_while_they_are_resized_and_passed_between_threads() {
        let any_size = |chance: usize| chance / 8 % ((2 * SMALL_BYTES_MAX) >> (chance % 8));
        let churn = move |mut blocks: Vec<Vec<u8>>, seed: u64| {
            for step in 0..20_000 {
                let chance = stead_api::mix(seed << 32 | step) as usize;
                let (index, size) = (chance % blocks.len(), any_size(chance >> 16));
                let block = &mut blocks[index];
                assert!(block.iter().all(|byte| usize::from(*byte) == index), "seed {seed}, step {step}");
                if step % 3 == 0 {
                    *block = vec![0; size];
                    assert!(block.iter().all(|byte| *byte == 0));
                    block.fill(index as u8);
                }
                block.resize(any_size(chance >> 40), index as u8);
                block.shrink_to_fit();
                let wide = Box::new([u128::from(step); 3]);
                assert!(std::hint::black_box(wide.as_ptr()).is_aligned());
            }
            blocks
        };
        let mut blocks = vec![Vec::new(); 200];
        for seed in 0..4 {
            let thread = std::thread::spawn(move || {
                let _cache = (seed % 2 == 0).then(BlockCache::for_this_thread);
                churn(blocks, seed)
            });
            blocks = thread.join().unwrap();
        }
    }

    #[test]
    fn every_block_of_a_class_has_room_for_every_size_in_it() {
        for size in 1..=2 * SMALL_BYTES_MAX {
            let (this, next) = (class(size), class(size + 1));
            assert!((size..size + size / 4 + WORD).contains(&this.bytes), "{size}");
            assert_eq!(next.index, this.index + usize::from(next.bytes != this.bytes), "{size}");
        }
    }

    #[test]
    fn mimalloc_has_the_options_whose_numbers_were_looked_up() {
        assert_eq!(libmimalloc_sys::_mi_option_last, 47, "check OWNED_PAGES_OPTION in mimalloc.h");
    }
}
