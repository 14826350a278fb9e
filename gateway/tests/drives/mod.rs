//! Real servers that store large objects on drives.

mod commands;
mod failures;
mod maintenance;
mod starts;
