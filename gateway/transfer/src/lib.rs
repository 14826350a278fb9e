//! The commands that read or write many objects or bytes. Unlike the others, they are optimized.
//!
//! Elsewhere: the command line (`minikv-cli`), and reaching the server (`minikv-client`).
#![deny(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "these macros panic on a closed pipe; use `output`"
)]

pub mod backup;
pub mod export;
pub mod import;
pub mod key_value;
pub mod objects;
pub mod standby;

use key_value::{range, txn, watch};
use minikv_client::exit::Failure;
use minikv_client::output::Output;
use minikv_client::runtime::{on_client_runtime, on_runtime};
use objects::{copy, delete, get, ls, put, share, stat};

/// The arguments of a command. `run` is not `async`, or its caller would compile the command unoptimized.
pub trait Transfer {
    fn run(self, output: Output) -> Result<(), Failure>;
}

impl Transfer for backup::BackupArgs {
    fn run(self, output: Output) -> Result<(), Failure> {
        on_runtime(backup::runtime(), Box::pin(backup::run(self, output)))
    }
}

macro_rules! on_one_thread {
    ($($args:ty => $run:path,)*) => {$(
        impl Transfer for $args {
            fn run(self, output: Output) -> Result<(), Failure> {
                on_client_runtime($run(self, output))
            }
        }
    )*};
}

on_one_thread! {
    backup::restore::RestoreArgs => backup::restore::run,
    copy::CopyArgs => copy::run,
    delete::DeleteArgs => delete::run,
    export::ExportArgs => export::run,
    get::GetArgs => get::run,
    import::ImportArgs => import::run,
    ls::LsArgs => ls::run,
    put::PutArgs => put::run,
    range::RangeArgs => range::run,
    share::ShareArgs => share::run,
    stat::StatArgs => stat::run,
    txn::BatchArgs => txn::batch,
    txn::TxnArgs => txn::txn,
    watch::WatchArgs => watch::run,
}
