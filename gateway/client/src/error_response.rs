//! Translates a server's error response for the user: an exit code, the server's message, and a
//! suggested fix.
//!
//! Always true: the advice uses the flags for the server that returned the error (`--endpoint` for
//! ours, `--from` for the source of an import).

use http::{HeaderMap, StatusCode};
use minikv_model::object::encryption::ring::LOCKED;
use minikv_node::backup::HOLD_ENDED;
use minikv_service::outbound::xml::Element;

use crate::connection::ClientCredentials;
use crate::exit::{Exit, Failure, FailureKind};

/// Which server a client talks to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// The minikv server that commands operate on.
    Ours,
    /// The store that `minikv import` copies from.
    Source,
    /// The store that keeps backups.
    Backups,
}

impl Side {
    pub fn unreachable(self) -> &'static str {
        match self {
            Side::Ours => {
                "start a server with `minikv`, or specify its address: --endpoint URL, or --http-endpoint URL for admin commands"
            }
            Side::Backups => "specify the store's address: --store-endpoint URL",
            Side::Source => "start the source, or specify its address: --from URL",
        }
    }

    pub(crate) fn unknown_certificate(self) -> &'static str {
        match self {
            Side::Ours => {
                "specify the CA that signed its certificate: --ca-cert FILE (for --tls auto: DATA-DIR/tls/ca.pem)"
            }
            Side::Backups => "specify the CA that signed its certificate: --store-ca-cert FILE",
            Side::Source => {
                "specify the CA that signed its certificate, or the certificate itself: --from-ca-cert FILE (for MinIO: ~/.minio/certs/public.crt)"
            }
        }
    }

    fn other_keys(self) -> &'static str {
        match self {
            Side::Ours => {
                "to use a different key, pass --data-dir DIR or --access-key and --secret-key"
            }
            Side::Backups => "to use a different key, pass --store-profile NAME",
            Side::Source => {
                "to use a different key, pass --from-profile NAME or --from-access-key and --from-secret-key"
            }
        }
    }
}

/// An error response.
#[derive(Debug)]
pub struct ServerErrorResponse {
    status: StatusCode,
    code: String,
    message: String,
    /// The server's suggested fix. Only the HTTP port provides one.
    fix: Option<String>,
    /// The region that the server wants requests to be signed for.
    region: Option<String>,
}

impl ServerErrorResponse {
    /// Reads S3's XML or the JSON of the HTTP port.
    pub fn read(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> ServerErrorResponse {
        let mut refusal = ServerErrorResponse {
            status,
            code: String::new(),
            message: String::new(),
            fix: None,
            region: None,
        };
        if let Ok(json) = serde_json::from_slice::<serde_json::Value>(body) {
            let text = |name: &str| json["error"][name].as_str().unwrap_or_default().to_owned();
            (refusal.code, refusal.message) = (text("code"), text("message"));
            refusal.fix = Some(text("fix")).filter(|fix| !fix.is_empty());
            return refusal;
        }
        let text = std::str::from_utf8(body).ok();
        let element = text.and_then(Element::parse).unwrap_or_default();
        refusal.code = element.text_of("Code").to_owned();
        refusal.message = element.text_of("Message").to_owned();
        // The response to HEAD has no body.
        if status == StatusCode::RANGE_NOT_SATISFIABLE && refusal.code.is_empty() {
            "InvalidRange".clone_into(&mut refusal.code);
        }
        let named = headers.get("x-amz-bucket-region");
        let named = named.and_then(|value| value.to_str().ok());
        let region = Some(element.text_of("Region")).filter(|region| !region.is_empty());
        refusal.region = region.or(named).map(str::to_owned);
        refusal
    }

    /// Every release sends these errors with one code. Only this function compares their texts.
    fn kind(&self) -> FailureKind {
        match self.code.as_str() {
            "ServiceUnavailable" if self.message.contains(HOLD_ENDED) => FailureKind::BackupEnded,
            "ServiceUnavailable" if self.message.contains(LOCKED) => FailureKind::KeysLocked,
            _ => FailureKind::Other,
        }
    }

    /// Converts the response to a `Failure`. `server` is the address that returned the error.
    pub fn failure(&self, side: Side, server: &str, keys: Option<&ClientCredentials>) -> Failure {
        let exit = match self.status.as_u16() {
            404 => Exit::NotFound,
            401 | 403 => Exit::Denied,
            409 | 412 => Exit::Precondition,
            429 | 502..=504 => Exit::Unavailable,
            _ => Exit::Failure,
        };
        let what = match (self.code.as_str(), self.message.as_str()) {
            ("", "") => format!("{server} returned {}", self.status),
            ("", message) => message.to_owned(),
            (code, "") => format!("{code} ({})", self.status),
            (code, message) => format!("{message} ({code})"),
        };
        let mut failure = Failure::new(exit, what);
        failure.kind = self.kind();
        failure.code = (!self.code.is_empty()).then(|| self.code.clone());
        failure.fix = match (self.code.as_str(), keys, &self.region) {
            ("InvalidAccessKeyId" | "SignatureDoesNotMatch", Some(keys), _) => Some(format!(
                "key {} came from {}; {}",
                keys.access_key,
                keys.from,
                side.other_keys()
            )),
            ("RequestTimeTooSkewed", _, _) => {
                Some("correct the clock on this machine or on the server".to_owned())
            }
            (_, _, region)
                if self.status.is_redirection() && self.status != StatusCode::NOT_MODIFIED =>
            {
                Some(format!(
                    "only redirects to another region of the same provider are followed: use the bucket's endpoint{} instead of {server}",
                    region
                        .as_ref()
                        .map(|region| format!(" in {region}"))
                        .unwrap_or_default()
                ))
            }
            _ => self.fix.clone(),
        };
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_texts_are_decoded_to_their_kinds() {
        let ended = "unavailable: node 2 does not hold this backup any more: the node restarted";
        let locked = "the master key has not been loaded from the key management service (KMS); `minikv status` shows the cause";
        for (code, message, kind) in [
            ("ServiceUnavailable", ended, FailureKind::BackupEnded),
            ("ServiceUnavailable", locked, FailureKind::KeysLocked),
            ("ServiceUnavailable", "no leader", FailureKind::Other),
            ("InvalidArgument", ended, FailureKind::Other),
        ] {
            let json = serde_json::json!({ "error": { "code": code, "message": message } });
            let xml = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
            for body in [json.to_string(), xml] {
                let status = StatusCode::SERVICE_UNAVAILABLE;
                let response =
                    ServerErrorResponse::read(status, &HeaderMap::new(), body.as_bytes());
                assert_eq!(response.failure(Side::Ours, "", None).kind, kind, "{body}");
            }
        }
    }
}
