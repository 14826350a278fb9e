//! Clock, disk, network, randomness and tasks.

pub use minikv_base::env::Env;

pub mod clock {
    pub use minikv_base::env::clock::{
        Elapsed, Instant, LIVENESS_TICK, Sleep, Timeout, now, sleep, sleep_until, timeout,
        timeout_at, until_tick, wall_ms,
    };
}

pub mod disk {
    pub use minikv_base::env::disk::{
        DirEntry, DirLock, Disk, DiskPath, File, MemoryDisk, Open, RealDisk, Space,
    };
}

pub mod net {
    pub use minikv_base::env::net::{KnownPeer, Net, NoNetwork, NotSent, TrafficClass};

    #[deprecated(note = "use `NoNetwork`")]
    pub use self::NoNetwork as Alone;
    #[deprecated(note = "use `TrafficClass`")]
    pub use self::TrafficClass as Lane;
}

pub mod random {
    pub use minikv_base::env::random::{Generator, below, fill, generator, u64};
}

pub mod runtime {
    pub use minikv_base::env::runtime::EnvRuntime;
}

pub mod sim {
    pub use minikv_sim::{
        Active, Crashed, Delivery, Entered, Fate, Fault, Killed, Latency, MountHealth,
        NetworkConditions, Op, OpKind, PowerCut, Scope, SentMessage, Sim, SimDisk, SimMounts,
        SimNet, Unsynced, active, enter, outside_scopes, run, run_traced, set_wall_offset_ms,
        take_panics,
    };

    #[deprecated(note = "use `PowerCut`")]
    pub use self::PowerCut as Choice;
}

#[doc(hidden)]
pub mod sync {
    pub use minikv_base::env::sync::{AtomicU32, AtomicU64, AtomicWaker, Mutex, Notify};
}

pub mod task {
    pub use minikv_base::env::task::{
        JoinError, JoinHandle, blocking, spawn, spawn_thread, yield_now,
    };
}
