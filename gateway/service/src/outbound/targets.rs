//! Defines and describes targets.
//!
//! Always true: `MINIO_NOTIFY_*` variables never replace or delete a target that root defined.

use bytes::Bytes;
use minikv_cluster::kv::{IdentityView, Kv, KvError};
use minikv_config::targets::{TargetOptions, TargetSettings};
use minikv_model::object::dates::rfc3339;
use minikv_model::object::target_kind::{TargetKind, target_arn};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::address::{self, TargetUrl};
use super::broker::ConnectBroker;
use super::definition::{Definition, invalid};
use super::dropped::{self, DroppedEvents};
use super::rules::{self, SubscribedBuckets};
use super::tenants::AllowedTenants;
use super::{MAX_TRIES, Outbound, TABLE, TargetLine, client, progress, too_fast};
use crate::advice::ErrorKind;
use crate::tenancy::identity::change::ChangeError;

/// A target, as `minikv target ls` shows it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TargetLine")]
pub struct TargetDetails {
    #[serde(flatten)]
    pub line: TargetLine,
    /// The ARN by which rules refer to it.
    #[serde(default)]
    pub arn: String,
    /// The options that are set, except secrets.
    #[serde(default)]
    pub options: TargetOptions,
    /// The names of the secrets that are set.
    #[serde(default)]
    pub secrets: Vec<String>,
    /// Whether `MINIO_NOTIFY_*` variables defined it.
    #[serde(default)]
    pub from_environment: bool,
    /// Event types that its rules select, but that minikv never sends.
    #[serde(default)]
    pub unsent_events: Vec<String>,
    /// The events that it rejected as too large.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped: Option<DroppedEvents>,
}

/// Provides the broker clients. Call it before `Outbound::run`.
pub fn use_brokers(outbound: &Outbound, connect: ConnectBroker) {
    outbound.inner.brokers.get_or_init(|| connect);
}

/// Validates a target's settings. `token` is another way to set the option of that name.
pub fn parse(
    name: &str,
    url: &str,
    token: Option<&str>,
    mut options: TargetOptions,
) -> Result<TargetSettings, ChangeError> {
    if let Some(token) = token
        && (token.is_empty()
            || options
                .insert("token".to_owned(), token.to_owned())
                .is_some())
    {
        return Err(invalid("a token must not be empty, or be specified twice"));
    }
    TargetSettings::parse(name, url, &options).map_err(invalid)
}

/// Defines or replaces a target. Pending events go to the new URL. Returns whether the target already
/// existed, and its tenants.
pub async fn define(
    outbound: &Outbound,
    settings: &TargetSettings,
    tenants: &[String],
) -> Result<(bool, AllowedTenants), ChangeError> {
    let kv = &outbound.inner.kv;
    let ring = outbound.inner.ring.read().clone();
    let mut definition = Definition::new(settings, &ring, kv.now_ms())?;
    check_resolved(settings).await?;
    for _ in 0..MAX_TRIES {
        let (known, revision) = outbound.definition(&settings.name).await?;
        let stored = known.as_ref().map(|known| &known.tenants);
        definition.tenants = AllowedTenants::resolve(kv, tenants, stored).await?;
        if outbound
            .write(&settings.name, revision, Some(definition.encode()))
            .await?
        {
            return Ok((known.is_some(), definition.tenants));
        }
    }
    Err(too_fast().into())
}

/// A name that does not resolve yet may do so later. Addresses are also checked on each connection.
async fn check_resolved(settings: &TargetSettings) -> Result<(), ChangeError> {
    let urls = match settings.kind {
        TargetKind::Webhook => vec![TargetUrl::parse(&settings.url).map_err(invalid)?],
        _ => settings
            .servers
            .iter()
            .map(|(host, port)| TargetUrl::origin(false, host, *port))
            .collect(),
    };
    for url in urls {
        let found = client::resolve(&url).await.unwrap_or_default();
        if let Some(Err(error)) = found.into_iter().map(address::check).reduce(Result::or) {
            return Err(invalid(error));
        }
    }
    Ok(())
}

/// Stores the target that variables define, or deletes the one that they disable (`None`).
pub async fn follow_variables(
    outbound: &Outbound,
    name: &str,
    settings: Option<&TargetSettings>,
) -> Result<(), ChangeError> {
    let kv = &outbound.inner.kv;
    let ring = outbound.inner.ring.read().clone();
    let mut wanted = settings
        .map(|settings| Definition::new(settings, &ring, kv.now_ms()))
        .transpose()?;
    if let Some(wanted) = &mut wanted {
        wanted.from_environment = true;
    }
    let opened = |row: &Option<Definition>| row.as_ref().map(|row| row.settings(name, &ring).ok());
    for _ in 0..MAX_TRIES {
        let (known, revision) = outbound.definition(name).await?;
        if known.as_ref().is_some_and(|known| !known.from_environment) {
            return Err(ChangeError::Exists(format!(
                "an administrator has defined this target; to use the variables, run minikv target delete {name} --force, and restart"
            )));
        }
        if opened(&known) == opened(&wanted) {
            return Ok(());
        }
        if let Some(wanted) = &mut wanted {
            let stored = known.as_ref().map(|known| &known.tenants);
            wanted.tenants = AllowedTenants::resolve(kv, &[], stored).await?;
        }
        if outbound
            .write(name, revision, wanted.as_ref().map(Definition::encode))
            .await?
        {
            return Ok(());
        }
    }
    Err(too_fast().into())
}

/// Sorted by name.
pub async fn list(outbound: &Outbound) -> Result<Vec<TargetDetails>, KvError> {
    let kv = &outbound.inner.kv;
    let rows = kv.shared_rows(TABLE).await?;
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let mut all = outbound.rules(None).await?;
    let mut details = Vec::new();
    for ((name, status, dropped), (_, row)) in deliveries_of(kv, &rows).await?.into_iter().zip(rows)
    {
        let sources = all.remove(&name).unwrap_or_default();
        details.push(describe(name, &row, &sources, status, dropped));
    }
    Ok(details)
}

/// A target's name, its delivery status and its dropped events.
pub type TargetDelivery = (String, progress::DeliveryStatus, Option<DroppedEvents>);

/// Unlike `list`, it reads no bucket.
pub async fn deliveries(outbound: &Outbound) -> Result<Vec<TargetDelivery>, KvError> {
    let kv = &outbound.inner.kv;
    deliveries_of(kv, &kv.shared_rows(TABLE).await?).await
}

async fn deliveries_of(
    kv: &Kv,
    targets: &[(Bytes, Bytes)],
) -> Result<Vec<TargetDelivery>, KvError> {
    if targets.is_empty() {
        return Ok(Vec::new());
    }
    let look = |view: &IdentityView<'_>| {
        let mut all = Vec::with_capacity(targets.len());
        for (name, _) in targets {
            let name = String::from_utf8_lossy(name).into_owned();
            let status = progress::status(view, &name)?;
            let dropped = dropped::of_target(view, &name)?;
            all.push((name, status, dropped));
        }
        Ok(all)
    };
    kv.identities(look).await
}

fn describe(
    name: String,
    row: &[u8],
    sources: &SubscribedBuckets,
    status: progress::DeliveryStatus,
    dropped: Option<DroppedEvents>,
) -> TargetDetails {
    let (definition, error) = match Definition::decode(row) {
        Some(definition) => (definition, status.error),
        None => (
            Definition::default(),
            Some("it cannot be read; define it again".to_owned()),
        ),
    };
    let allowed = rules::allowed(sources, &definition.tenants);
    TargetDetails {
        arn: target_arn(&name),
        secrets: definition.secret_names(),
        from_environment: definition.from_environment,
        unsent_events: rules::unsent_events(sources),
        dropped,
        line: TargetLine {
            name,
            token: definition.has_token(),
            url: definition.url,
            created: rfc3339(definition.created_ms),
            rules: rules::count(sources),
            tenants: definition.tenants.names(),
            blocked_rules: rules::count(sources) - rules::count(&allowed),
            waiting_since: status.behind_since_ms.map(rfc3339),
            error,
            gaps: status.gaps,
            last_gap: status.gap_ms.map(rfc3339),
        },
        options: definition.options,
    }
}

/// The error for a missing target. It suggests a broker target whose suffix was left out.
pub(super) async fn not_found(outbound: &Outbound, name: &str) -> ChangeError {
    for kind in TargetKind::ALL {
        let full_name = kind.full_name(name);
        if let Ok((Some(_), _)) = outbound.definition(&full_name).await {
            return ChangeError::NotFound(format!(
                "there is no target {name}; did you mean {full_name}?"
            ));
        }
    }
    ErrorKind::Missing.error(
        format!("there is no target {name}"),
        "list targets with minikv target ls, or create one with minikv target add",
    )
}
