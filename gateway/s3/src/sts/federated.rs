//! The `AssumeRoleWith...` actions. These requests are not signed: the token or password
//! authenticates them.
//!
//! Always true: they are accepted only over TLS or from this machine.

use std::net::IpAddr;
use std::sync::Arc;

use http::StatusCode;
use minikv_model::auth::authenticate::AuthError;
use minikv_model::auth::principal::Principal;
use minikv_service::federation::{RejectedUser, SignInError, SignInProof};
use minikv_service::ops::OpContext;
use minikv_service::tenancy::identity::sign_in::SignInPurpose;

use super::request::{HOUR, Request, StsForm};
use crate::error::WireError;
use crate::xml::element;

const WEB_IDENTITY: &str = "AssumeRoleWithWebIdentity";
/// MinIO's variant of it, with other names for the token and the subject.
const CLIENT_GRANTS: &str = "AssumeRoleWithClientGrants";
const LDAP_IDENTITY: &str = "AssumeRoleWithLDAPIdentity";
pub const ACTIONS: [&str; 3] = [WEB_IDENTITY, CLIENT_GRANTS, LDAP_IDENTITY];

/// AWS rejects more than 12 hours, and MinIO accepts a year. A longer request is shortened, so that
/// MinIO's clients work; they renew credentials by the returned expiration.
const MAX_SECONDS: u64 = 12 * HOUR;
const MAX_REQUESTED_SECONDS: u64 = 365 * 24 * HOUR;

pub(crate) struct FailedSignIn {
    pub error: WireError,
    pub user: Option<RejectedUser>,
}

impl From<WireError> for FailedSignIn {
    fn from(error: WireError) -> FailedSignIn {
        FailedSignIn { error, user: None }
    }
}

fn wire_error(error: SignInError, is_web: bool) -> WireError {
    let (code, status) = match &error {
        SignInError::Invalid(_) if is_web => ("InvalidIdentityToken", StatusCode::BAD_REQUEST),
        SignInError::Expired => ("ExpiredTokenException", StatusCode::BAD_REQUEST),
        SignInError::Invalid(_) | SignInError::IncorrectPassword | SignInError::Denied(_) => {
            ("AccessDenied", StatusCode::FORBIDDEN)
        }
        SignInError::Provider(_) => ("IDPCommunicationError", StatusCode::BAD_REQUEST),
        SignInError::Busy => ("Throttling", StatusCode::SERVICE_UNAVAILABLE),
        SignInError::Kv(error) => return AuthError::Unavailable(error.to_string()).into(),
    };
    WireError::new(code, status, error.to_string())
}

/// Returns the caller and the content of the response's result element.
pub(crate) async fn assume_role(
    ctx: &OpContext,
    form: &StsForm<'_>,
    client: Option<IpAddr>,
    is_private: bool,
) -> Result<(Arc<Principal>, String), FailedSignIn> {
    let action = form.action();
    if !ACTIONS.contains(&action) {
        return Err(WireError::missing_operation(&format!("{action:.64} of STS")).into());
    }
    if !is_private {
        let why = "passwords and tokens are accepted only over HTTPS or from the server's machine, because they could be intercepted; start the server with --tls auto, or put it behind an HTTPS proxy that is in trusted-proxies and sets X-Forwarded-Proto";
        return Err(WireError::new("AccessDenied", StatusCode::FORBIDDEN, why.to_owned()).into());
    }
    let required = |name| {
        form.get(name).ok_or_else(|| {
            WireError::bad(
                "MissingParameter",
                format!("The parameter {name} is missing or empty."),
            )
        })
    };
    let (role, session_name) = form.role_and_session()?;
    let is_web = action != LDAP_IDENTITY;
    let (token_field, subject_field) = if action == CLIENT_GRANTS {
        ("Token", "SubjectFromToken")
    } else {
        ("WebIdentityToken", "SubjectFromWebIdentityToken")
    };
    let proof = if is_web {
        form.check_fields(&[
            "DurationSeconds",
            "Policy",
            "RoleArn",
            "RoleSessionName",
            "WebIdentityAccessToken",
            // Not used: a session is never extended.
            "WebIdentityRefreshToken",
            token_field,
        ])?;
        // A token file often ends with a newline.
        SignInProof::Token {
            token: required(token_field)?.trim(),
            access_token: form.get("WebIdentityAccessToken"),
            role,
        }
    } else {
        form.check_fields(&[
            "ConfigName",
            "DurationSeconds",
            "LDAPPassword",
            "LDAPUsername",
            "Policy",
            "ProviderName",
        ])?;
        // MinIO calls its default configuration `_`.
        let configuration = form.get("ConfigName").filter(|name| *name != "_");
        SignInProof::Password {
            provider: form.get("ProviderName").or(configuration),
            user: required("LDAPUsername")?,
            password: required("LDAPPassword")?,
            client,
        }
    };
    let (seconds, policy) = (
        form.seconds(HOUR, MAX_REQUESTED_SECONDS)?.min(MAX_SECONDS),
        form.policy()?,
    );
    let signed_in = ctx
        .federation()
        .sign_in(proof, SignInPurpose::Program(seconds))
        .await;
    let signed_in = signed_in.map_err(|error| FailedSignIn {
        user: error.rejected_user(proof),
        error: wire_error(error, is_web),
    })?;
    let role = format!("{}/{session_name}", signed_in.provider.name);
    let mut xml = super::run(
        ctx,
        &signed_in.principal,
        Request::AssumeRole {
            seconds,
            role,
            policy,
        },
    )
    .await?;
    if let Some(oidc) = signed_in.provider.row.settings.oidc() {
        element(&mut xml, subject_field, &signed_in.identity.subject);
        element(&mut xml, "Provider", &signed_in.identity.origin);
        element(&mut xml, "Audience", &oidc.client_id);
    }
    Ok((signed_in.principal, xml))
}
