//! `/admin/v1/identity-providers` and `/admin/v1/sessions`.
//!
//! Always true: a provider's secret is never returned.
//!
//! Elsewhere: signing in (`console::single_sign_on`, and STS on the S3 port).

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use minikv_config::Secret;
use minikv_config::provider::{ProviderDefinition, ProviderSettings};
use minikv_model::auth::principal::account_number;
use minikv_service::tenancy::identity::change::ChangeError;
use minikv_service::tenancy::identity::sign_in::SessionLine;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::{AdminContext, Answer, Done};
use super::refusal;
use super::wire::{Json, Path, Query};

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProviderRequest {
    /// The tenant of the provider's users. Defaults to `default`.
    #[serde(default)]
    pub tenant: Option<String>,
    pub settings: ProviderSettings,
    /// The client secret, or the password of the bind DN.
    #[serde(default)]
    pub secret: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "IdentityProvider")]
pub struct ProviderLine {
    pub name: String,
    pub tenant: String,
    pub enabled: bool,
    /// The role that programs pass to AssumeRoleWithWebIdentity.
    pub role_arn: Option<String>,
    /// Whether a server's `MINIO_IDENTITY_*` variables defined it.
    pub from_environment: bool,
    pub settings: ProviderSettings,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct IdentityProviders {
    pub providers: Vec<ProviderLine>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProviderTestQuery {
    /// An LDAP user name to look up.
    user: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ProviderFindings {
    /// Human-readable results.
    pub findings: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SignInSessions {
    pub sessions: Vec<SessionLine>,
}

pub async fn list(by: AdminContext) -> Answer<IdentityProviders> {
    let mut providers = Vec::new();
    for provider in by.directory().providers().await? {
        let (account, name) = (account_number(provider.tenant()), &provider.name);
        providers.push(ProviderLine {
            tenant: by
                .directory()
                .tenant_name(provider.tenant())
                .await?
                .unwrap_or_default(),
            role_arn: provider
                .row
                .settings
                .oidc()
                .map(|_| format!("arn:aws:iam::{account}:role/{name}")),
            name: provider.name,
            enabled: provider.row.enabled,
            from_environment: provider.row.from_environment,
            settings: provider.row.settings,
        });
    }
    Ok(Json(IdentityProviders { providers }))
}

pub async fn define(
    by: AdminContext,
    Path(name): Path<String>,
    Json(new): Json<ProviderRequest>,
) -> Answer<Done> {
    if by.caller.principal.grants_until_ms().is_some() {
        let why = "a bearer token cannot add an identity provider, which would outlive it; sign this request with the root key";
        return Err(ChangeError::Denied(why.to_owned()));
    }
    let definition = ProviderDefinition {
        name,
        tenant: new.tenant,
        settings: new.settings,
        secret: new.secret.map(Secret::new),
    };
    by.state
        .operations
        .federation()
        .define(&definition, false)
        .await?;
    Done::new("put").with_provider(definition.name)
}

pub async fn delete(by: AdminContext, Path(name): Path<String>) -> Answer<Done> {
    by.directory().delete_provider(&name).await?;
    Done::new("deleted").with_provider(name)
}

pub async fn test(
    by: AdminContext,
    Path(name): Path<String>,
    Query(query): Query<ProviderTestQuery>,
) -> Result<Response, ChangeError> {
    Ok(
        match by
            .state
            .operations
            .federation()
            .test(&name, query.user.as_deref())
            .await?
        {
            Ok(findings) => Json(ProviderFindings { findings }).into_response(),
            Err(cause) => refusal(StatusCode::CONFLICT, "ProviderTestFailed", &cause),
        },
    )
}

pub async fn revoke_session(by: AdminContext, Path(id): Path<String>) -> Answer<Done> {
    by.directory().revoke_session(by.rights(), &id).await?;
    Done::new("revoked").with_key(id)
}
