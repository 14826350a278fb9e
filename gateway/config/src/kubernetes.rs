//! Variables that Kubernetes (and legacy Docker links) inject into containers for each service.
//!
//! A service named `minio-console` produces `MINIO_CONSOLE_SERVICE_HOST`,
//! `MINIO_CONSOLE_PORT=tcp://10.0.0.1:9001`, `MINIO_CONSOLE_PORT_9001_TCP_ADDR` and others. The
//! user did not set them, so they are neither settings nor mistakes.

/// Whether only Kubernetes would set this variable.
pub(crate) fn is_injected(name: &str, value: &str) -> bool {
    let is_url = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|scheme| value.starts_with(scheme));
    name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains("_SERVICE_PORT_")
        || (name.ends_with("_PORT") && is_url)
        || is_port(name)
        // A user-defined MINIO_PORT=9000 is meant for clients, so it is not a server setting
        // either.
        || matches!(name, "MINIO_PORT" | "MINIKV_PORT")
}

/// Matches `…_PORT_9000_TCP`, optionally followed by `_PROTO`, `_PORT` or `_ADDR`.
fn is_port(name: &str) -> bool {
    let plain = ["_PROTO", "_PORT", "_ADDR"]
        .iter()
        .find_map(|end| name.strip_suffix(end))
        .unwrap_or(name);
    ["_TCP", "_UDP", "_SCTP"]
        .iter()
        .find_map(|protocol| plain.strip_suffix(protocol))
        .and_then(|rest| rest.rsplit_once("_PORT_"))
        .is_some_and(|(_, port)| !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_variables_are_recognized_as_injected() {
        for (name, value) in [
            ("MINIO_PORT", "tcp://10.0.0.1:9000"),
            ("MINIO_SERVICE_HOST", "10.0.0.1"),
            ("MINIO_SERVICE_PORT", "9000"),
            ("MINIO_SERVICE_PORT_HTTP", "9000"),
            ("MINIO_PORT_9000_TCP", "tcp://10.0.0.1:9000"),
            ("MINIO_PORT_9000_TCP_ADDR", "10.0.0.1"),
            ("MINIO_CONSOLE_PORT", "tcp://10.0.0.1:9001"),
            ("MINIKV_S3_PORT_9000_TCP_PROTO", "tcp"),
        ] {
            assert!(is_injected(name, value), "{name}");
        }
        for (name, value) in [
            ("MINIO_ADDRESS", ":9000"),
            ("MINIKV_S3_ADDR", ":9000"),
            ("MINIO_API_PORT_NUMBER", "9000"),
            ("MINIO_CONSOLE_ADDRESS", ":9001"),
        ] {
            assert!(!is_injected(name, value), "{name}");
        }
    }
}
