//! Object lock: retentions and legal holds, which protect a version from deletion.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockMode {
    /// Users with the permission may end it early.
    Governance,
    /// No user can end it early.
    Compliance,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    pub mode: LockMode,
    /// Milliseconds since 1970.
    pub until_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lock {
    /// After its date it protects nothing, but clients can still read it.
    pub retention: Option<Retention>,
    /// The legal hold. `None`: it was never set.
    pub hold: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockChange {
    /// `None` removes the retention.
    Retention(Option<Retention>),
    /// Turns the legal hold on or off.
    Hold(bool),
}
