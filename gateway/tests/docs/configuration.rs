//! `docs/reference/configuration.md`: every setting, by topic.

use minikv_config::settings::{Setting, settings};
use minikv_config::sources::ConfigArguments;
use minikv_config::{Environment, load};

const HEAD: &str = "\
minikv needs no configuration. By default, it stores data in `./minikv-data`, listens on 127.0.0.1 and generates random root credentials.

Settings come from three sources, listed in order of precedence. If no source sets a value, the default applies.

| Source | Syntax | Example |
|---|---|---|
| Flag | `--KEY`, for settings without a dot | `minikv --s3-addr :9000` |
| Environment | The variable name; append `_FILE` to read the value from a file | `MINIKV_ROOT_SECRET_KEY_FILE=/run/secrets/root` |
| Config file (TOML) | `KEY = VALUE`; `a.b` is key `b` in table `[a]` | `minikv --config minikv.toml` |

`minikv config example` prints a config file with all settings, and `minikv config show` prints each value and its source.
If a key is unknown or a value is invalid, the server exits at startup with code 78.
So does a server with a weak root secret on a reachable address, unless [`allow-weak-root-secret`](../guides/from-minio.md#weak-root-secrets) is set.

An empty variable counts as unset, except where the default is less safe than a value. These are errors:

* an empty variable or flag for the config file, `data-dir`, `drives`, `parity`, `replicas`, `join`, `initial-nodes`, `cluster`, `tls`,
  `tls-cert`, `tls-key`, `keyring`, `auto-encryption`, `vault-addr`, MinIO's KMS key, `apply` or `trial`, unless another source has the value;
* for commands, an empty `MINIKV_BACKUP_PASSWORD`, `MINIKV_DATA_DIR`, `MINIKV_KEYRING` or half of a key pair, and an empty
  `MINIKV_ENDPOINT`, `MINIKV_HTTP_ENDPOINT` or `MINIKV_PROFILE` that leaves the choice of server to the default;
* a `_FILE` variable that names an empty file, and a variable that is not valid UTF-8.

A number whose key ends in a unit also accepts a [size, duration or rate](../guides/cli-guide.md#sizes-durations-and-rates), such as
`MINIKV_LIMITS_MEMORY_MIB=512MiB` or `audit-days = \"1y\"`. Sizes are rounded down to the key's unit, and durations must be a multiple of it.

In a path, a leading `~` or `$HOME` means the home directory. If the literal path (`./~/minikv`) already holds data, the server
keeps using it and logs a warning.

`data-dir` may also be a [list of drives](../operations/drives.md#lists-of-drives).
";

struct Topic {
    title: &'static str,
    /// A key that ends in `*` matches by prefix.
    keys: &'static [&'static str],
    /// A config file that a server would start with.
    example: &'static str,
}

const TOPICS: [Topic; 17] = [
    Topic {
        title: "Data",
        keys: &[
            "data-dir",
            "engine",
            "fsync",
            "fsync-interval-ms",
            "temporary",
            "trial",
        ],
        example: "data-dir = \"/srv/minikv\"\nfsync = \"always\"",
    },
    Topic {
        title: "Drives",
        keys: &[
            "drives",
            "parity",
            "store.pack-after-seconds",
            "store.rebuild-after-seconds",
        ],
        example: "data-dir = \"/ssd/minikv\"\ndrives = [\"/mnt/d{1...6}\"]\n\n[store]\nrebuild-after-seconds = 3600",
    },
    Topic {
        title: "Addresses",
        keys: &[
            "s3-addr",
            "http-addr",
            "kv-addr",
            "website-addr",
            "public-metrics",
            "minio-admin",
            "minio-policy-dialect",
            "domains",
        ],
        example: "s3-addr = \":9000\"                # IPv4 and IPv6; 0.0.0.0:9000 is IPv4 only\n\
                  http-addr = \"127.0.0.1:9001\"     # localhost only\n\
                  domains = [\"s3.example.org\"]     # photos.s3.example.org addresses bucket photos",
    },
    Topic {
        title: "Declared state",
        keys: &["apply", "create-buckets"],
        example: "create-buckets = [\"backups\", \"assets:download\"]",
    },
    Topic {
        title: "Console",
        keys: &["console", "s3-url", "console-url"],
        example: "s3-url = \"https://s3.example.org\"\nconsole-url = \"https://console.example.org\"",
    },
    Topic {
        title: "Cluster",
        keys: &[
            "role",
            "rpc-addr",
            "advertise-addr",
            "join",
            "initial-nodes",
            "cluster",
            "zone",
            "weight",
            "groups",
            "replicas",
            "replace",
            "peers",
        ],
        example: "advertise-addr = \"10.0.0.5:9002\"\ncluster = \"0f3c5a6b7d8e9fa0b1c2d3e4f5061728\"\nzone = \"rack-3\"",
    },
    Topic {
        title: "S3 requests",
        keys: &[
            "region",
            "signature-v2",
            "strip-leading-slashes",
            "default-object-ownership",
            "cors-origins",
            "trusted-proxies",
        ],
        example: "region = \"eu-central-1\"",
    },
    Topic {
        title: "TLS",
        keys: &["tls", "tls-cert", "tls-key"],
        example: "tls-cert = \"/etc/minikv/fullchain.pem\"\ntls-key = \"/etc/minikv/key.pem\"",
    },
    Topic {
        title: "Users",
        keys: &[
            "root-access-key",
            "root-secret-key",
            "allow-weak-root-secret",
            "users",
        ],
        example: "root-access-key = \"operator\"\n\
                  root-secret-key = \"at-least-8-characters\"\n\
                  \n\
                  [[users]]\n\
                  access-key = \"ALICESKEY\"\n\
                  secret-key = \"another-long-secret\"\n\
                  canonical-id = \"alice\"         # owner ID in responses; derived from the access key if omitted\n\
                  display-name = \"Alice\"\n\
                  email = \"alice@example.org\"    # informational; no email is sent\n\
                  tenant = \"photos\"              # the user's usage counts toward this tenant",
    },
    Topic {
        title: "Server-side encryption",
        keys: &["keyring", "auto-encryption", "sse-c-over-http"],
        example: "keyring = \"/etc/minikv/keyring.toml\"     # create with: minikv key add main --keyring FILE",
    },
    Topic {
        title: "Vault",
        keys: &["vault-*"],
        example: "vault-addr = \"https://vault.example.org:8200\"\nvault-token-file = \"/run/secrets/vault-token\"",
    },
    Topic {
        title: "Logging",
        keys: &["log", "log-format"],
        example: "log = \"info,minikv_s3=debug\"\nlog-format = \"json\"",
    },
    Topic {
        title: "Traces",
        keys: &["otlp-endpoint"],
        example: "otlp-endpoint = \"http://127.0.0.1:4318\"",
    },
    Topic {
        title: "Demo",
        keys: &["demo"],
        example: "demo = true     # curl -X PUT localhost:9001/s3/mybucket/hello -d hi",
    },
    Topic {
        title: "Audit trail",
        keys: &["audit", "audit-days", "audit-bytes"],
        example: "audit-days = 365\naudit-bytes = 10000000000",
    },
    Topic {
        title: "Client limits",
        keys: &[
            "limits.memory-mib",
            "limits.connections",
            "limits.requests-in-flight",
            "limits.key-requests-per-second",
            "limits.tenant-requests-per-second",
            "limits.handshakes",
            "limits.header-timeout-seconds",
            "limits.idle-timeout-seconds",
            "limits.slowest-upload-bytes-per-second",
            "limits.stalled-download-seconds",
            "limits.drain-seconds",
        ],
        example: "[limits]\nconnections = 1000\ndrain-seconds = 60",
    },
    Topic {
        title: "Storage tuning",
        keys: &[
            "store.segment-mib",
            "store.overlay-mib",
            "store.block-cache-mib",
            "store.release-after-seconds",
            "store.upload-expiry-days",
            "store.scrub-days",
            "store.lifecycle-day-seconds",
        ],
        example: "[store]\nblock-cache-mib = 1024\nupload-expiry-days = 2",
    },
];

fn matches(key: &str, setting: &Setting) -> bool {
    key.strip_suffix('*').map_or(key == setting.path, |prefix| {
        setting.path.starts_with(prefix)
    })
}

pub fn page() -> String {
    let sorted: Vec<&str> = TOPICS
        .iter()
        .flat_map(|topic| topic.keys)
        .copied()
        .collect();
    for setting in settings() {
        let times = sorted.iter().filter(|key| matches(key, setting)).count();
        assert_eq!(
            times, 1,
            "{} belongs to one topic of this page",
            setting.path
        );
    }
    let mut page = format!("# Settings\n\n{}\n\n{HEAD}", super::NOTE);
    for topic in &TOPICS {
        page.push_str(&format!("\n## {}\n\n", topic.title));
        page.push_str("| Key, flag, variable | Default | Description |\n|---|---|---|\n");
        for key in topic.keys {
            let rows: String = settings()
                .iter()
                .filter(|setting| matches(key, setting))
                .map(row)
                .collect();
            assert!(!rows.is_empty(), "{key} is not a setting");
            page.push_str(&rows);
        }
        assert_starts(topic.example);
        page.push_str(&format!("\n```toml\n{}\n```\n", topic.example));
    }
    page
}

fn row(setting: &Setting) -> String {
    let mut names = vec![format!("`{}`", setting.path)];
    if setting.is_list_of_tables() {
        names = vec![format!("`[[{}]]`", setting.path)];
    } else {
        if setting.is_flag() {
            names.push(format!("`--{}`", setting.path));
        }
        names.extend(setting.variables().iter().map(|name| format!("`{name}`")));
    }
    let default = match &setting.default {
        _ if setting.is_list_of_tables() => "none".to_owned(),
        None if setting.path.starts_with("root-") => "random".to_owned(),
        Some(toml::Value::String(text)) => format!("`{text}`"),
        Some(value) => format!("`{value}`"),
        None => "none".to_owned(),
    };
    let meaning = setting.docs.join(" ").replace("  ", " ");
    format!(
        "| {} | {default} | {} |\n",
        names.join("<br>"),
        meaning.replace('|', "\\|")
    )
}

fn assert_starts(example: &str) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("minikv.toml");
    std::fs::write(&file, example).unwrap();
    let given = ConfigArguments {
        config: Some(file),
        ..ConfigArguments::default()
    };
    load(&given, &Environment::default()).unwrap_or_else(|cause| panic!("{cause}:\n{example}"));
}
