//! Deliberately planted bugs, to check that the test suite catches them.
//!
//! With the feature `planted`, the environment variable `MINIKV_PLANT` enables the named bug in any
//! test; so does `simulate --plant BUG` of minikv-tests. Without the feature, no bug is compiled
//! in. Building the server with the feature fails.
//!
//! Elsewhere: the list of bugs, with what each breaks and which test catches it (`tests/src/planted.rs`, `simulate --planted`).

/// The environment variable that names the bug to switch on. A build without the feature does not read it.
pub const VARIABLE: &str = "MINIKV_PLANT";

/// Whether this build has planted bugs in it.
pub const PLANTED: bool = cfg!(feature = "planted");

/// Marks where a bug can be enabled: one line, next to the rule that it breaks.
///
/// ```text
///   planted!("vote-not-fsynced" => return Ok(()));                    an extra statement
///   let voters = planted!("any-voter-will-do", 1, majority);          a wrong value in place of the right one
/// ```
#[cfg(feature = "planted")]
#[macro_export]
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

/// Without the feature, the bug compiles to nothing.
#[cfg(not(feature = "planted"))]
#[macro_export]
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

    /// Enables one bug for the rest of the process. Returns false if it is too late to choose.
    pub fn plant(name: &str) -> bool {
        ON.set(Some(name.to_owned())).is_ok()
    }

    pub fn is_on(name: &str) -> bool {
        let on = ON.get_or_init(|| std::env::var(super::VARIABLE).ok());
        on.as_deref() == Some(name)
    }
}

#[cfg(feature = "planted")]
pub use switch::{is_on, plant};
