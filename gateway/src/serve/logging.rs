//! Writes log lines to standard error: human-readable on a terminal, otherwise one JSON object per
//! line.
//!
//! Always true: `tracing` never receives a secret, an Authorization header or a presigned query.
//! Requests are logged by operation, bucket and request ID, not by URL. A line that cannot be
//! written (full disk, broken pipe) is dropped with no other effect.

use std::io::IsTerminal;

use tracing_subscriber::EnvFilter;

use crate::config::{ConfigError, LogFormat, Origin};

/// Libraries that log too much at `info` or `error`: openraft logs every step of an election, and
/// s3s logs every 404. A filter that names them enables them.
const QUIET: &str = "openraft=error,s3s=off,hyper=warn";

pub fn start(filter: &str, format: LogFormat, origin: &Origin) -> Result<(), ConfigError> {
    let filter =
        EnvFilter::try_new(format!("{QUIET},{filter}")).map_err(|cause| ConfigError::BadValue {
            key: "log".to_owned(),
            value: format!("`{filter}`"),
            origin: origin.clone(),
            what: cause.to_string(),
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
        // The error would be printed to standard error, which would panic the task that wrote the
        // line.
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
