//! The allocator: mimalloc, behind a small cache of freed blocks for each thread.
//!
//! mimalloc reuses a block only after the other free blocks of its page, and returns one that another
//! thread has freed to the page's owner. By then the block has left the CPU's caches. Here the next
//! allocation of the same size on the same thread gets the block that was freed last.
//!
//! Always true:
//! * mimalloc sees every block of a size class with that class's layout, so any of them can serve any
//!   request of the class;
//! * a thread keeps about `BYTES_PER_CLASS` per class at most, and frees them when it ends. Until then
//!   mimalloc cannot release their pages, so a server with a small memory budget caches nothing.
#![expect(unsafe_code, reason = "an allocator cannot be written without it")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};

use mimalloc::MiMalloc;

const ALIGN: usize = 16;
const MAX_CACHED_SIZE: usize = 8 << 10;
const CLASSES: usize = size_class(MAX_CACHED_SIZE).0 + 1;
const BLOCKS_PER_CLASS: usize = 63;
const BYTES_PER_CLASS: usize = 16 << 10;

/// The number and block size of the class that serves `size` bytes, which must not be 0. The sizes are
/// mimalloc's own, so they waste nothing: steps of 16 up to 128, and then four for each doubling.
const fn size_class(size: usize) -> (usize, usize) {
    let shift = ((size - 1) | 127).ilog2() as usize - 2;
    let steps = (size - 1) >> shift;
    (4 * (shift - 4) + steps, (steps + 1) << shift)
}

/// The class of a request, if it has one, and the layout that mimalloc sees.
#[inline]
fn classify(layout: Layout) -> (Option<usize>, Layout) {
    if !(9..=MAX_CACHED_SIZE).contains(&layout.size()) || layout.align() > ALIGN {
        return (None, layout);
    }
    let (class, size) = size_class(layout.size());
    // SAFETY: the alignment is a power of two, and the size is small.
    (Some(class), unsafe {
        Layout::from_size_align_unchecked(size, ALIGN)
    })
}

/// Unused blocks of one class. They are not linked, because reading a link often misses the CPU's caches.
struct FreeList {
    len: Cell<usize>,
    blocks: [Cell<*mut u8>; BLOCKS_PER_CLASS],
}

impl FreeList {
    const fn new() -> FreeList {
        FreeList {
            len: Cell::new(0),
            blocks: [const { Cell::new(ptr::null_mut()) }; BLOCKS_PER_CLASS],
        }
    }

    #[inline]
    fn pop(&self) -> Option<*mut u8> {
        let last = self.len.get().wrapping_sub(1);
        let block = self.blocks.get(last)?.get();
        self.len.set(last);
        Some(block)
    }

    /// Returns false if the list is full.
    #[inline]
    fn push(&self, block: *mut u8, size: usize) -> bool {
        let len = self.len.get();
        let has_room = len < BLOCKS_PER_CLASS && len * size < BYTES_PER_CLASS;
        if has_room {
            self.blocks[len].set(block);
            self.len.set(len + 1);
        }
        has_room
    }
}

struct ThreadCache([FreeList; CLASSES]);

thread_local! {
    static CACHE: ThreadCache = const { ThreadCache([const { FreeList::new() }; CLASSES]) };
}

impl Drop for ThreadCache {
    fn drop(&mut self) {
        let mut size = 0;
        for list in &self.0 {
            size = size_class(size + 1).1;
            while let Some(block) = list.pop() {
                // SAFETY: mimalloc has allocated the block with this layout, and the list owned it.
                unsafe { MiMalloc.dealloc(block, Layout::from_size_align_unchecked(size, ALIGN)) };
            }
        }
    }
}

pub struct CachingAllocator {
    is_caching: AtomicBool,
}

impl CachingAllocator {
    pub const fn new() -> CachingAllocator {
        CachingAllocator {
            is_caching: AtomicBool::new(true),
        }
    }

    /// From now on, freed blocks go straight to mimalloc.
    pub fn stop_caching(&self) {
        self.is_caching.store(false, Ordering::Relaxed);
    }
}

// SAFETY: a block comes from mimalloc, with a layout that `classify` derives from the caller's and that
// is at least as large and as aligned. It belongs to one caller or one list at a time.
unsafe impl GlobalAlloc for CachingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (class, layout) = classify(layout);
        if let Some(class) = class
            && let Ok(Some(block)) = CACHE.try_with(|cache| cache.0[class].pop())
        {
            return block;
        }
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc_zeroed(classify(layout).1) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let (class, layout) = classify(layout);
        let push = |class: usize| CACHE.try_with(|cache| cache.0[class].push(block, layout.size()));
        if !self.is_caching.load(Ordering::Relaxed) || class.map(push) != Some(Ok(true)) {
            unsafe { MiMalloc.dealloc(block, layout) };
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the new size is valid for this alignment.
        let wanted = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        match (classify(layout).0, classify(wanted).0) {
            (None, None) => unsafe { MiMalloc.realloc(block, layout, size) },
            (old, new) if old == new => block,
            _ => unsafe {
                let moved = self.alloc(wanted);
                if !moved.is_null() {
                    ptr::copy_nonoverlapping(block, moved, size.min(layout.size()));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}
