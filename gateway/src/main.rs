//! The `minikv` binary: everything is in the library, so that tests can reach it.

use std::process::ExitCode;

const _: () = assert!(
    !minikv_base::planted::PLANTED,
    "the server is never built with planted bugs"
);

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // With huge pages, the allocator's arenas use 82 MiB when idle; without them, 43 MiB, at the
    // same CPU cost per operation. A kernel that lacks this call has no huge pages to disable.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    minikv::cli::main()
}
