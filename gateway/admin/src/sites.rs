//! Sites: remote stores that buckets can be replicated to.
//!
//! ```text
//!   GET               /admin/v1/sites
//!   PUT, DELETE       /admin/v1/sites/SITE
//!   POST              /admin/v1/sites/SITE/test
//! ```
//! Always true: these routes require the root key, and never return a secret key.

use minikv_service::outbound::site::{NewSite, SiteError, SiteLine};
use minikv_service::tenancy::identity::change::ChangeError;
use schemars::JsonSchema;
use secrecy::SecretString;
use serde::{Deserialize, Serialize};

use super::identity::AdminContext;
use super::wire::{Json, Path, Query};

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SiteRequest {
    /// `http://HOST:PORT`, or https.
    pub endpoint: String,
    pub access_key: String,
    pub secret_key: String,
    /// Defaults to `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// PEM certificates to trust instead of the system CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The tenants whose buckets may use the site, or `["*"]` for all. Defaults to its current
    /// tenants, or to `default` for a new site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<String>,
    /// Do not ask the site to encrypt the replicas of encrypted objects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_unencrypted: bool,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "DeletingSite")]
pub struct DeleteSiteQuery {
    /// Delete the site even if bucket rules refer to it.
    #[serde(default)]
    force: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Sites {
    pub sites: Vec<SiteLine>,
}

/// The action performed and the site.
#[derive(Serialize, JsonSchema)]
pub struct SiteDone {
    /// `created`, `replaced`, `deleted` or `tested`.
    done: &'static str,
    site: String,
    /// The tenants that may use it after the request. Empty: all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    tenants: Option<Vec<String>>,
}

pub async fn all(by: AdminContext) -> Result<Json<Sites>, ChangeError> {
    let sites = by.outbound().sites().await?;
    Ok(Json(Sites { sites }))
}

pub async fn define(
    by: AdminContext,
    Path(site): Path<String>,
    Json(new): Json<SiteRequest>,
) -> Result<Json<SiteDone>, ChangeError> {
    let new = NewSite {
        endpoint: new.endpoint,
        region: new.region,
        access_key: new.access_key,
        secret_key: SecretString::from(new.secret_key),
        ca: new.ca,
        tenants: new.tenants,
        allows_unencrypted: new.allow_unencrypted,
    };
    let (existed, tenants) = by.outbound().define_site(&site, &new).await?;
    by.operations().replications().look();
    Ok(Json(SiteDone {
        done: if existed { "replaced" } else { "created" },
        site,
        tenants: Some(tenants.names()),
    }))
}

pub async fn delete(
    by: AdminContext,
    Path(site): Path<String>,
    Query(how): Query<DeleteSiteQuery>,
) -> Result<Json<SiteDone>, ChangeError> {
    by.outbound().delete_site(&site, how.force).await?;
    by.operations().replications().look();
    Ok(Json(SiteDone {
        done: "deleted",
        site,
        tenants: None,
    }))
}

pub async fn test(by: AdminContext, Path(site): Path<String>) -> Result<Json<SiteDone>, SiteError> {
    by.outbound().test_site(&site).await?;
    Ok(Json(SiteDone {
        done: "tested",
        site,
        tenants: None,
    }))
}
