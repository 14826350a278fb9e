//! Bugs that are planted to check the tests.

pub use minikv_base::planted::{PLANTED, VARIABLE};
#[cfg(feature = "planted")]
pub use minikv_base::planted::{is_on, plant};
