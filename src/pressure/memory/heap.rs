//! Counts the bytes of the heap, so that a node sees their growth between two samples of its memory.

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
#[inline]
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

/// The system's allocator, with a count of its bytes. If a program makes it its `#[global_allocator]`, the growth of its heap counts
/// towards the level of memory at once, and not only after the next sample.
#[derive(Clone, Copy, Debug, Default)]
pub struct CountingAllocator;

// SAFETY: each call goes to the system's allocator unchanged, and counting neither allocates nor panics.
unsafe impl GlobalAlloc for CountingAllocator {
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
