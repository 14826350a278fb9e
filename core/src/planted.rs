//! Bugs planted on purpose, to see whether the suite notices them.
//!
//! With the feature `planted`, the environment variable `MINIKV_PLANT` switches one of them on by name, in any test; so does
//! `simulate --plant BUG` of minikv-tests. Without the feature none is compiled. The server refuses to be built with it.
//!
//! Elsewhere: the list of bugs, with what each breaks and which test catches it (`tests/src/planted.rs`, `simulate --planted`).

/// The environment variable that names the bug to switch on. A build without the feature does not read it.
pub const VARIABLE: &str = "MINIKV_PLANT";

/// Whether this build has planted bugs in it.
pub const PLANTED: bool = cfg!(feature = "planted");

/// A place where a bug can be switched on: one line, beside the rule that it breaks.
///
/// ```text
///   planted!("vote-not-fsynced" => return Ok(()));                    an extra statement
///   let voters = planted!("any-voter-will-do", 1, majority);          a wrong value in place of the right one
/// ```
#[cfg(feature = "planted")]
#[macro_export]
#[doc(hidden)]
macro_rules! planted {
    ($name:literal => $wrong:expr) => {
        if $crate::planted::is_on($name) {
            $wrong;
        }
    };
    ($name:literal, $wrong:expr, $right:expr) => {
        match $crate::planted::is_on($name) {
            true => $wrong,
            false => $right,
        }
    };
}

/// Without the feature nothing is left of the bug.
#[cfg(not(feature = "planted"))]
#[macro_export]
#[doc(hidden)]
macro_rules! planted {
    ($name:literal => $wrong:expr) => {};
    ($name:literal, $wrong:expr, $right:expr) => {
        $right
    };
}

#[cfg(feature = "planted")]
mod switch {
    use std::sync::OnceLock;

    static ON: OnceLock<Option<String>> = OnceLock::new();

    /// Switches one bug on for the rest of the process. False: it is too late to choose.
    pub fn plant(name: &str) -> bool {
        ON.set(Some(name.to_owned())).is_ok()
    }

    #[doc(hidden)]
    pub fn is_on(name: &str) -> bool {
        let on = ON.get_or_init(|| std::env::var(super::VARIABLE).ok());
        on.as_deref() == Some(name)
    }
}

#[cfg(feature = "planted")]
pub use switch::{is_on, plant};
