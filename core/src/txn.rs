//! Two-phase commit.

pub mod coordinator {
    pub use minikv_cluster::txn::coordinator::{
        BlockingTxn, Coordinator, CoordinatorStep, Event, Reaction, TxnOutcome,
    };

    #[deprecated(note = "use `CoordinatorStep`")]
    pub use self::CoordinatorStep as Step;
    #[deprecated(note = "use `TxnOutcome`")]
    pub use self::TxnOutcome as Outcome;
}

pub mod participant {
    pub use minikv_cluster::txn::participant::Vote;
}

pub mod recovery {
    pub use minikv_cluster::txn::recovery::{ObservedTxn, RecoveryStep, next_step};

    #[deprecated(note = "use `ObservedTxn`")]
    pub use self::ObservedTxn as Known;
    #[deprecated(note = "use `RecoveryStep`")]
    pub use self::RecoveryStep as Next;
}
