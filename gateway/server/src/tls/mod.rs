//! The certificates of ports 9000 and 9001.
//!
//! ```text
//!   --tls-cert, --tls-key  ─> pair ──┐
//!                                     ├─> CurrentCertificate ─> handshake ─> HTTP/1.1
//!   --tls auto ─> authority ─> leaf ─┘       ^ renew: when files or addresses change, or a leaf is halfway to expiry
//! ```
//! Always true: an invalid new pair is never used. The old one stays in use, and the reason is logged.
//!
//! Elsewhere: handshakes (`minikv_listener::tls`).

pub mod authority;
pub mod pair;
pub mod renew;
pub(crate) mod startup;
pub mod validity;

pub use minikv_listener::tls::{Tls, current, is_http2, provider, secured};

#[cfg(test)]
mod tests;
