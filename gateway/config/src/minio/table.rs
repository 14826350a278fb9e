//! How minikv treats each MinIO server variable.
//!
//! To add a variable, add a row. The first matching row wins; a name that ends in `*` matches by
//! prefix.

pub struct MinioVariable {
    pub name: &'static str,
    pub meaning: Meaning,
    /// Whether a value requests a feature. `MINIO_BROWSER=off`, for example, needs nothing that
    /// minikv lacks.
    pub asks: fn(&str) -> bool,
}

#[derive(Clone, Copy)]
pub enum Meaning {
    /// Holds the value of this setting.
    Setting(&'static str),
    /// Read by `drives`, `identity`, `notify`, `options` or `files`.
    Read,
    /// Irrelevant to the server, and silently ignored.
    Nothing,
    /// Fails startup, unless the equivalent minikv setting `unless` is set.
    Refused {
        /// The minikv alternative, and how to proceed.
        instead: &'static str,
        unless: Option<&'static str>,
    },
    /// Ignored with a warning.
    Unused(&'static str),
}

/// The names of the root key variables before 2021.
pub(crate) const OLD_KEYS: [&str; 2] = ["MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"];

const USERS: Option<&str> = Some("users");
const KEYRING: Option<&str> = Some("keyring");

const IDENTITY: &str = "minikv supports only OpenID Connect and LDAP as external sources of identity. Unset this variable, or define users under [[users]] in the config file, which makes minikv ignore it";
const KMS: &str = "minikv does not support KES or MinIO's KMS server. Unset this variable and use Vault directly (docs/operations/key-management.md), or create a key ring with `minikv key add NAME --keyring FILE` and set MINIKV_KEYRING to its path; this variable is then ignored";
const NODES: &str = "list the nodes and their drives in MINIO_VOLUMES (http://host{1...4}:9000/mnt/d{1...4}), and unset this variable";
const SETS: &str = "minikv has no erasure sets. Choose the width of a stripe with `minikv erasure set K+M`, and unset this variable";
const CLASSES: &str = "all storage classes have the same parity, which MINIO_STORAGE_CLASS_STANDARD sets. Unset this variable";
const NO_SETTING: &str = "minikv has no such setting";
const LOGS: &str = "logs go to standard error; configure them with `log` and `log-format`";
const PLAIN: &str = "minikv's console has no such setting";

pub const TABLE: &[MinioVariable] = &[
    setting("MINIO_ROOT_USER", "root-access-key"),
    setting("MINIO_ROOT_PASSWORD", "root-secret-key"),
    setting("MINIO_ACCESS_KEY", "root-access-key"),
    setting("MINIO_SECRET_KEY", "root-secret-key"),
    setting("MINIO_ADDRESS", "s3-addr"),
    setting("MINIO_CONSOLE_ADDRESS", "http-addr"),
    setting("MINIO_DEFAULT_BUCKETS", "create-buckets"),
    setting("MINIO_DOMAIN", "domains"),
    setting("MINIO_SITE_REGION", "region"),
    setting("MINIO_REGION", "region"),
    setting("MINIO_REGION_NAME", "region"),
    setting("MINIO_API_CORS_ALLOW_ORIGIN", "cors-origins"),
    setting("MINIO_PROMETHEUS_AUTH_TYPE", "public-metrics"),
    setting("MINIO_BROWSER", "console"),
    setting("MINIO_BROWSER_REDIRECT_URL", "console-url"),
    setting("MINIO_SERVER_URL", "s3-url"),
    read("MINIO_ARGS"),
    read("MINIO_VOLUMES"),
    read("MINIO_ENDPOINTS"),
    read("MINIO_NOTIFY_*"),
    // Used by Bitnami's image.
    read("MINIO_DATA_DIR"),
    read("MINIO_CERTS_DIR"),
    read("MINIO_OPTS"),
    read("MINIO_CONFIG_ENV_FILE"),
    // Where data is stored.
    refused(
        "MINIO_CONFIG",
        "minikv does not read MinIO's YAML file. Move the settings to a minikv config file (`minikv config example`), and unset this variable",
        None,
    ),
    asks(refused("MINIO_DISTRIBUTED_*", NODES, None), is_on),
    asks(
        refused("MINIO_ERASURE_SET_DRIVE_COUNT", SETS, None),
        has_copies,
    ),
    read("MINIO_STORAGE_CLASS_STANDARD"),
    asks(
        refused("MINIO_STORAGE_CLASS_RRS", CLASSES, None),
        has_copies,
    ),
    unused("MINIO_STORAGE_CLASS_*", NO_SETTING),
    asks(
        refused(
            "MINIO_WORM",
            "create buckets with an object lock and a default retention, and unset this variable",
            None,
        ),
        is_on,
    ),
    // Who can read the data.
    asks(read("MINIO_IDENTITY_OPENID_*"), is_on),
    asks(read("MINIO_IDENTITY_LDAP_*"), is_on),
    asks(refused("MINIO_IDENTITY_*", IDENTITY, USERS), is_on),
    asks(refused("MINIO_POLICY_*", IDENTITY, USERS), is_on),
    asks(refused("MINIO_IAM_*", IDENTITY, USERS), is_on),
    asks(refused("MINIO_ETCD_*", IDENTITY, USERS), is_on),
    asks(
        refused(
            "MINIO_API_ROOT_ACCESS",
            "the root user cannot be disabled. Keep its secret private, give applications their own keys under [[users]] in the config file, and unset this variable",
            None,
        ),
        |value| !is_on(value),
    ),
    // How the data is encrypted.
    setting("MINIO_KMS_AUTO_ENCRYPTION", "auto-encryption"),
    read("MINIO_KMS_SECRET_KEY"),
    read("MINIO_KMS_SECRET_KEY_FILE"),
    refused("MINIO_KMS_*", KMS, KEYRING),
    refused("MINIO_SSE_*", KMS, KEYRING),
    refused("MINIO_GATEWAY_SSE", KMS, KEYRING),
    // No effect.
    asks(unused("MINIO_BROWSER_*", PLAIN), is_on),
    unused("MINIO_PROMETHEUS_*", PLAIN),
    unused("MINIO_LOG_QUERY_*", PLAIN),
    asks(
        unused(
            "MINIO_COMPRESSION_*",
            "compression is configured per bucket: minikv bucket compression BUCKET zstd",
        ),
        is_on,
    ),
    asks(unused("MINIO_LAMBDA_*", NO_SETTING), is_on),
    asks(unused("MINIO_LOGGER_*", LOGS), is_on),
    asks(unused("MINIO_AUDIT_*", LOGS), is_on),
    unused("MINIO_LOG_*", LOGS),
    unused(
        "MINIO_API_REQUESTS_MAX",
        "use MINIKV_LIMITS_REQUESTS_IN_FLIGHT",
    ),
    unused(
        "MINIO_API_STALE_UPLOADS_EXPIRY",
        "use MINIKV_STORE_UPLOAD_EXPIRY_DAYS",
    ),
    unused("MINIO_API_PORT_NUMBER", "use MINIKV_S3_ADDR=:PORT"),
    unused("MINIO_CONSOLE_PORT_NUMBER", "use MINIKV_HTTP_ADDR=:PORT"),
    unused(
        "MINIO_ACCESS_KEY_OLD",
        "a new root key replaces the old one at the next start",
    ),
    unused(
        "MINIO_SECRET_KEY_OLD",
        "a new root key replaces the old one at the next start",
    ),
    unused("MINIO_API_*", NO_SETTING),
    unused("MINIO_BATCH_*", NO_SETTING),
    unused("MINIO_CACHE_*", NO_SETTING),
    unused("MINIO_DELETE_CLEANUP_INTERVAL", NO_SETTING),
    unused("MINIO_DRIVE_*", NO_SETTING),
    unused("MINIO_FS_OSYNC", NO_SETTING),
    unused("MINIO_HEAL_*", NO_SETTING),
    unused("MINIO_ILM_*", NO_SETTING),
    unused("MINIO_SCANNER_*", NO_SETTING),
    unused("MINIO_ROOTDISK_THRESHOLD_SIZE", NO_SETTING),
    // Specific to the MinIO binary, its support services and its container.
    nothing("MINIO_CALLHOME_*"),
    nothing("MINIO_CI_CD"),
    nothing("MINIO_GROUPNAME"),
    nothing("MINIO_LICENSE"),
    nothing("MINIO_SITE_NAME"),
    nothing("MINIO_SUBNET_*"),
    nothing("MINIO_UPDATE"),
    nothing("MINIO_UPDATE_*"),
    nothing("MINIO_USERNAME"),
];

const fn row(name: &'static str, meaning: Meaning) -> MinioVariable {
    MinioVariable {
        name,
        meaning,
        asks: |_| true,
    }
}

const fn setting(name: &'static str, path: &'static str) -> MinioVariable {
    row(name, Meaning::Setting(path))
}

const fn read(name: &'static str) -> MinioVariable {
    row(name, Meaning::Read)
}

const fn nothing(name: &'static str) -> MinioVariable {
    row(name, Meaning::Nothing)
}

const fn refused(
    name: &'static str,
    instead: &'static str,
    unless: Option<&'static str>,
) -> MinioVariable {
    row(name, Meaning::Refused { instead, unless })
}

const fn unused(name: &'static str, instead: &'static str) -> MinioVariable {
    row(name, Meaning::Unused(instead))
}

const fn asks(row: MinioVariable, asks: fn(&str) -> bool) -> MinioVariable {
    MinioVariable { asks, ..row }
}

/// Parses a boolean the way MinIO does.
pub(super) fn is_on(value: &str) -> bool {
    let off = ["off", "false", "no", "0", "disabled"];
    !off.contains(&value.trim().to_ascii_lowercase().as_str())
}

/// Whether the value requests redundancy. `EC:0` and one drive are equivalent to a single
/// directory.
pub(super) fn has_copies(value: &str) -> bool {
    !matches!(value.trim(), "EC:0" | "0" | "1")
}

pub fn row_of(name: &str) -> Option<&'static MinioVariable> {
    let fits = |row: &&MinioVariable| match row.name.strip_suffix('*') {
        Some(family) => name.starts_with(family),
        None => {
            let is_setting = matches!(row.meaning, Meaning::Setting(_));
            name == row.name || (is_setting && name.strip_suffix("_FILE") == Some(row.name))
        }
    };
    TABLE.iter().find(fits)
}

/// Converts a variable's value to the format of the setting.
pub fn value(path: &str, text: &str) -> String {
    match path {
        "root-access-key" | "root-secret-key" => text.to_owned(),
        "domains" => unquoted(text).to_ascii_lowercase(),
        // The other value, `jwt`, requires authentication.
        "public-metrics" => (unquoted(text) == "public").to_string(),
        "console" => is_on(unquoted(text)).to_string(),
        // Unlike `is_on`, this leaves a misspelled value to be rejected.
        "auto-encryption" => match unquoted(text).to_ascii_lowercase().as_str() {
            "t" | "enabled" => "true".to_owned(),
            "f" | "disabled" => "false".to_owned(),
            other => other.to_owned(),
        },
        "console-url" | "s3-url" => without_path(unquoted(text)).to_owned(),
        _ => unquoted(text).to_owned(),
    }
}

/// Strips the path, because MinIO's console can be served from a subpath.
fn without_path(url: &str) -> &str {
    let host = url.find("://").map_or(0, |at| at + 3);
    let end = url[host..].find('/').map_or(url.len(), |at| host + at);
    &url[..end]
}

/// Strips surrounding quotes. The same file is often used for `docker --env-file` and systemd;
/// Docker leaves the quotes in the value, and word processors turn them into curly quotes.
pub fn unquoted(text: &str) -> &str {
    const QUOTES: [&[char]; 4] = [
        &['"'],
        &['\''],
        &['“', '”', '„', '‟'],
        &['‘', '’', '‚', '‛'],
    ];
    let text = text.trim();
    let inner = |quotes: &[char]| text.strip_prefix(quotes)?.strip_suffix(quotes);
    QUOTES.into_iter().find_map(inner).unwrap_or(text)
}
