//! Tests the configuration's guarantees through `load`, as a server uses it.
#![allow(clippy::unwrap_used)]

use std::path::PathBuf;

use super::sources::ConfigArguments;
use super::*;

fn file(text: &str) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("minikv.toml");
    std::fs::write(&path, text).unwrap();
    (dir, path)
}

fn loaded(
    text: &str,
    environment: &[(&str, &str)],
    flags: &[(&'static str, &str)],
) -> Result<ServerSettings, ConfigError> {
    server_settings(text, environment, flags)
}

pub(crate) fn server_settings(
    text: &str,
    environment: &[(&str, &str)],
    flags: &[(&'static str, &str)],
) -> Result<ServerSettings, ConfigError> {
    let (_dir, path) = file(text);
    let flags = flags
        .iter()
        .map(|(name, value)| (*name, (*value).to_owned()))
        .collect();
    load(
        &ConfigArguments {
            config: Some(path),
            flags,
            ..ConfigArguments::default()
        },
        &Environment::of(environment),
    )
}

/// Each source overrides the lower ones, per setting.
#[test]
fn flag_beats_variable_beats_file_beats_default() {
    let text = "s3-addr = \"127.0.0.1:1\"\nhttp-addr = \"127.0.0.1:2\"\nrpc-addr = \"127.0.0.1:3\"";
    let environment = [
        ("MINIKV_S3_ADDR", "127.0.0.1:11"),
        ("MINIKV_HTTP_ADDR", "127.0.0.1:12"),
    ];
    let loaded = loaded(text, &environment, &[("s3-addr", "127.0.0.1:21")]).unwrap();
    let config = &loaded.config;
    let ports = [config.s3_addr, config.http_addr, config.rpc_addr].map(|addr| addr.0.port());
    assert_eq!(ports, [21, 12, 3]);
    assert_eq!(config.data_dir, PathBuf::from("./minikv-data"));
    assert_eq!(
        loaded.origin("s3-addr"),
        SettingOrigin::Flag("s3-addr".into())
    );
    assert_eq!(
        loaded.origin("http-addr"),
        SettingOrigin::Variable("MINIKV_HTTP_ADDR".into())
    );
    assert!(
        loaded
            .origin("rpc-addr")
            .to_string()
            .ends_with("minikv.toml:3")
    );
    assert_eq!(loaded.origin("data-dir"), SettingOrigin::Default);
}

/// A mistyped key must not silently do nothing.
#[test]
fn unknown_key_is_rejected_with_a_suggestion() {
    let message = |text: &str| loaded(text, &[], &[]).unwrap_err().to_string();
    let words = message("# two lines\ndata_dir = \"/x\"");
    assert!(
        words.contains("minikv.toml:2") && words.contains("`data_dir`; did you mean `data-dir`?"),
        "{words}"
    );
    let words = message("[limits]\nconnection = 5");
    assert!(
        words.contains("did you mean `limits.connections`?"),
        "{words}"
    );
    let words = message("[telemetry]\nendpoint = 5");
    assert!(
        words.contains("`telemetry.endpoint`") && words.contains("minikv config example"),
        "{words}"
    );
    assert!(message("s3-addr = ").contains("not valid TOML"));
}

/// The error for an invalid value says where it was set and which values are accepted.
#[test]
fn invalid_value_is_rejected_with_its_origin() {
    let message = |text: &str, environment: &[(&str, &str)], flags: &[(&'static str, &str)]| {
        loaded(text, environment, flags).unwrap_err().to_string()
    };
    let words = message("fsync = \"sometimes\"", &[], &[]);
    assert!(
        words.contains("minikv.toml:1") && words.contains("always, interval, never"),
        "{words}"
    );
    let words = message("", &[("MINIKV_LIMITS_CONNECTIONS", "many")], &[]);
    assert!(
        words.contains("MINIKV_LIMITS_CONNECTIONS") && words.contains("whole number"),
        "{words}"
    );
    let words = message("", &[], &[("s3-addr", "9000")]);
    assert!(
        words.contains("--s3-addr") && words.contains("has no port"),
        "{words}"
    );
    let words = message("limits = 5", &[], &[]);
    assert!(words.contains("limits"), "{words}");
    let words = message("[limits]\nconnections = 0", &[], &[]);
    assert!(words.contains("limits.connections"), "{words}");
    // An invalid value in the file is an error even when a flag overrides it.
    assert!(loaded("fsync = \"sometimes\"", &[], &[("fsync", "always")]).is_err());
}

/// Notepad adds a byte-order mark, PowerShell writes UTF-16, word processors use curly quotes, and
/// users quote numbers.
#[test]
fn config_file_is_read_regardless_of_the_editor() {
    let plain = "s3-addr = \"127.0.0.1:9100\" # “é”\r\ndomains = [\"s3.example\"]\r\n[limits]\r\nconnections = 2000\r\n";
    let saved = [
        plain.as_bytes().to_vec(),
        format!("\u{feff}{plain}").into_bytes(),
        utf16(plain, u16::to_le_bytes),
        utf16(plain, u16::to_be_bytes),
        plain.replace("\r\n", "\r").into_bytes(),
        plain
            .replace("\"127.0.0.1:9100\"", "“127.0.0.1:9100”")
            .into_bytes(),
        plain.replace("2000", "\"2000\"").into_bytes(),
        plain
            .replace("[\"s3.example\"]", "\"s3.example\"")
            .into_bytes(),
    ];
    let from = |bytes: &[u8]| {
        let (_dir, path) = file("");
        std::fs::write(&path, bytes).unwrap();
        let config = Some(path);
        let given = ConfigArguments {
            config,
            ..ConfigArguments::default()
        };
        load(&given, &Environment::default())
    };
    for bytes in saved {
        let config = from(&bytes).unwrap().config;
        assert_eq!(config.s3_addr.0.port(), 9100);
        assert_eq!(config.domains, ["s3.example"]);
        assert_eq!(config.limits.connections, 2000);
    }
    // Legacy code pages cannot be told apart.
    let words = from(b"\n# caf\xe9").unwrap_err().to_string();
    assert!(
        words.contains("line 2 is not in UTF-8") && words.contains("iconv"),
        "{words}"
    );
    let (_dir, secret) = file("");
    std::fs::write(&secret, utf16("from-powershell-8812\r\n", u16::to_le_bytes)).unwrap();
    let variables = [
        ("MINIKV_ROOT_ACCESS_KEY", "root"),
        ("MINIKV_ROOT_SECRET_KEY_FILE", secret.to_str().unwrap()),
    ];
    let config = load(&ConfigArguments::default(), &Environment::of(&variables))
        .unwrap()
        .config;
    assert_eq!(
        config.root_secret_key.unwrap().expose(),
        "from-powershell-8812"
    );
}

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let units = std::iter::once(0xfeff).chain(text.encode_utf16());
    units.flat_map(unit).collect()
}

/// A numeric secret must be neither shown nor altered: parsed as a number, `0x10` becomes 16.
#[test]
fn unquoted_text_is_rejected_and_not_shown() {
    for (text, words) in [
        (
            "root-access-key = \"root\"\nroot-secret-key = 88128812",
            "minikv.toml:2",
        ),
        (
            "[[users]]\naccess-key = \"alice\"\nsecret-key = 88128812",
            "user 1",
        ),
        (
            "[[users]]\naccess-key = 88128812\nsecret-key = \"x\"",
            "its access-key",
        ),
        ("s3-addr = 9000", "s3-addr = \"...\""),
        ("[limits]\nconnections = \"many\"", "whole number"),
    ] {
        let said = loaded(text, &[], &[]).unwrap_err().to_string();
        assert!(said.contains(words) && !said.contains("8812"), "{said}");
    }
}

/// Every variable has a `_FILE` form, and existing MINIO_* variables keep working.
#[test]
fn credentials_come_from_variables_files_and_aliases() {
    let (_dir, path) = file("from-a-file-0123456789\n");
    let path = path.to_str().unwrap();
    let loaded = |environment: &[(&str, &str)]| {
        load(&ConfigArguments::default(), &Environment::of(environment))
    };
    let secret = |environment: &[(&str, &str)]| {
        loaded(environment)
            .unwrap()
            .config
            .root_secret_key
            .unwrap()
            .expose()
            .to_owned()
    };
    let key = ("MINIKV_ROOT_ACCESS_KEY", "root");
    assert_eq!(
        secret(&[key, ("MINIKV_ROOT_SECRET_KEY_FILE", path)]),
        "from-a-file-0123456789"
    );
    assert_eq!(
        secret(&[
            ("MINIO_ROOT_USER", "root"),
            ("MINIO_ROOT_PASSWORD_FILE", path)
        ]),
        "from-a-file-0123456789"
    );
    let both = [
        ("MINIO_ROOT_PASSWORD", "the-alias"),
        ("MINIKV_ROOT_SECRET_KEY", "the-name"),
        key,
    ];
    assert_eq!(secret(&both), "the-name");
    let twice = [
        key,
        ("MINIKV_ROOT_SECRET_KEY", "a"),
        ("MINIKV_ROOT_SECRET_KEY_FILE", path),
    ];
    assert!(matches!(loaded(&twice), Err(ConfigError::BothForms { .. })));
    let gone = [key, ("MINIKV_ROOT_SECRET_KEY_FILE", "/nonexistent/secret")];
    assert!(
        loaded(&gone)
            .unwrap_err()
            .to_string()
            .contains("/nonexistent/secret")
    );
    assert!(matches!(
        loaded(&[key]),
        Err(ConfigError::HalfCredentials { .. })
    ));
    // Compose files pass `${X:-}` through, so an empty variable is treated as unset.
    assert_eq!(
        loaded(&[("MINIKV_ROOT_ACCESS_KEY", "")])
            .unwrap()
            .config
            .root_access_key,
        None
    );
}

/// A port that is open to the network needs a secret that cannot be guessed.
#[test]
fn weak_credentials_require_loopback_addresses() {
    let start = |addr: &str, access: &str, secret: &str| {
        let flags = [
            ("s3-addr", addr),
            ("root-access-key", access),
            ("root-secret-key", secret),
        ];
        loaded("", &[], &flags)
    };
    assert!(start("127.0.0.1:9000", "minioadmin", "minioadmin").is_ok());
    for (access, secret) in [
        ("minioadmin", "minioadmin"),
        ("root", "short"),
        ("samesame1", "samesame1"),
        ("root", "Password"),
    ] {
        let words = start("0.0.0.0:9000", access, secret)
            .unwrap_err()
            .to_string();
        assert!(
            words.contains("s3-addr = 0.0.0.0:9000") && words.contains("MINIKV_ROOT_SECRET_KEY"),
            "{words}"
        );
        assert!(!words.contains(&format!("`{secret}`")), "{words}");
    }
    assert!(start("0.0.0.0:9000", "root", "kzxd-8812-qmwe").is_ok());
    assert!(matches!(
        start("127.0.0.1:9000", "a/b", "kzxd-8812-qmwe"),
        Err(ConfigError::InvalidAccessKey)
    ));
    // Credentials stored by an earlier start get the same check.
    let open = Config {
        s3_addr: "0.0.0.0:9000".parse().unwrap(),
        ..Config::default()
    };
    assert!(check::root_credentials(&open, "minioadmin", "minioadmin").is_err());
    assert!(check::root_credentials(&Config::default(), "minioadmin", "minioadmin").is_ok());
}

/// The demo allows anonymous writes, so only this machine may reach it.
#[test]
fn demo_requires_loopback_addresses() {
    assert!(loaded("demo = true", &[], &[]).is_ok());
    for setting in ["s3-addr", "http-addr", "rpc-addr"] {
        let words = loaded("demo = true", &[], &[(setting, "0.0.0.0:7777")])
            .unwrap_err()
            .to_string();
        assert!(
            words.contains(setting) && words.contains("demo = false"),
            "{words}"
        );
    }
}

/// The key-value port also allows anonymous writes.
#[test]
fn kv_port_requires_a_loopback_address() {
    for here in ["127.0.0.1:5000", "localhost:5000", "[::1]:5000"] {
        assert!(loaded("", &[], &[("kv-addr", here)]).is_ok(), "{here}");
    }
    for there in [":5000", "0.0.0.0:5000", "10.0.0.7:5000", "[::]:5000"] {
        let refused = loaded("", &[], &[("kv-addr", there)]);
        assert!(
            matches!(refused, Err(ConfigError::KeysExposed { .. })),
            "{there}"
        );
    }
    let same = loaded("", &[], &[("kv-addr", "127.0.0.1:9000")]);
    assert!(matches!(same, Err(ConfigError::SameAddress { .. })));
}

/// Two listeners cannot share an address.
#[test]
fn two_ports_cannot_share_an_address() {
    let same = [("s3-addr", "127.0.0.1:9001")];
    assert!(matches!(
        loaded("", &[], &same),
        Err(ConfigError::SameAddress { .. })
    ));
    assert!(
        loaded(
            "",
            &[],
            &[("s3-addr", "127.0.0.1:0"), ("http-addr", "127.0.0.1:0")]
        )
        .is_ok()
    );
}

/// A mistyped variable is a warning; what Kubernetes injects for a service called minikv is not.
#[test]
fn mistyped_variable_is_a_warning() {
    let environment = [
        ("MINIKV_DATADIR", "/x"),
        ("MINIKV_PORT_9000_TCP_PROTO", "tcp"),
        ("MINIKV_SERVICE_HOST", "10.0.0.1"),
        ("MINIKV_ROOT_SECRET_KEY_FILE", ""),
    ];
    let loaded = load(&ConfigArguments::default(), &Environment::of(&environment)).unwrap();
    assert_eq!(
        loaded.warnings,
        ["the variable MINIKV_DATADIR is not used; did you mean MINIKV_DATA_DIR?"]
    );
}

/// systemd provides the state directory, but a flag still overrides it.
#[test]
fn systemd_state_directory_is_the_default() {
    let environment = Environment::of(&[("STATE_DIRECTORY", "/var/lib/minikv:/var/lib/other")]);
    let loaded = load(&ConfigArguments::default(), &environment).unwrap();
    assert_eq!(loaded.config.data_dir, PathBuf::from("/var/lib/minikv"));
    assert_eq!(
        sources::data_dir(None, &environment).unwrap(),
        PathBuf::from("/var/lib/minikv")
    );
    let flag = ConfigArguments {
        flags: vec![("data-dir", "/x".into())],
        ..ConfigArguments::default()
    };
    assert_eq!(
        load(&flag, &environment).unwrap().config.data_dir,
        PathBuf::from("/x")
    );
}

/// Outside the config file, lists are comma-separated.
#[test]
fn domains_are_a_list() {
    let from = |text: &str, flags: &[(&'static str, &str)]| {
        loaded(text, &[], flags).map(|l| l.config.domains)
    };
    assert_eq!(
        from("domains = [\"s3.example.org\"]", &[]).unwrap(),
        ["s3.example.org"]
    );
    assert_eq!(
        from("", &[("domains", "a.example, b.example")]).unwrap(),
        ["a.example", "b.example"]
    );
    assert!(from("", &[("domains", "http://a.example")]).is_err());
}

/// An origin that no browser sends would never match.
#[test]
fn origins_are_written_as_browsers_send_them() {
    let origins = |text: &str| {
        let loaded = loaded("", &[], &[("cors-origins", text)]);
        loaded.map(|loaded| loaded.config.cors_origins)
    };
    assert_eq!(
        origins("https://app.example.org,http://localhost:3000/").unwrap(),
        ["https://app.example.org", "http://localhost:3000/"]
    );
    for good in ["*", "https://*.example.org"] {
        assert_eq!(origins(good).unwrap(), [good]);
    }
    for bad in [
        "app.example.org",
        "https://app.example.org/page",
        "https://",
        "https://*.*",
    ] {
        let refused = origins(bad).unwrap_err().to_string();
        assert!(refused.contains(bad), "{refused}");
    }
}

/// Clients read the region from a header.
#[test]
fn region_must_be_a_single_word() {
    let region = |text| loaded("", &[], &[("region", text)]).map(|loaded| loaded.config.region);
    assert_eq!(region("garage").unwrap().as_deref(), Some("garage"));
    for bad in ["", "EU", "eu central", "a\nb"] {
        assert!(region(bad).is_err(), "{bad:?}");
    }
}

/// The error for an invalid user identifies it by number, and never contains its secret.
#[test]
fn users_are_checked_one_by_one() {
    let user = |key: &str, more: &str| {
        format!("[[users]]\naccess-key = \"{key}\"\nsecret-key = \"canary-8812\"\n{more}\n")
    };
    let from = |text: &str| {
        loaded(
            text,
            &[],
            &[
                ("root-access-key", "root"),
                ("root-secret-key", "kzxd-8812"),
            ],
        )
    };
    let two = user("alice", "canonical_id = \"a1\"\ndisplay_name = \"Alice\"") + &user("bob", "");
    let users = from(&two).unwrap().config.users;
    assert_eq!(
        (users[0].owner_id().as_str(), users[0].name()),
        ("a1", "Alice")
    );
    assert_eq!((users[1].owner_id().len(), users[1].name()), (64, "bob"));
    assert_ne!(users[0].tenant_name(), users[1].tenant_name());
    for (text, words) in [
        (
            user("alice", "") + &user("alice", ""),
            "user 2 of [[users]]: its access-key alice is already used by user 1",
        ),
        (user("root", ""), "is the root user's"),
        (user("a/b", ""), "access-key must be"),
        (user("alice", "canonical-id = \"\""), "canonical-id must be"),
        (
            user("alice", &format!("canonical-id = \"{:064x}\"", 1)),
            "reserved for a tenant",
        ),
        (user("alice", "tenant = \"demo\""), "is not a valid tenant"),
        (
            user("alice", "canonical-id = \"x\"") + &user("bob", "canonical-id = \"x\""),
            "twice",
        ),
        (user("alice", "colour = \"x\""), "colour"),
        (
            "[[users]]\naccess-key = \"alice\"\nsecret-key = \"short\"".to_owned(),
            "fewer than 8",
        ),
        ("[[users]]\naccess-key = \"alice\"".to_owned(), "secret-key"),
        ("users = \"alice\"".to_owned(), "users"),
        ("[[users]]\nsecret-key = \"canary-8812".to_owned(), "line 2"),
    ] {
        let said = from(&text).unwrap_err().to_string();
        assert!(said.contains(words), "{said}");
        assert!(!said.contains("canary"), "{said}");
    }
}

/// A certificate without its key, or two certificate sources, is rejected before anything starts.
#[test]
fn tls_requires_one_source_with_both_certificate_and_key() {
    let words = |flags: &[(&'static str, &str)]| loaded("", &[], flags).unwrap_err().to_string();
    assert!(words(&[("tls-cert", "/c.pem")]).contains("without tls-key"));
    assert!(words(&[("tls-key", "/k.pem")]).contains("without tls-cert"));
    assert!(
        words(&[("tls", "auto"), ("tls-cert", "/c"), ("tls-key", "/k")]).contains("remove one")
    );
    assert!(words(&[("tls", "on")]).contains("files, auto"));
    let pem = words(&[
        ("tls-cert", "/c"),
        ("tls-key", "-----BEGIN PRIVATE KEY-----\ncanary"),
    ]);
    assert!(pem.contains("path") && !pem.contains("canary"), "{pem}");
    assert!(loaded("", &[], &[("tls", "auto")]).is_ok());
}

#[test]
fn sizes_durations_and_rates_may_have_units() {
    let file = "[limits]\nslowest-upload-bytes-per-second = \"1kB/s\"\ndrain-seconds = \"30min\"";
    let variables = [
        ("MINIKV_LIMITS_MEMORY_MIB", "512MiB"),
        ("MINIKV_STORE_OVERLAY_MIB", "1GB"),
        ("MINIKV_STORE_BLOCK_CACHE_MIB", "32"),
    ];
    let flags = [
        ("audit-days", "1y"),
        ("audit-bytes", "10G"),
        ("fsync-interval-ms", "1s"),
    ];
    let settings = server_settings(file, &variables, &flags).unwrap();
    let config = &settings.config;
    assert_eq!(settings.config.limits.memory_mib, 512);
    assert_eq!(config.store.overlay_mib, 953);
    assert_eq!(config.store.block_cache_mib, 32);
    assert_eq!(config.limits.drain_seconds, 1_800);
    assert_eq!(config.limits.slowest_upload_bytes_per_second, 1_000);
    assert_eq!((config.audit_days, config.audit_bytes), (365, 10 << 30));
    assert_eq!(config.fsync_interval_ms, 1_000);

    for (variable, value, message) in [
        ("MINIKV_LIMITS_MEMORY_MIB", "512KiB", "at least 1MiB"),
        (
            "MINIKV_LIMITS_SLOWEST_UPLOAD_BYTES_PER_SECOND",
            "1kb/s",
            "1kbit/s",
        ),
        ("MINIKV_AUDIT_DAYS", "12h", "whole number of days"),
        ("MINIKV_LIMITS_CONNECTIONS", "1k", "whole number"),
    ] {
        let error = loaded("", &[(variable, value)], &[]).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
    }
}
