//! Reporting tests that cannot run.

pub use minikv_base::skipped::report;
