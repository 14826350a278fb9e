//! Writes log lines to standard error: human-readable on a terminal, otherwise one JSON object per
//! line.
//!
//! Always true: `tracing` never receives a secret, an Authorization header or a presigned query.
//! Requests are logged by operation, bucket and request ID, not by URL. A line that cannot be
//! written (full disk, broken pipe) is dropped with no other effect.

use std::io::IsTerminal;

use minikv_config::{ConfigError, LogFormat, SettingOrigin};
use tracing_subscriber::EnvFilter;

/// Default filters for libraries that log too much at `info` or `error`: openraft logs every step
/// of an election, and s3s logs every 404. To enable such a library's logs, name it in the log
/// filter. The broker clients repeat what the delivery queue reports, and may trace credentials.
/// rustls warns about each connection of a client that sends an IP address as the server name.
const QUIET: &str = "openraft=error,s3s=off,hyper=warn,async_nats=off,lapin=off,rskafka=off,\
    rustls::msgs::handshake=error";

/// Log targets are module paths in the crate that defines the module, but filters may use the public
/// paths of `minikv`. Each row is a public path and the target that it stands for.
const TARGETS: &[(&str, &str)] = &[
    ("minikv::auth", "minikv_model::auth"),
    ("minikv::config", "minikv_config"),
    ("minikv::object", "minikv_model::object"),
    ("minikv::kv", "minikv_service::kv"),
    ("minikv::ops", "minikv_service::ops"),
    ("minikv::outbound", "minikv_service::outbound"),
    ("minikv::store", "minikv_service::store"),
    ("minikv::tenancy", "minikv_service::tenancy"),
    ("minikv::trace", "minikv_service::trace"),
    ("minikv::s3", "minikv_s3"),
    ("minikv::grpc", "minikv_http::grpc"),
    ("minikv::http", "minikv_admin"),
    ("minikv::serve", "minikv_server"),
    ("minikv::serve", "minikv_listener"),
    ("minikv_server", "minikv_listener"),
    ("minikv::cli", "minikv_cli"),
];

/// Adds a directive for each target that a public path in `filter` stands for.
fn with_crate_targets(filter: &str) -> String {
    let mut all = filter.to_owned();
    for directive in filter.split(',') {
        let (path, rest) =
            directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()));
        for (public, target) in TARGETS {
            if let Some(inner) = path.strip_prefix(public) {
                all += &format!(",{target}{inner}{rest}");
            } else if path == "minikv::" && public.starts_with(path) {
                all += &format!(",{target}{rest}");
            }
        }
    }
    all
}

pub fn start(filter: &str, format: LogFormat, origin: &SettingOrigin) -> Result<(), ConfigError> {
    let filter =
        EnvFilter::try_new(format!("{QUIET},{}", with_crate_targets(filter))).map_err(|cause| {
            ConfigError::BadValue {
                key: "log".to_owned(),
                value: format!("`{filter}`"),
                origin: origin.clone(),
                what: cause.to_string(),
            }
        })?;
    let terminal = std::io::stderr().is_terminal();
    let pretty = match format {
        LogFormat::Pretty => true,
        LogFormat::Json => false,
        LogFormat::Auto => terminal,
    };
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // A failed log write would itself be reported on standard error, which would panic the task
        // that wrote the line.
        .log_internal_errors(false);
    // When tests start a second server in one process, the first logger stays.
    let _ = if pretty {
        lines
            .with_ansi(terminal && std::env::var_os("NO_COLOR").is_none())
            .try_init()
    } else {
        lines.json().flatten_event(true).try_init()
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_module_paths_select_the_targets_of_their_crates() {
        assert_eq!(
            with_crate_targets("info,minikv::s3=debug,minikv::ops::lifecycle"),
            "info,minikv::s3=debug,minikv::ops::lifecycle,minikv_s3=debug,minikv_service::ops::lifecycle"
        );
        for server in ["minikv::serve", "minikv_server"] {
            let moved = with_crate_targets(&format!("{server}::measure=debug"));
            assert!(moved.contains(",minikv_listener::measure=debug"));
        }
        assert_eq!(with_crate_targets("warn,minikv=trace"), "warn,minikv=trace");
    }
}
