//! Counts the bytes of the heap, so that the broker sees their growth between two measurements of its memory.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, Ordering::Relaxed};

/// A thread reports its changes when they reach so many bytes. A shared count for each call would slow all threads down.
const REPORTED_FROM: usize = 32 << 10;

static BYTES: AtomicIsize = AtomicIsize::new(0);

thread_local! {
    static UNREPORTED: Cell<isize> = const { Cell::new(0) };
}

/// Only its changes mean something: it starts high, because threads end with changes unreported.
pub(crate) fn bytes() -> u64 {
    (1_u64 << 56).wrapping_add_signed(BYTES.load(Relaxed) as i64)
}

/// What the C library takes for a block.
const fn taken(size: usize) -> isize {
    (size | 15).wrapping_add(17).cast_signed()
}

#[inline]
fn count(change: isize) {
    let sum = UNREPORTED.get().wrapping_add(change);
    if sum.unsigned_abs() < REPORTED_FROM {
        UNREPORTED.set(sum);
    } else {
        UNREPORTED.set(0);
        BYTES.fetch_add(sum, Relaxed);
    }
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: each call goes to the system's allocator unchanged, and counting neither allocates nor panics.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(taken(layout.size()));
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(taken(layout.size()));
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(taken(layout.size()).wrapping_neg());
        // SAFETY: as above.
        unsafe { System.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(taken(size).wrapping_sub(taken(layout.size())));
        // SAFETY: as above.
        unsafe { System.realloc(block, layout, size) }
    }
}

#[cfg(test)]
mod tests {
    /// Other tests allocate meanwhile, but far less. The pages are never touched.
    #[test]
    fn the_count_follows_a_block_that_grows_and_is_freed() {
        let before = super::bytes();
        let quarters = || (super::bytes() + (1 << 27) - before) >> 28;
        let mut block = std::hint::black_box(Vec::<u8>::with_capacity(1 << 28));
        assert_eq!(quarters(), 1);
        block.reserve_exact(2 << 28);
        assert_eq!(quarters(), 2);
        drop(block);
        assert_eq!(quarters(), 0);
    }
}
