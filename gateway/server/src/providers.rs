//! Stores the identity providers that `MINIO_IDENTITY_*` defines, at startup.
//!
//! Always true: no provider is contacted, so one that is down does not prevent a start.

use minikv_config::ConfigError;
use minikv_config::provider::ProviderDefinition;
use minikv_service::federation::settings;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::identity::change::ChangeError;

use super::ServeError;

fn rejected(provider: &ProviderDefinition, why: &str) -> ServeError {
    let refused = vec![format!(
        "MINIO_IDENTITY_* of provider {}: {why}",
        provider.name
    )];
    ConfigError::MinioVariables { refused }.into()
}

pub fn check(providers: &[ProviderDefinition]) -> Result<(), ServeError> {
    providers
        .iter()
        .try_for_each(|provider| settings::check(provider).map_err(|why| rejected(provider, &why)))
}

/// A failure of the store is only logged: the node must start, for example so that its cluster can
/// be upgraded or its data recovered.
pub async fn store(
    ctx: &OpContext,
    providers: &[ProviderDefinition],
    is_alone: bool,
) -> Result<(), ServeError> {
    for provider in providers {
        match ctx.federation().define(provider, true).await {
            Ok(()) => {}
            Err(ChangeError::Kv(error)) => {
                tracing::error!(provider = provider.name, %error, "MINIO_IDENTITY_* was not applied; fix the cause and restart this node");
            }
            Err(error) => return Err(rejected(provider, &error.to_string())),
        }
    }
    if let Err(error) = disable_others(ctx, providers, is_alone).await {
        tracing::warn!(%error, "cannot check for identity providers whose variables were removed");
    }
    Ok(())
}

async fn disable_others(
    ctx: &OpContext,
    providers: &[ProviderDefinition],
    is_alone: bool,
) -> Result<(), ChangeError> {
    for stored in ctx.federation().enabled().await? {
        if !stored.row.from_environment
            || providers
                .iter()
                .any(|provider| provider.name == stored.name)
        {
            continue;
        }
        // One node that lacks the variables must not end the sessions of a whole cluster.
        if is_alone {
            ctx.identities().disable_provider(&stored.name).await?;
            tracing::warn!(
                provider = stored.name,
                "disabled an identity provider whose MINIO_IDENTITY_* variables are no longer set"
            );
        } else {
            tracing::warn!(
                provider = stored.name,
                "an identity provider stays enabled although this node lacks its MINIO_IDENTITY_* variables; to remove it, run minikv idp delete"
            );
        }
    }
    Ok(())
}
