//! The allocator of the program `plimsoll`. A serving thread keeps the small blocks that it frees, and takes them again without a call of the C library.
//!
//! A commit ends many requests at once, which overflows glibc's own cache of seven blocks for each size. Kept blocks count as used.

use plimsoll::pressure::CountingAllocator;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;

/// glibc's blocks have room for 8 bytes more than a multiple of this, and are aligned by it.
const STEP: usize = 16;
const CLASSES: usize = 256;
/// The most bytes that all threads keep together.
const KEPT_MAX: usize = 1 << 20;

struct Kept {
    /// A list for each size. A block begins with the address of the next.
    lists: [Cell<*mut u8>; CLASSES],
    bytes: Cell<usize>,
    bytes_max: Cell<usize>,
}

thread_local! {
    static KEPT: Kept = const {
        Kept { lists: [const { Cell::new(ptr::null_mut()) }; CLASSES], bytes: Cell::new(0), bytes_max: Cell::new(0) }
    };
}

/// Lets this thread keep blocks, as one of so many. It must last as long as the program, because its end frees none.
pub fn keep_blocks(threads: usize) {
    KEPT.with(|kept| kept.bytes_max.set(KEPT_MAX / threads));
}

/// None for a block that is never kept.
#[inline]
fn class(layout: Layout) -> Option<usize> {
    let class = (layout.size().max(STEP) + 7) / STEP;
    (class < CLASSES && layout.align() <= STEP).then_some(class)
}

/// All blocks of a class are allocated and freed with this.
#[inline]
const fn layout_of(class: usize) -> Layout {
    // SAFETY: the alignment is a power of two, and a class is small.
    unsafe { Layout::from_size_align_unchecked(class * STEP + 8, STEP) }
}

// These two are apart, so that the usual case need not save registers.
#[inline(never)]
unsafe fn allocate(layout: Layout) -> *mut u8 {
    // SAFETY: the caller keeps the same contract.
    unsafe { CountingAllocator.alloc(layout) }
}

#[inline(never)]
unsafe fn free(block: *mut u8, layout: Layout) {
    // SAFETY: as above.
    unsafe { CountingAllocator.dealloc(block, layout) }
}

impl Kept {
    #[inline]
    fn pop(&self, class: usize) -> Option<*mut u8> {
        let block = Some(self.lists[class].get()).filter(|block| !block.is_null())?;
        // SAFETY: `push` has written the address, and nobody else has the block.
        self.lists[class].set(unsafe { block.cast::<*mut u8>().read() });
        self.bytes.set(self.bytes.get() - layout_of(class).size());
        Some(block)
    }

    /// # Safety
    /// The block is of this class, and is no longer used.
    #[inline]
    unsafe fn push(&self, class: usize, block: *mut u8) {
        let bytes = self.bytes.get() + layout_of(class).size();
        if bytes > self.bytes_max.get() {
            // SAFETY: the caller's promise.
            return unsafe { self.overflow(class, block) };
        }
        self.bytes.set(bytes);
        // SAFETY: each block is large enough for an address, and aligned for one.
        unsafe { block.cast::<*mut u8>().write(self.lists[class].replace(block)) };
    }

    /// Frees all, so that sizes which are no longer used do not keep the room.
    ///
    /// # Safety
    /// As [`Self::push`].
    #[inline(never)]
    unsafe fn overflow(&self, class: usize, block: *mut u8) {
        // SAFETY: each block was allocated with the layout of its class.
        let free = |class, block| unsafe { free(block, layout_of(class)) };
        free(class, block);
        for class in (0..CLASSES).take_while(|_| self.bytes.get() > 0) {
            while let Some(block) = self.pop(class) {
                free(class, block);
            }
        }
    }
}

/// A [`CountingAllocator`] with those lists before it.
#[derive(Debug)]
pub struct Allocator;

// SAFETY: a block has at least the size and the alignment that were asked for, and is either with its user or in one thread's list.
// Its class follows from the layout that the caller gives back. Nothing here allocates or panics.
// The calls are not inlined, because the program itself is hardly optimised.
unsafe impl GlobalAlloc for Allocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: neither layout is empty.
        match class(layout) {
            Some(class) => KEPT
                .with(|kept| kept.pop(class))
                .unwrap_or_else(|| unsafe { allocate(layout_of(class)) }),
            None => unsafe { allocate(layout) },
        }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: `alloc` has given the block for this layout.
        match class(layout) {
            Some(class) => KEPT.with(|kept| unsafe { kept.push(class, block) }),
            None => unsafe { free(block, layout) },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the same contract, and the block has that size.
        unsafe {
            if class(layout).is_none() {
                return CountingAllocator.alloc_zeroed(layout);
            }
            let block = self.alloc(layout);
            if !block.is_null() {
                block.write_bytes(0, layout.size());
            }
            block
        }
    }

    unsafe fn realloc(&self, block: *mut u8, old: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller promises that the block has the old layout, and that the new one is valid. Both have what is copied.
        unsafe {
            let new = Layout::from_size_align_unchecked(size, old.align());
            match (class(old), class(new)) {
                (None, None) => CountingAllocator.realloc(block, old, size),
                (before, after) if before == after => block,
                _ => {
                    let moved = self.alloc(new);
                    if !moved.is_null() {
                        ptr::copy_nonoverlapping(block, moved, old.size().min(size));
                        self.dealloc(block, old);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_keep_their_bytes_and_a_thread_keeps_only_its_share() {
        keep_blocks(16);
        let mut chance = fastrand::Rng::with_seed(1);
        let mut layout = || {
            Layout::from_size_align(
                chance.usize(1..5_000) / chance.usize(1..9) + 1,
                1 << chance.u8(..6),
            )
            .unwrap()
        };
        // SAFETY: each block is used within its layout, and freed once.
        unsafe {
            let bytes = |block: *mut u8, len| std::slice::from_raw_parts_mut(block, len);
            let mut blocks =
                [(); 200].map(|()| layout()).map(|first| (Allocator.alloc_zeroed(first), first));
            for (step, at) in (0..50).flat_map(|step| (0..200).map(move |at| (step, at))) {
                let ((block, old), mut new) = (blocks[usize::from(at)], layout());
                let block = if step % 3 == 0 {
                    Allocator.dealloc(block, old);
                    let block = Allocator.alloc_zeroed(new);
                    assert_eq!(bytes(block, new.size()), vec![0; new.size()]);
                    block
                } else {
                    new = Layout::from_size_align(new.size(), old.align()).unwrap();
                    let (block, len) =
                        (Allocator.realloc(block, old, new.size()), old.size().min(new.size()));
                    assert_eq!(bytes(block, len), vec![at; len]);
                    block
                };
                bytes(block, new.size()).fill(at);
                blocks[usize::from(at)] = (block, new);
                assert_eq!(block.addr() % new.align(), 0);
                assert!(KEPT.with(|kept| kept.bytes.get()) <= KEPT_MAX / 16);
            }
            keep_blocks(1);
            let block = Allocator.alloc(Layout::new::<[u8; 100]>());
            Allocator.dealloc(block, Layout::new::<[u8; 100]>());
            assert_eq!(
                KEPT.with(|kept| kept.pop(class(Layout::new::<[u8; 90]>()).unwrap())),
                Some(block)
            );
        }
    }
}
