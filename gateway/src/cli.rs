//! The commands of `minikv`.

pub use minikv_cli::{Cli, command, main};

pub mod client {
    pub use minikv_cli::client::{CliClient, ClientCall, Side, TOO_LARGE};

    #[deprecated(note = "use `ClientCall`")]
    pub type Call = ClientCall;
    #[deprecated(note = "use `CliClient`")]
    pub type Client = CliClient;

    pub mod body {
        pub use minikv_cli::client::body::{CallBody, Outgoing, ProgressCallback};

        #[deprecated(note = "use `CallBody`")]
        pub use self::CallBody as Content;
        #[deprecated(note = "use `ProgressCallback`")]
        pub type Progress = ProgressCallback;
    }

    pub mod endpoint {
        pub use minikv_cli::client::endpoint::Endpoint;
    }

    pub mod trust {
        pub use minikv_cli::client::trust::Trust;
    }
}

pub mod connection {
    pub use minikv_cli::connection::{
        ClientCredentials, ConnectionArgs, Prefer, ServerConnection, object_name,
    };
}

pub mod exit {
    pub use minikv_cli::exit::{Exit, Failure, chain};
}

pub mod output {
    pub use minikv_cli::output::{Output, print, visible};
}

#[deprecated(note = "use `connection`")]
pub mod target {
    pub use minikv_cli::connection::{
        ClientCredentials, ConnectionArgs, Prefer, ServerConnection, object_name,
    };

    #[deprecated(note = "use `ClientCredentials`")]
    pub type Keys = ClientCredentials;
    #[deprecated(note = "use `ServerConnection`")]
    pub type Target = ServerConnection;
    #[deprecated(note = "use `ConnectionArgs`")]
    pub type TargetArgs = ConnectionArgs;
}
