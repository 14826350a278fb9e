//! The binary's allocator, called directly.
#![expect(unsafe_code, reason = "an allocator has no safe interface")]

#[path = "../src/allocator.rs"]
mod source;

use std::alloc::{GlobalAlloc, Layout};
use std::sync::Mutex;
use std::{slice, thread};

use source::CachingAllocator;

static ALLOCATOR: CachingAllocator = CachingAllocator::new();

/// A block in which every byte has the same value.
struct Block {
    start: *mut u8,
    layout: Layout,
    byte: u8,
}

// SAFETY: it owns its memory.
unsafe impl Send for Block {}

// SAFETY, for all of these: `start` is a live block of the allocator with this layout.
impl Block {
    fn new(size: usize, align: usize, is_zeroed: bool) -> Block {
        let layout = Layout::from_size_align(size, align).unwrap();
        let allocate = if is_zeroed {
            CachingAllocator::alloc_zeroed
        } else {
            CachingAllocator::alloc
        };
        let start = unsafe { allocate(&ALLOCATOR, layout) };
        let mut block = Block {
            start,
            layout,
            byte: 0,
        };
        block.check_and_refill(if is_zeroed { size } else { 0 });
        block
    }

    fn resize(&mut self, size: usize) {
        let kept = size.min(self.layout.size());
        self.start = unsafe { ALLOCATOR.realloc(self.start, self.layout, size) };
        self.layout = Layout::from_size_align(size, self.layout.align()).unwrap();
        self.check_and_refill(kept);
    }

    fn check_and_refill(&mut self, kept: usize) {
        assert_eq!(self.start.addr() % self.layout.align(), 0);
        assert!(unsafe { mimalloc::usable_size(self.start) } >= self.layout.size());
        assert!(unsafe { slice::from_raw_parts(self.start, kept) } == vec![self.byte; kept]);
        self.byte = fastrand::u8(1..);
        unsafe { self.start.write_bytes(self.byte, self.layout.size()) };
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        self.check_and_refill(self.layout.size());
        unsafe { ALLOCATOR.dealloc(self.start, self.layout) };
    }
}

#[test]
fn block_that_was_freed_last_is_reused_first_even_if_another_thread_allocated_it() {
    for size in [9, 100, 1_000, 8 << 10] {
        let block = thread::spawn(move || Block::new(size, 8, false))
            .join()
            .unwrap();
        let (start, _own) = (block.start, Block::new(size, 8, false));
        drop(block);
        assert_eq!(Block::new(size, 8, false).start, start);
    }
}

#[test]
fn thread_keeps_only_a_few_blocks_and_frees_the_rest() {
    let blocks = Vec::from_iter((0..100).map(|_| Block::new(8 << 10, 8, false)));
    let second = blocks[1].start;
    drop(blocks);
    assert_eq!(Block::new(8 << 10, 8, false).start, second);
}

#[test]
fn block_is_not_kept_after_caching_has_stopped() {
    let (stopped, layout) = (CachingAllocator::new(), Layout::new::<[u8; 100]>());
    stopped.stop_caching();
    // SAFETY: each block is freed once, with its layout. Both allocators use the same thread's cache.
    unsafe {
        let (kept, freed) = (stopped.alloc(layout), stopped.alloc(layout));
        ALLOCATOR.dealloc(kept, layout);
        stopped.dealloc(freed, layout);
        assert_eq!(Block::new(100, 1, false).start, kept);
    }
}

#[test]
fn every_size_fits_into_a_block_that_a_smaller_one_has_left() {
    for size in 1..9_000 {
        Block::new(size, 1, false);
    }
}

#[test]
fn blocks_keep_their_contents_while_threads_resize_exchange_and_free_them() {
    let shared = &Mutex::new(Vec::new());
    let work = |seed| {
        let mut random = fastrand::Rng::with_seed(seed);
        let size = |random: &mut fastrand::Rng| 1 + (random.usize(..20_000) >> random.u32(..14));
        for _ in 0..5_000 {
            let mut block = Block::new(size(&mut random), 1 << random.u32(..8), random.bool());
            let mut blocks = shared.lock().unwrap();
            if blocks.len() < 500 {
                blocks.push(block);
                continue;
            }
            std::mem::swap(&mut block, &mut blocks[random.usize(..500)]);
            blocks[random.usize(..500)].resize(size(&mut random));
        }
    };
    for round in 0..3 {
        thread::scope(|scope| {
            for number in 0..3 {
                scope.spawn(move || work(3 * round + number));
            }
        });
    }
}
