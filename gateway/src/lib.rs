//! Runs a minikv server inside another program. See docs/reference/rust-library.md.
//!
//! This crate exports what that page shows. The crates in its subdirectories, which ARCHITECTURE.md
//! describes, can change in any release.

/// The `minikv` command.
pub mod cli {
    pub use minikv_cli::main;
}

/// The settings of a server.
pub mod config {
    pub use minikv_config::{Config, ConfigError, Environment, ServerSettings, load};

    pub mod sources {
        pub use minikv_config::sources::ConfigArguments;
    }
}

/// A small S3 client.
pub mod outbound {
    pub use minikv_service::outbound::store;

    pub mod address {
        pub use minikv_service::outbound::address::TargetUrl;
    }

    pub mod client {
        pub use minikv_service::outbound::client::{OutboundClient, whole};
    }

    pub mod retry {
        pub use minikv_service::outbound::retry::RetryPolicy;
    }
}

/// Runs a server.
pub mod serve {
    pub use minikv_server::{ServeError, run};

    pub mod banner {
        pub use minikv_server::banner::Ready;
    }

    pub mod credentials {
        pub use minikv_server::credentials::{CredentialsFile, read};
    }
}
