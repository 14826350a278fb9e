//! Listeners, TLS, startup and shutdown.

pub use minikv_server::ServeError;

pub use crate::release_0_4::serve::{run, run_in};

pub mod admission {
    pub use minikv_server::admission::{AdmissionSlot, RequestLimiter};

    #[deprecated(note = "use `AdmissionSlot`")]
    pub use self::AdmissionSlot as Place;
    #[deprecated(note = "use `RequestLimiter`")]
    pub use self::RequestLimiter as Admission;
}

pub mod atomic_file {
    pub use minikv_server::atomic_file::write;
}

pub mod banner {
    pub use minikv_server::banner::{Banner, BannerDrive, Ready};
}

pub mod body {
    pub use minikv_server::body::{BodyError, ClientBody, GuardedBody};

    #[deprecated(note = "use `GuardedBody`")]
    pub use self::GuardedBody as Held;
}

pub mod cluster {
    pub use minikv_server::cluster::ClusterNode;

    pub mod address {
        pub use minikv_server::cluster::address::{
            AddressError, listen_addr, own_address, parse_address, parse_node, parse_peer,
        };
    }

    pub mod gateway {}

    pub mod gateway_tokens {
        pub use minikv_server::cluster::gateway_tokens::{
            TokenList, TokensError, add, follow, read, revoke,
        };
    }

    pub mod initial {
        pub use minikv_server::cluster::initial::{
            BootstrapDecision, InitialError, InitialNodeState, Introduction, Port, meet, seal,
        };

        #[deprecated(note = "use `BootstrapDecision`")]
        pub use self::BootstrapDecision as Met;
        #[deprecated(note = "use `InitialNodeState`")]
        pub use self::InitialNodeState as Said;
    }

    pub mod join_handler {
        pub use minikv_server::cluster::join_handler::{
            AUTHORITY, JoinHandler, JoinHandlerError, authority,
        };
    }

    pub mod keyring_sync {
        pub use minikv_server::cluster::keyring_sync::{SharedRingError, follow, read, share};
    }

    pub mod member_file {
        pub use minikv_server::cluster::member_file::{MemberFile, blocks, path};
    }

    pub mod membership {
        pub use minikv_server::cluster::membership::{ClusterMember, MemberError, of, stored};

        #[deprecated(note = "use `ClusterMember`")]
        pub type Member = ClusterMember;
    }

    pub mod token {
        pub use minikv_server::cluster::token::{
            JoinRole, JoinToken, TokenError, VALID_SECONDS, parse_join,
        };

        #[deprecated(note = "use `JoinRole`")]
        pub use self::JoinRole as Admits;
    }

    pub mod waiting {
        pub use minikv_server::cluster::waiting::for_majority;
    }

    #[deprecated(note = "use `join_handler`")]
    pub mod desk {
        pub use minikv_server::cluster::join_handler::{
            AUTHORITY, JoinHandler, JoinHandlerError, authority,
        };

        #[deprecated(note = "use `JoinHandlerError`")]
        pub use self::JoinHandlerError as DeskError;
        #[deprecated(note = "use `JoinHandler`")]
        pub type Desk = JoinHandler;
    }

    #[deprecated(note = "use `keyring_sync`")]
    pub mod ring {
        pub use minikv_server::cluster::keyring_sync::{SharedRingError, follow, read, share};
    }
}

pub mod connection {
    pub use minikv_server::connection::{Handler, run};
}

pub mod credentials {
    pub use minikv_server::credentials::{CredentialsFile, path, read, write};
}

pub mod data_dir {
    pub use minikv_server::data_dir::{Access, DataDir, MirrorError, locate, scratch_dir};
}

pub mod descriptors {
    pub use minikv_server::descriptors::raise_limit;
}

pub mod drives {
    pub use minikv_server::drives::MissingDataDir;
}

pub mod error {
    pub use minikv_server::error::ServeError;
}

pub mod http_port {
    pub use minikv_server::http_port::HttpPort;
}

pub mod keyring {
    pub use minikv_server::keyring::{
        FIRST_KEY, KeyringError, change, check, file_in, is_named, new_key, open, path, read, watch,
    };
}

pub mod listener {
    pub use minikv_server::listener::{ConnectionSlots, bind, serve};

    #[deprecated(note = "use `ConnectionSlots`")]
    pub type Crowd = ConnectionSlots;
}

pub mod lock_holder {
    pub use minikv_server::lock_holder::of;
}

pub mod logging {
    pub use minikv_server::logging::start;
}

pub mod measure {
    pub use minikv_server::measure::{Measure, Measured};
}

pub mod node_options {
    pub use minikv_server::node_options::node_options;
}

pub mod offline {
    pub use minikv_server::offline::{OfflineServer, OfflineServerError};

    pub use crate::release_0_4::serve::offline as serve;
}

pub mod reload {
    pub use minikv_server::reload::Hangups;

    pub use crate::release_0_4::serve::{ReadAgain, Reload};
}

pub mod s3_port {
    pub use minikv_server::s3_port::S3Port;
}

pub mod service_manager {
    pub use minikv_server::service_manager::{keep_alive, ready, stopping};
}

pub mod shutdown {
    pub use minikv_server::shutdown::{Phase, Signals, Stop, Stopper, stopper};
}

pub mod socket {
    pub use minikv_server::socket::Socket;
}

pub mod timeouts {
    pub use minikv_server::timeouts::{Activity, InRequest, Timeout};
}

pub mod tls {
    pub use minikv_server::tls::{Tls, is_http2, provider, secured};

    pub mod authority {
        pub use minikv_server::tls::authority::{Authority, AuthorityError, LEAF_DAYS, names};
    }

    pub mod current {
        pub use minikv_server::tls::current::CurrentCertificate;
    }

    pub mod pair {
        pub use minikv_server::tls::pair::{Pair, PairError, certificates};
    }

    pub mod renew {
        pub use minikv_server::tls::renew::{
            CertificateSource, SourceError, WatchedCertificate, now,
        };

        #[deprecated(note = "use `CertificateSource`")]
        pub use self::CertificateSource as Source;
        #[deprecated(note = "use `WatchedCertificate`")]
        pub type Watched = WatchedCertificate;
    }
}

pub mod users {
    pub use minikv_server::users::{Users, UsersError};

    pub mod known {
        pub use minikv_server::users::known::{All, KnownUser, path, read, write};

        #[deprecated(note = "use `KnownUser`")]
        pub type Known = KnownUser;
    }

    pub mod lost {
        pub use minikv_server::users::lost::{OrphanedBuckets, check};

        #[deprecated(note = "use `OrphanedBuckets`")]
        pub type Lost = OrphanedBuckets;
    }
}

#[deprecated(note = "use `lock_holder`")]
pub mod holder {
    pub use minikv_server::lock_holder::of;
}

#[deprecated(note = "use `offline`")]
pub mod stopped {
    pub use minikv_server::offline::{OfflineServer, OfflineServerError};

    pub use crate::release_0_4::serve::offline as serve;

    #[deprecated(note = "use `OfflineServerError`")]
    pub use self::OfflineServerError as StoppedError;
    #[deprecated(note = "use `OfflineServer`")]
    pub type Stopped = OfflineServer;
}

#[deprecated(note = "use `atomic_file`")]
pub mod whole_file {
    pub use minikv_server::atomic_file::write;
}
