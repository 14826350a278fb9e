//! The `minikv` binary: everything is in the library, so that tests can reach it.

use std::ffi::{c_int, c_long};
use std::process::ExitCode;

const _: () = assert!(
    !minikv_base::planted::PLANTED,
    "the server is never built with planted bugs"
);

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[expect(unsafe_code, reason = "the `mimalloc` crate has no call for these")]
// SAFETY: these are the declarations in mimalloc.h. The functions accept any arguments, on any thread.
unsafe extern "C" {
    safe fn mi_option_set_default(option: c_int, value: c_long);
    safe fn mi_collect(force: bool);
}

/// mimalloc keeps freed pages for a second by default, which can double the memory under load.
fn return_freed_memory_sooner() {
    const MI_OPTION_PURGE_DELAY: c_int = 15;
    const MILLISECONDS: c_long = 10;
    mi_option_set_default(MI_OPTION_PURGE_DELAY, MILLISECONDS);
    // Otherwise the pending purge keeps the old delay, during which a replay can exhaust the memory.
    mi_collect(true);
}

/// A statically linked glibc crashes in NSS modules such as `myhostname` and `systemd`, so it must use
/// only its built-in sources. Only this crate is compiled with `crt-static`, so only it can tell.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "no crate wraps this call")]
fn avoid_nss_modules() {
    use std::ffi::c_char;

    // SAFETY: this is the declaration in nss.h.
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
    }
    if cfg!(target_feature = "crt-static") {
        for (database, sources) in [
            (c"hosts", c"files dns"),
            (c"passwd", c"files"),
            (c"group", c"files"),
        ] {
            // SAFETY: both strings are static and end with NUL, and no other thread exists yet.
            let result = unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
            assert_eq!(result, 0, "cannot configure the lookup of names");
        }
    }
}

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    avoid_nss_modules();
    // With huge pages, the allocator's arenas use 39 MiB more when idle, at the same CPU cost per
    // operation. A kernel that lacks this call has no huge pages to disable.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    minikv_base::env::memory::on_small_budget(return_freed_memory_sooner);
    minikv::cli::main()
}
