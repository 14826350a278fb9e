//! Reads settings from flags, the environment, the config file and defaults, and applies their
//! precedence.
//!
//! ```text
//!   defaults <- file <- variables of a MinIO server <- ours (X or X_FILE) <- flags        each setting by itself
//! ```
//! Always true:
//! * the origin of every value is known, so that an error can name it;
//! * unknown variables that start with `MINIKV_` are not errors. Those that look like typos produce
//!   warnings.
//!
//! Elsewhere: which settings may be empty (`empty`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use toml::{Table, Value};

use super::drives;
use super::environment::{Environment, SettingOrigin};
use super::error::ConfigError;
use super::kms::{self, KmsSettings};
use super::nearest::nearest;
use super::settings::{SECTIONS, Setting, settings};
use super::size::{parse_rate, parse_size};
use super::telemetry;
use super::values::SettingValues;
use super::{
    Config, ServerRole, ServerSettings, check, empty, home, kubernetes, minio, role, temporary,
    text_file, users,
};
use minikv_model::object::span;
use minikv_model::object::text::Syntax;

const ACCEPT_DATA_LOSS: &str = "MINIKV_ACCEPT_DATA_LOSS";

/// minikv variables that are not settings.
const OTHER_VARIABLES: &[&str] = &[
    ACCEPT_DATA_LOSS,
    "MINIKV_BACKUP_ACCESS_KEY",
    "MINIKV_BACKUP_ENDPOINT",
    "MINIKV_BACKUP_PASSWORD",
    "MINIKV_BACKUP_PASSWORD_FILE",
    "MINIKV_BACKUP_SECRET_KEY",
    "MINIKV_BANDWIDTH",
    "MINIKV_CONFIG",
    "MINIKV_ENDPOINT",
    "MINIKV_FROM_ACCESS_KEY",
    "MINIKV_FROM_ACCESS_KEY_FILE",
    "MINIKV_FROM_SECRET_KEY",
    "MINIKV_FROM_SECRET_KEY_FILE",
    "MINIKV_HTTP_ENDPOINT",
    "MINIKV_OUTBOUND_ATTEMPTS",
    "MINIKV_OUTBOUND_TIMEOUT_SECONDS",
    "MINIKV_PROFILE",
];

#[derive(Clone, Debug, Default)]
pub struct ConfigArguments {
    pub config: Option<PathBuf>,
    /// Key and value.
    pub flags: Vec<(&'static str, String)>,
    /// The positional arguments, as in MinIO: one data directory, or drives that also hold it.
    pub directories: Vec<String>,
    /// Directory with `public.crt` and `private.key`.
    pub certs_dir: Option<PathBuf>,
    pub accept_data_loss: bool,
}

/// Settings with their values and origins.
type Layer = Vec<(&'static Setting, Value, SettingOrigin)>;

/// The origin of every setting that does not use its default.
pub(crate) type Origins = BTreeMap<&'static str, SettingOrigin>;

/// Reads all sources and validates the result.
pub fn load(
    given: &ConfigArguments,
    environment: &Environment,
) -> Result<ServerSettings, ConfigError> {
    let mut warnings = Vec::new();
    let environment = &minio::files::read_variables(environment, &mut warnings)?;
    warnings.extend(likely_mistakes(environment));
    let mut layers = Layer::new();
    if let Some(path) = default_data_dir(environment) {
        let origin = SettingOrigin::Variable("STATE_DIRECTORY".into());
        layers.extend(found("data-dir").map(|s| (s, Value::String(path), origin)));
    }
    layers.extend(from_named_file(
        given.config.as_deref(),
        environment,
        &mut warnings,
    )?);
    let mut stronger = from_variables(environment, |setting| !setting.is_list_of_tables())?;
    stronger.extend(from_flags(given, environment, &mut warnings)?);

    // `collect` would compile an unoptimized sort of `&str`, which key-value requests would then share.
    let keys = |layer: &Layer| {
        let mut keys: BTreeSet<&'static str> = BTreeSet::new();
        keys.extend(layer.iter().map(|(setting, ..)| setting.path));
        keys
    };
    let ours = minio::NativeSettingKeys {
        stronger: keys(&stronger),
        in_file: keys(&layers),
    };
    let minio = minio::read(environment, &ours)?;
    warnings.extend(minio.warnings);
    for (path, text, origin) in minio.settings {
        if let Some(setting) = found(path) {
            let value = typed(setting, &text, &origin)?;
            layers.push((setting, value, origin));
        }
    }
    layers.extend(stronger);

    let (mut config, mut origins) = merge(layers)?;
    for (setting, path) in [
        ("data-dir", Some(&mut config.data_dir)),
        ("apply", config.apply.as_mut()),
        ("keyring", config.keyring.as_mut()),
        ("tls-cert", config.tls_cert.as_mut()),
        ("tls-key", config.tls_key.as_mut()),
    ] {
        if let Some(path) = path {
            *path = home::expand_setting(setting, path, environment, &mut warnings)?;
        }
    }
    let mut drives =
        minio::drives::apply(&given.directories, environment, &mut config, &mut origins)?;
    empty::reject(given, environment, &origins)?;
    if config.temporary {
        temporary::apply(&mut config, &origins)?;
    }
    drives.accept_data_loss =
        given.accept_data_loss || is_on(environment, ACCEPT_DATA_LOSS, "accept-data-loss")?;
    if config.role == ServerRole::Node {
        drives.paths = drives::paths_of(&config, environment)?;
        warnings.extend(drives::literal_name_warning(
            &config.data_dir,
            drives.hold_data_dir,
        ));
    }
    if !drives.hold_data_dir {
        drives::check_apart(&config.data_dir, &drives.paths)?;
    }
    check::startable(&config)?;
    warnings.extend(role::check(&config, &origins)?);
    let origin = origins
        .get("otlp-endpoint")
        .unwrap_or(&SettingOrigin::Default);
    let endpoint = config.otlp_endpoint.as_deref();
    let telemetry = telemetry::read(endpoint, origin, environment, &mut warnings)?;
    let kms = KmsSettings::read(&config, &origins, environment, config.keyring.as_deref())?;
    warnings.extend(minio::notify::read(environment, &config).warnings);
    let providers = if ours.in_file.contains("users") {
        Vec::new()
    } else {
        minio::identity::providers(environment, given.certs_dir.as_deref())?
    };
    Ok(ServerSettings {
        providers,
        config,
        telemetry,
        drives,
        origins,
        warnings,
        kms,
    })
}

/// Reads only the settings of the KMS, for a command that changes the key ring of a server.
pub fn kms_settings(
    config_file: Option<&Path>,
    environment: &Environment,
    keyring: Option<&Path>,
) -> Result<KmsSettings, ConfigError> {
    let environment = &minio::files::with_variables(environment)?;
    let is_of_vault = |setting: &Setting| setting.path.starts_with(kms::VAULT_KEY_PREFIX);
    let mut layers = from_named_file(config_file, environment, &mut Vec::new())?;
    layers.retain(|(setting, ..)| is_of_vault(setting));
    layers.extend(from_variables(environment, is_of_vault)?);
    let (config, origins) = merge(layers)?;
    if config.vault_addr.is_none() {
        environment.reject_empty("MINIKV_VAULT_ADDR")?;
    }
    KmsSettings::read(&config, &origins, environment, keyring)
}

/// The path that a config file gives for `key`, if any.
pub fn path_in_file(
    config_file: &Path,
    key: &str,
    environment: &Environment,
) -> Result<Option<PathBuf>, ConfigError> {
    let layer = from_named_file(Some(config_file), environment, &mut Vec::new())?;
    let value = layer.iter().find(|(setting, ..)| setting.path == key);
    let text = value
        .and_then(|(_, value, _)| value.as_str())
        .filter(|text| !text.is_empty());
    let expand =
        |text: &str| home::expand_setting(key, text.as_ref(), environment, &mut Vec::new());
    text.map(expand).transpose()
}

/// The last layer wins. An invalid value in an earlier one is still reported.
fn merge(layers: Layer) -> Result<(Config, Origins), ConfigError> {
    let mut values = SettingValues::default();
    let mut origins = Origins::new();
    for (setting, value, origin) in layers {
        try_alone(setting, &value, &origin)?;
        values.set(setting.path, value);
        origins.insert(setting.path, origin);
    }
    let config = values.parse().map_err(|cause| ConfigError::BadValue {
        key: "config".to_owned(),
        value: "as given".to_owned(),
        origin: SettingOrigin::Default,
        what: cause.to_string(),
    })?;
    Ok((config, origins))
}

/// Reads a boolean variable that is not a setting. An error calls it `key`.
fn is_on(environment: &Environment, variable: &str, key: &str) -> Result<bool, ConfigError> {
    let text = environment.get(variable).unwrap_or("false");
    boolean(text).ok_or_else(|| ConfigError::BadValue {
        key: key.to_owned(),
        value: format!("`{text}`"),
        origin: SettingOrigin::Variable(variable.to_owned()),
        what: "it must be true or false".to_owned(),
    })
}

fn boolean(text: &str) -> Option<bool> {
    match text.trim() {
        "true" | "1" | "yes" | "on" => Some(true),
        "false" | "0" | "no" | "off" => Some(false),
        _ => None,
    }
}

fn from_flags(
    given: &ConfigArguments,
    environment: &Environment,
    warnings: &mut Vec<String>,
) -> Result<Layer, ConfigError> {
    let mut flags = Vec::new();
    if !given.directories.is_empty() {
        minio::drives::agree(&given.directories.join(" "), environment)?;
        let dir = minio::drives::as_data_dir("the command line", &given.directories)?;
        flags.push(("data-dir", dir));
    }
    if let Some(dir) = &given.certs_dir {
        let dir = &home::expand("--certs-dir", dir, environment)?;
        match minio::files::pair_in(dir) {
            Some([cert, key]) => flags.extend([("tls-cert", cert), ("tls-key", key)]),
            None => warnings.push(minio::files::no_pair("--certs-dir", dir)),
        }
    }
    flags.extend(given.flags.iter().cloned());
    let mut layer = Layer::new();
    for (path, text) in flags {
        if let Some(setting) = found(path) {
            let origin = SettingOrigin::Flag(path.to_owned());
            let value = typed(setting, &text, &origin)?;
            layer.push((setting, value, origin));
        }
    }
    Ok(layer)
}

/// Resolves only the data directory, the one server setting that client commands use. If the
/// directory is on drives, the result is the list of those drives.
pub fn data_dir(flag: Option<&Path>, environment: &Environment) -> Result<PathBuf, ConfigError> {
    home::expand("data-dir", &given_data_dir(flag, environment)?, environment)
}

fn given_data_dir(flag: Option<&Path>, environment: &Environment) -> Result<PathBuf, ConfigError> {
    match flag {
        Some(path) if path.as_os_str().is_empty() => return Err(ConfigError::EmptyDataDir),
        Some(path) => return Ok(path.to_owned()),
        None => {}
    }
    if let Some((path, _)) = environment.get_or_file("MINIKV_DATA_DIR")? {
        return Ok(PathBuf::from(path));
    }
    if let Some(path) = minio::drives::data_dir(environment) {
        return Ok(path);
    }
    environment.reject_empty("MINIKV_DATA_DIR")?;
    Ok(default_data_dir(environment).map_or_else(|| Config::default().data_dir, PathBuf::from))
}

/// The default data directory under systemd, which can pass several directories separated by
/// colons. minikv uses the first.
fn default_data_dir(environment: &Environment) -> Option<String> {
    let directories = environment.get("STATE_DIRECTORY")?;
    directories.split(':').next().map(str::to_owned)
}

fn found(path: &str) -> Option<&'static Setting> {
    settings().iter().find(|setting| setting.path == path)
}

/// Reads the file that the flag names, or else the variable.
fn from_named_file(
    flag: Option<&Path>,
    environment: &Environment,
    warnings: &mut Vec<String>,
) -> Result<Layer, ConfigError> {
    match flag.or(environment.get("MINIKV_CONFIG").map(Path::new)) {
        Some(path) => {
            let path = home::expand_setting("config", path, environment, warnings)?;
            from_file(&path)
        }
        None => {
            environment.reject_empty("MINIKV_CONFIG")?;
            Ok(Layer::new())
        }
    }
}

fn from_file(path: &Path) -> Result<Layer, ConfigError> {
    let text = text_file::read(path, Syntax::Toml).map_err(|cause| ConfigError::Unreadable {
        path: path.to_owned(),
        cause,
    })?;
    let table: Table = text
        .parse()
        .map_err(|e: toml::de::Error| ConfigError::NotToml {
            path: path.to_owned(),
            what: in_words(&e, &text),
        })?;
    users::are_text(&table)?;
    let mut leaves = Vec::new();
    flatten("", table, &mut leaves);
    let mut layer = Vec::new();
    for (key, value) in leaves {
        let origin = SettingOrigin::File(path.to_owned(), line_of(&text, &key));
        match found(&key) {
            Some(setting) => {
                let value = meant(setting, value, &origin)?;
                layer.push((setting, value, origin));
            }
            None if key == "accept-data-loss" => {
                return Err(ConfigError::AcceptDataLossInFile { origin });
            }
            None => {
                let nearest = nearest(&key, settings().iter().map(|s| s.path)).map(str::to_owned);
                return Err(ConfigError::UnknownKey {
                    key,
                    origin,
                    nearest,
                });
            }
        }
    }
    Ok(layer)
}

/// Describes a TOML error with its line number. The line's text is omitted, because it might
/// contain a secret.
fn in_words(error: &toml::de::Error, text: &str) -> String {
    let line = error.span().and_then(|span| text.get(..span.start));
    match line {
        Some(before) => format!(
            "line {}: {}",
            before.matches('\n').count() + 1,
            error.message()
        ),
        None => error.message().to_owned(),
    }
}

fn flatten(prefix: &str, table: Table, leaves: &mut Vec<(String, Value)>) {
    for (key, value) in table {
        let path = if prefix.is_empty() {
            key
        } else {
            format!("{prefix}.{key}")
        };
        match value {
            // A table in place of a value is reported as an unknown key in that table.
            Value::Table(inner) if !inner.is_empty() => flatten(&path, inner, leaves),
            Value::Table(_) if SECTIONS.iter().any(|(section, _)| *section == path) => {}
            value => leaves.push((path, value)),
        }
    }
}

/// Finds the line of a key without a full parse. Used only for error messages.
fn line_of(text: &str, path: &str) -> Option<usize> {
    let key = path.rsplit('.').next()?;
    let stands_here = |line: &str| {
        let line = line.trim_start();
        line.strip_prefix(key)
            .is_some_and(|rest| rest.trim_start().starts_with(['=', '.', ']']))
            || line.strip_prefix("[[") == Some(&format!("{key}]]"))
    };
    text.lines().position(stands_here).map(|at| at + 1)
}

fn from_variables(
    environment: &Environment,
    is_wanted: impl Fn(&Setting) -> bool,
) -> Result<Layer, ConfigError> {
    let mut layer = Layer::new();
    for setting in settings().iter().filter(|setting| is_wanted(setting)) {
        if let Some((text, origin)) = from_environment(setting, environment)? {
            let value = typed(setting, &text, &origin)?;
            layer.push((setting, value, origin));
        }
    }
    Ok(layer)
}

fn from_environment(
    setting: &Setting,
    environment: &Environment,
) -> Result<Option<(String, SettingOrigin)>, ConfigError> {
    // NAME_FILE is a setting of its own, whose file is read later.
    if found(&format!("{}-file", setting.path)).is_some() {
        let variable = setting.variable();
        let text = environment.get(&variable).map(str::to_owned);
        return Ok(text.map(|text| (text, SettingOrigin::Variable(variable))));
    }
    for variable in setting.own_variables() {
        if let Some(found) = environment.get_or_file(&variable)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Converts a value from the file to the setting's type: `"2000"` is accepted for a number.
fn meant(setting: &Setting, value: Value, origin: &SettingOrigin) -> Result<Value, ConfigError> {
    match (value, &setting.default) {
        (value, _) if setting.is_list_of_tables() => Ok(value),
        (Value::String(text), _) => typed(setting, &text, origin),
        // Reject the value instead of converting it to a string. Parsing has already lost the
        // original spelling of `0x1f` or `1_000`, and the value might be a secret.
        (
            Value::Integer(_) | Value::Float(_) | Value::Boolean(_) | Value::Datetime(_),
            None | Some(Value::String(_)),
        ) => Err(ConfigError::BadValue {
            key: setting.path.to_owned(),
            value: "an unquoted value".to_owned(),
            origin: origin.clone(),
            what: format!("put it in quotes: {} = \"...\"", setting.path),
        }),
        (value, _) => Ok(value),
    }
}

/// Turns the text of a variable or flag into the TOML type of the setting.
fn typed(setting: &Setting, text: &str, origin: &SettingOrigin) -> Result<Value, ConfigError> {
    let refused = |what: &str| ConfigError::BadValue {
        key: setting.path.to_owned(),
        value: format!("`{text}`"),
        origin: origin.clone(),
        what: what.to_owned(),
    };
    match &setting.default {
        Some(Value::Integer(_)) => number(setting.path, text.trim())
            .map(Value::Integer)
            .map_err(|why| refused(&why)),
        Some(Value::Boolean(_)) => boolean(text)
            .map(Value::Boolean)
            .ok_or_else(|| refused("it must be true or false")),
        Some(Value::Array(_)) => {
            let words = text
                .split(',')
                .map(str::trim)
                .filter(|word| !word.is_empty());
            Ok(Value::Array(
                words.map(|word| Value::String(word.to_owned())).collect(),
            ))
        }
        _ => Ok(Value::String(text.to_owned())),
    }
}

/// Parses a number. If the key ends in a unit, the text may have a unit of its own: `512MiB` for
/// `memory-mib`, or `30min` for `drain-seconds`.
fn number(key: &str, text: &str) -> Result<i64, String> {
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let duration = |unit: &str, ms_per_unit: u128| {
        let ms = span::parse(text).map(|span| span.as_millis());
        ms.filter(|ms| ms.is_multiple_of(ms_per_unit))
            .map(|ms| (ms / ms_per_unit) as u64)
            .ok_or_else(|| {
                format!(
                    "it must be a whole number of {unit}, or a duration that equals one, such as 2d"
                )
            })
    };
    let number = match key.rsplit('-').next() {
        Some("ms") => duration("milliseconds", 1)?,
        Some("seconds") => duration("seconds", 1_000)?,
        Some("days") => duration("days", 86_400_000)?,
        Some("bytes") => parse_size(text)?,
        Some("mib") => match parse_size(text)? {
            // Rounding down would give 0, which selects a default.
            1..=0xf_ffff => return Err("it must be at least 1MiB".to_owned()),
            bytes => bytes >> 20,
        },
        _ if key.ends_with("-bytes-per-second") => parse_rate(text)?.bytes_per_second,
        _ => return Err("it must be a whole number".to_owned()),
    };
    i64::try_from(number).map_err(|_| "it is too large".to_owned())
}

/// Tries the value in an otherwise default config, so that the error can name the setting.
fn try_alone(setting: &Setting, value: &Value, origin: &SettingOrigin) -> Result<(), ConfigError> {
    let mut values = SettingValues::default();
    values.set(setting.path, value.clone());
    match values.parse() {
        Ok(_) => Ok(()),
        Err(cause) => Err(ConfigError::BadValue {
            key: setting.path.to_owned(),
            value: if setting.is_secret() {
                "this value".to_owned()
            } else {
                value.to_string()
            },
            origin: origin.clone(),
            what: cause.message().to_owned(),
        }),
    }
}

fn likely_mistakes(environment: &Environment) -> Vec<String> {
    let settings = settings().iter().filter(|s| !s.is_list_of_tables());
    let ours: Vec<String> = settings.map(Setting::variable).collect();
    let known = |name: &str| {
        let plain = name.strip_suffix("_FILE").unwrap_or(name);
        ours.iter().any(|v| v == plain)
            || OTHER_VARIABLES.contains(&name)
            || plain == kms::PREVIOUS_STATIC_KEY
            || name.starts_with(kms::VAULT_VARIABLE_PREFIX)
    };
    let unknown = environment
        .starting_with("MINIKV_")
        .filter(|(name, value)| !known(name) && !kubernetes::is_injected(name, value));
    unknown
        .filter_map(|(name, _)| {
            let near = nearest(&name[7..], ours.iter().map(|v| &v[7..]))?;
            Some(format!(
                "the variable {name} is not used; did you mean MINIKV_{near}?"
            ))
        })
        .collect()
}
