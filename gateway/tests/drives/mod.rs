//! Real servers that store large objects on drives.

mod failures;
mod starts;
