//! Settings and their sources.

pub use minikv_model::config::{
    Config, ConfigError, Engine, Environment, Fsync, IpNetwork, Limits, ListenAddr, LoadedConfig,
    LogFormat, MinioPolicyDialect, Secret, ServerRole, SettingOrigin, StoreConfig, Telemetry,
    TlsMode, User,
};
pub use minikv_model::release_0_4::load;

#[deprecated(note = "use `ServerRole`")]
pub use self::ServerRole as Role;
#[deprecated(note = "use `SettingOrigin`")]
pub use self::SettingOrigin as Origin;
#[deprecated(note = "use `LoadedConfig`")]
pub type Loaded = LoadedConfig;
#[deprecated(note = "use `IpNetwork`")]
pub type Network = IpNetwork;
#[deprecated(note = "use `StoreConfig`")]
pub type Store = StoreConfig;

pub mod check {
    pub use minikv_model::config::check::{MAX_PARITY, root_credentials, startable, users};
}

pub mod client_snippets {
    pub use minikv_model::config::client_snippets::{
        Access, Endpoint, SnippetClient, shell_quoted, snippet,
    };

    #[deprecated(note = "use `SnippetClient`")]
    pub use self::SnippetClient as Client;
}

pub mod documented {
    pub use minikv_model::config::documented::Field;
}

pub mod drives {
    pub use minikv_model::config::drives::{
        DATA_DIR_ON_DRIVE, DriveListError, DriveSettings, MAX_DRIVES, MAX_PATH_BYTES, expand,
    };
}

pub mod environment {
    pub use minikv_model::config::environment::{Environment, SettingOrigin};

    #[deprecated(note = "use `SettingOrigin`")]
    pub use self::SettingOrigin as Origin;
}

pub mod error {
    pub use minikv_model::config::error::ConfigError;
}

pub mod example {
    pub use minikv_model::config::example::example;
}

pub mod home {
    pub use minikv_model::config::home::expand;
}

pub mod kubernetes {
    pub use minikv_model::config::kubernetes::is_injected;
}

pub mod minio {
    pub use minikv_model::config::minio::{MinioSettings, NativeSettingKeys, read, variable_of};

    #[deprecated(note = "use `MinioSettings`")]
    pub type Found = MinioSettings;
    #[deprecated(note = "use `NativeSettingKeys`")]
    pub type Ours = NativeSettingKeys;

    pub mod drives {
        pub use minikv_model::config::minio::drives::{
            agree, data_dir, named, only_one, refuse_minio_store,
        };
    }

    pub mod files {
        pub use minikv_model::config::minio::files::{
            certificates, no_pair, pair_in, path_of, unnamed_certificates, with_variables,
        };
    }

    pub mod identity {
        pub use minikv_model::config::minio::identity::providers;
    }

    pub mod options {
        pub use minikv_model::config::minio::options::Options;
    }

    pub mod table {
        pub use minikv_model::config::minio::table::{
            Meaning, MinioVariable, OLD_KEYS, TABLE, row_of, unquoted, value,
        };

        #[deprecated(note = "use `MinioVariable`")]
        pub type Row = MinioVariable;
    }
}

pub mod nearest {
    pub use minikv_model::config::nearest::nearest;
}

pub mod network {
    pub use minikv_model::config::network::IpNetwork;

    #[deprecated(note = "use `IpNetwork`")]
    pub type Network = IpNetwork;
}

pub mod provider {
    pub use minikv_model::config::provider::{
        LdapSettings, OidcSettings, ProviderDefinition, ProviderProtocol, ProviderSettings,
        claim_key,
    };
}

pub mod role {
    pub use minikv_model::config::role::check;
}

pub mod settings {
    pub use minikv_model::config::settings::{SECTIONS, Setting};
    pub use minikv_model::release_0_4::settings;
}

pub mod size {
    pub use minikv_model::config::size::parse_size;
}

pub mod sources {
    pub use minikv_model::config::LoadedConfig;
    pub use minikv_model::config::sources::{ConfigArguments, data_dir};
    pub use minikv_model::release_0_4::load;

    #[deprecated(note = "use `ConfigArguments`")]
    pub type Given = ConfigArguments;
    #[deprecated(note = "use `LoadedConfig`")]
    pub type Loaded = LoadedConfig;
}

pub mod telemetry {
    pub use minikv_model::config::telemetry::{Sampler, Telemetry};
}

pub mod text_file {
    pub use minikv_model::config::text_file::read;
}

pub mod users {
    pub use minikv_model::config::users::{
        DEMO_TENANT, User, are_text, check, is_access_key, is_word,
    };
}

pub mod value {
    pub use minikv_model::config::value::{
        Engine, Fsync, ListenAddr, LogFormat, MinioPolicyDialect, Secret, ServerRole, TlsMode,
    };

    #[deprecated(note = "use `ServerRole`")]
    pub use self::ServerRole as Role;
}
