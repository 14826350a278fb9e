//! Functions of release 0.4 whose arguments or results have since grown.

pub mod auth;
pub mod ops;
pub mod point_in_time;
pub mod serve;
