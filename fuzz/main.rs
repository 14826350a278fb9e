//! The libFuzzer program for all targets. `MINIKV_FUZZ_TARGET` selects one.
//!
//! Elsewhere: the targets (`targets.rs`), building and running this program (`run.sh`).
#![no_main]

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr::null_mut;
use std::sync::LazyLock;

/// No input justifies a larger allocation.
const MAX_ALLOCATION: usize = 256 << 20;

/// Fails large allocations, which aborts the program. libFuzzer's `-malloc_limit_mb` works only with
/// a sanitizer, and its limit on resident memory misses pages that are never touched.
struct LimitedAllocator;

#[global_allocator]
static ALLOCATOR: LimitedAllocator = LimitedAllocator;

// SAFETY: every call either fails or is passed on to `System` unchanged.
unsafe impl GlobalAlloc for LimitedAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.size() > MAX_ALLOCATION {
            return null_mut();
        }
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}

static TARGET: LazyLock<minikv_fuzz::Target> = LazyLock::new(|| {
    let name = std::env::var("MINIKV_FUZZ_TARGET").unwrap_or_default();
    let target = minikv_fuzz::all()
        .into_iter()
        .find(|target| target.0 == name);
    target.unwrap_or_else(|| {
        panic!("MINIKV_FUZZ_TARGET is {name:?}; set it to a name from `fuzz/run.sh --list`")
    })
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| (TARGET.1)(data));
