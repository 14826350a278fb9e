//! Sites: remote stores, defined by root, to which buckets can be replicated.
//!
//! Always true:
//! * the secret key is stored encrypted in group 0 and bound to this name, endpoint and access key,
//!   so write access to the row is not enough to redirect signed requests;
//! * the same addresses are rejected as for targets, both when a site is defined and on each
//!   connection;
//! * a bucket gets a site's store only if its tenant may use the site;
//! * a bucket cannot start to use a destination that another tenant's bucket is or was replicated to.

use bytes::Bytes;
use http::Method;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{Bucket, Kv, KvError, SharedTable};
use minikv_config::Environment;
use minikv_model::object::dates::rfc3339;
use minikv_model::object::encryption::ring::KeyRing;
use minikv_model::object::json;
use minikv_model::object::notification::is_target_name;
use minikv_model::object::replication::{Destination, Replication};
use schemars::JsonSchema;
use secrecy::{ExposeSecret, SecretString};
use serde::{Deserialize, Serialize};

use super::address::{self, TargetUrl};
use super::client::{self, Connector, OutboundClient};
use super::proxy::Proxies;
use super::retry::RetryPolicy;
use super::store::{RemoteStore, StoreCredentials, StoreError, StoreRequest};
use super::tenants::AllowedTenants;
use super::trust::Trusted;
use super::{MAX_TRIES, Outbound, sources, too_fast};
use crate::advice::ErrorKind;
use crate::tenancy::identity::change::ChangeError;
use crate::tenancy::identity::sealed::Sealed;

const TABLE: SharedTable = SharedTable::Sites;
pub(crate) const DEFAULT_REGION: &str = "us-east-1";

/// A site definition as submitted by root.
#[derive(Clone, Default)]
pub struct NewSite {
    /// `http://HOST:PORT`, or https.
    pub endpoint: String,
    pub region: Option<String>,
    pub access_key: String,
    pub secret_key: SecretString,
    /// CAs or the site's own certificate in PEM, instead of the CAs of this machine.
    pub ca: Option<String>,
    /// The tenants that may use it, as `AllowedTenants` reads them.
    pub tenants: Vec<String>,
    pub allows_unencrypted: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Site {
    pub(crate) endpoint: String,
    region: String,
    access_key: String,
    secret_key: Sealed,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ca: Option<String>,
    /// Milliseconds since 1970.
    created_ms: u64,
    #[serde(default, skip_serializing_if = "AllowedTenants::is_unrestricted")]
    tenants: AllowedTenants,
    /// Whether the replicas of encrypted objects may be stored without encryption.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) allows_unencrypted: bool,
}

/// A tenant's use of a destination bucket, in the row with that bucket's name. It outlives the rules
/// and the site, as the replicas do.
#[derive(PartialEq, Serialize, Deserialize)]
struct Claim {
    tenant: u64,
    site: String,
    endpoint: String,
    access_key: String,
}

/// A site, as `minikv site ls` shows it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SiteLine {
    pub name: String,
    pub endpoint: String,
    pub region: String,
    pub access_key: String,
    pub created: String,
    /// The buckets that are replicated to it.
    pub buckets: Vec<String>,
    /// The tenants that may use it. Empty: all of them.
    #[serde(default)]
    pub tenants: Vec<String>,
    /// Whether the replicas of encrypted objects may be stored without encryption.
    #[serde(default)]
    pub allow_unencrypted: bool,
}

/// Why a site cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SiteError {
    #[error(transparent)]
    Change(#[from] ChangeError),
    #[error("the request to the site failed: {0}")]
    Store(#[from] StoreError),
    #[error(
        "the site's response is not from an S3 API; check the port, which may be that of a console"
    )]
    NotS3,
}

/// The identity that the secret key is bound to. It cannot collide with an access key.
fn holder(name: &str, endpoint: &str, access_key: &str) -> String {
    format!("site {name} {endpoint} {access_key}")
}

fn trusted(pem: &str) -> Result<Trusted, String> {
    Trusted::of_pem(pem, "--ca-cert")
}

impl Site {
    fn new(name: &str, new: &NewSite, ring: &KeyRing, now_ms: u64) -> Result<Site, String> {
        let url = TargetUrl::parse(&new.endpoint).map_err(|error| error.to_string())?;
        if url.path() != "/" {
            return Err("an endpoint must not have a path: http://HOST:PORT".to_owned());
        }
        let is_word = |text: &str| {
            (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let region = new.region.as_deref().unwrap_or(DEFAULT_REGION);
        if !is_word(&new.access_key) || !is_word(region) || new.access_key.contains('/') {
            return Err("the access key and the region must be 1 to 128 printable ASCII characters without spaces, and the access key must not contain `/`".to_owned());
        }
        if new.secret_key.expose_secret().is_empty() {
            return Err("the secret key is empty".to_owned());
        }
        if let Some(ca) = &new.ca {
            let usable = trusted(ca)?.connector();
            usable
                .map_err(|cause| format!("a certificate in --ca-cert cannot be used: {cause}"))?;
        }
        let endpoint = url.to_string().trim_end_matches('/').to_owned();
        let holder = holder(name, &endpoint, &new.access_key);
        let secret_key = Sealed::new(&holder, &new.secret_key, ring);
        Ok(Site {
            region: region.to_owned(),
            access_key: new.access_key.clone(),
            secret_key: secret_key.map_err(|error| error.to_string())?,
            ca: new.ca.clone(),
            created_ms: now_ms,
            tenants: AllowedTenants::default(),
            allows_unencrypted: new.allows_unencrypted,
            endpoint,
        })
    }

    fn encode(&self) -> Bytes {
        json::encode(self).into()
    }

    /// Returns `None` if the row cannot be decoded.
    fn decode(row: &[u8]) -> Option<Site> {
        serde_json::from_slice(row).ok()
    }

    fn store(&self, name: &str, ring: &KeyRing) -> Result<RemoteStore, String> {
        let url = TargetUrl::parse(&self.endpoint).map_err(|error| error.to_string())?;
        let holder = holder(name, &self.endpoint, &self.access_key);
        let secret_key = self.secret_key.open(&holder, ring).map_err(|_| {
            format!(
                "its secret key cannot be decrypted with this server's key ring; set it again: minikv site add {name} --endpoint {} --access-key {} --secret-key-file FILE",
                self.endpoint, self.access_key
            )
        })?;
        let trusted = self.ca.as_deref().map(trusted).transpose()?;
        let environment = Environment::of_process();
        let connector = Connector {
            proxies: Proxies::of(&environment),
            ..Connector::trusting(trusted.unwrap_or_else(Trusted::system))
        };
        let keys = StoreCredentials {
            access_key: self.access_key.clone(),
            secret_key,
            session_token: None,
        };
        let policy = RetryPolicy::for_transfers(&environment)?;
        Ok(RemoteStore::with(
            OutboundClient::with(url, connector),
            Some(keys),
            self.region.clone(),
            policy,
        ))
    }
}

/// The destination of each of a bucket's rules.
fn destinations(bucket: &Bucket) -> impl Iterator<Item = Destination> {
    let replication = Replication::of_settings(&bucket.settings).ok().flatten();
    let rules = replication.unwrap_or_default().rules.into_iter();
    rules.filter_map(|rule| rule.destination().ok())
}

fn not_found(name: &str) -> ChangeError {
    ErrorKind::Missing.error(
        format!("there is no site {name}"),
        "list sites with minikv site ls, or create one with minikv site add",
    )
}

fn restricted(name: &str) -> ChangeError {
    ErrorKind::SiteRestricted.error(
        format!("the site {name} is restricted to other tenants"),
        format!(
            "the server's operator can allow this one: minikv site add {name} ... --tenant TENANT"
        ),
    )
}

fn taken(to: &Destination) -> ChangeError {
    ChangeError::Denied(format!(
        "another tenant replicates or has replicated to the bucket {} at the site {}; choose another destination bucket",
        to.bucket, to.site
    ))
}

impl Outbound {
    pub fn kv(&self) -> &Kv {
        &self.inner.kv
    }

    pub(crate) async fn read_site(&self, name: &str) -> Result<Site, ChangeError> {
        let row = self.inner.kv.shared_row(TABLE, name.as_bytes()).await?;
        let row = row.ok_or_else(|| not_found(name))?.value;
        let unreadable =
            || ChangeError::Invalid(format!("the site {name} cannot be read; define it again"));
        Site::decode(&row).ok_or_else(unreadable)
    }

    pub(crate) fn store_of(&self, name: &str, site: &Site) -> Result<RemoteStore, ChangeError> {
        self.refuse_in_trial()?;
        let ring = self.inner.ring.read().clone();
        site.store(name, &ring).map_err(ChangeError::Invalid)
    }

    /// Returns a site's store for a bucket of `tenant`, and its definition.
    pub(crate) async fn site_for(
        &self,
        name: &str,
        tenant: TenantId,
    ) -> Result<(RemoteStore, Site), ChangeError> {
        let site = self.read_site(name).await?;
        if !site.tenants.allows(tenant) {
            return Err(restricted(name));
        }
        Ok((self.store_of(name, &site)?, site))
    }

    /// Fails if the site exists and is restricted to other tenants.
    pub(crate) async fn check_site_tenant(
        &self,
        name: &str,
        tenant: TenantId,
    ) -> Result<(), ChangeError> {
        let row = self.inner.kv.shared_row(TABLE, name.as_bytes()).await?;
        match row.and_then(|row| Site::decode(&row.value)) {
            Some(site) if !site.tenants.allows(tenant) => Err(restricted(name)),
            _ => Ok(()),
        }
    }

    /// Records that `tenant` uses a destination. If `is_exclusive`, fails with `ChangeError::Denied`
    /// if another tenant has used it, also under another site name.
    pub(crate) async fn claim_destination(
        &self,
        to: &Destination,
        tenant: TenantId,
        is_exclusive: bool,
    ) -> Result<(), ChangeError> {
        let (kv, table) = (&self.inner.kv, SharedTable::Destinations);
        let site = self.read_site(&to.site).await?;
        let own = Claim {
            tenant: tenant.0,
            site: to.site.clone(),
            endpoint: site.endpoint,
            access_key: site.access_key,
        };
        // Another access key may see other buckets under the same names. The site's name still
        // identifies it after a change of its key or address.
        let is_rival = |other: &Claim| {
            other.tenant != own.tenant
                && (other.site == own.site
                    || (other.endpoint == own.endpoint && other.access_key == own.access_key))
        };
        let key = Bytes::copy_from_slice(to.bucket.as_bytes());
        for _ in 0..MAX_TRIES {
            let row = kv.shared_row(table, &key).await?;
            let claims = row.as_ref().map(|row| serde_json::from_slice(&row.value));
            let claims: Vec<Claim> = claims.unwrap_or(Ok(Vec::new())).map_err(|error| {
                KvError::Damaged(format!("the record of a destination: {error}"))
            })?;
            if claims.contains(&own) {
                return Ok(());
            }
            if is_exclusive && claims.iter().any(is_rival) {
                return Err(taken(to));
            }
            let all = Vec::from_iter(claims.iter().chain([&own]));
            let value = Some(json::encode(&all).into());
            let revision = row.map_or(0, |row| row.revision);
            if kv
                .put_shared_row(table, key.clone(), revision, value)
                .await?
            {
                return Ok(());
            }
        }
        Err(too_fast().into())
    }

    /// Defines or replaces a site. Returns whether it already existed, and its tenants.
    pub async fn define_site(
        &self,
        name: &str,
        new: &NewSite,
    ) -> Result<(bool, AllowedTenants), ChangeError> {
        if !is_target_name(name) {
            let why = "a site name must have 1 to 64 letters, digits, `-`, `_` or `.`";
            return Err(ChangeError::Invalid(why.to_owned()));
        }
        let kv = &self.inner.kv;
        let ring = self.inner.ring.read().clone();
        let mut site = Site::new(name, new, &ring, kv.now_ms()).map_err(ChangeError::Invalid)?;
        // A name that does not resolve yet may do so later. Its addresses are also checked on each
        // connection.
        if let Ok(url) = TargetUrl::parse(&site.endpoint) {
            for found in client::resolve(&url).await.unwrap_or_default() {
                let checked = address::check(found);
                checked.map_err(|error| ChangeError::Invalid(error.to_string()))?;
            }
        }
        for _ in 0..MAX_TRIES {
            let known = kv.shared_row(TABLE, name.as_bytes()).await?;
            let revision = known.as_ref().map_or(0, |known| known.revision);
            let stored = known.as_ref().and_then(|known| Site::decode(&known.value));
            let stored = stored.map(|stored| stored.tenants);
            site.tenants = AllowedTenants::resolve(kv, &new.tenants, stored.as_ref()).await?;
            let row = Some(site.encode());
            if kv
                .put_shared_row(
                    TABLE,
                    Bytes::copy_from_slice(name.as_bytes()),
                    revision,
                    row,
                )
                .await?
            {
                return Ok((known.is_some(), site.tenants));
            }
        }
        Err(too_fast().into())
    }

    /// Fails while rules refer to the site, unless `is_forced`. Their buckets are then not
    /// replicated until a site with this name exists again.
    pub async fn delete_site(&self, name: &str, is_forced: bool) -> Result<(), ChangeError> {
        let kv = &self.inner.kv;
        for _ in 0..MAX_TRIES {
            let known = kv.shared_row(TABLE, name.as_bytes()).await?;
            let known = known.ok_or_else(|| not_found(name))?;
            let mut used = self.replicated(Some(name)).await?.into_iter();
            if let Some((bucket, _)) = used.find(|(_, to)| to.site == name)
                && !is_forced
            {
                return Err(ErrorKind::SiteInUse.error(
                    format!("the bucket {bucket} is replicated to the site {name}"),
                    "remove its rules first (minikv replication remove), or stop replication immediately with --force",
                ));
            }
            let key = Bytes::copy_from_slice(name.as_bytes());
            if kv.put_shared_row(TABLE, key, known.revision, None).await? {
                return Ok(());
            }
        }
        Err(too_fast().into())
    }

    /// Each replicated bucket with its destinations. With `site`, those of other sites may be omitted.
    async fn replicated(&self, site: Option<&str>) -> Result<Vec<(String, Destination)>, KvError> {
        let mut all = Vec::new();
        for bucket in sources::replicated(&self.inner.kv, site).await? {
            let first = all.len();
            for to in destinations(&bucket) {
                let line = (bucket.name.clone(), to);
                if !all[first..].contains(&line) {
                    all.push(line);
                }
            }
        }
        Ok(all)
    }

    /// Sorted by name.
    pub async fn sites(&self) -> Result<Vec<SiteLine>, KvError> {
        let rows = self.inner.kv.shared_rows(TABLE).await?;
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let used = self.replicated(None).await?;
        let line = |(name, row): (Bytes, Bytes)| {
            let name = String::from_utf8_lossy(&name).into_owned();
            let site = Site::decode(&row);
            let text = |of: fn(Site) -> String| site.clone().map(of).unwrap_or_default();
            let here = used.iter().filter(|(_, to)| to.site == name);
            SiteLine {
                endpoint: text(|site| site.endpoint),
                region: text(|site| site.region),
                access_key: text(|site| site.access_key),
                created: text(|site| rfc3339(site.created_ms)),
                tenants: site
                    .as_ref()
                    .map(|site| site.tenants.names())
                    .unwrap_or_default(),
                allow_unencrypted: site.as_ref().is_some_and(|site| site.allows_unencrypted),
                buckets: here.map(|(bucket, _)| bucket.clone()).collect(),
                name,
            }
        };
        Ok(rows.into_iter().map(line).collect())
    }

    /// Checks that the site is reachable and accepts the access key.
    pub async fn test_site(&self, name: &str) -> Result<(), SiteError> {
        let site = self.read_site(name).await?;
        let store = self.store_of(name, &site)?.brief();
        match store.call(StoreRequest::service(Method::GET)).await {
            // The key is valid. It does not need permission to list all buckets.
            Err(refused) if refused.code() == "AccessDenied" => Ok(()),
            Ok(list) if list.xml().name != "ListAllMyBucketsResult" => Err(SiteError::NotS3),
            asked => Ok(asked.map(drop)?),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_model::object::encryption::keys::MasterKey;
    use zeroize::Zeroizing;

    use super::*;

    fn new(endpoint: &str) -> NewSite {
        NewSite {
            endpoint: endpoint.to_owned(),
            access_key: "AK".to_owned(),
            secret_key: SecretString::from("canary"),
            ..NewSite::default()
        }
    }

    /// This test makes no connections.
    #[test]
    fn site_secret_key_signs_only_for_its_own_endpoint() {
        let key = MasterKey::of_random(Zeroizing::new([1; 32]));
        let ring = KeyRing::new("minikv", key).unwrap();
        let site = Site::new("away", &new("http://127.0.0.1:1/"), &ring, 5).unwrap();
        let row = site.encode();
        assert!(!String::from_utf8_lossy(&row).contains("canary"));
        let read = Site::decode(&row).unwrap();
        assert_eq!(read, site);
        assert!(read.store("away", &ring).is_ok() && read.store("other", &ring).is_err());
        let moved = Site {
            endpoint: "http://127.0.0.1:2".to_owned(),
            ..read
        };
        assert!(moved.store("away", &ring).is_err());
        for wrong in [
            "http://127.0.0.1:1/bucket",
            "127.0.0.1:1",
            "http://169.254.169.254",
            "http://me:canary@127.0.0.1:1",
        ] {
            let refused = Site::new("away", &new(wrong), &ring, 5).unwrap_err();
            assert!(!refused.contains("canary"), "{refused}");
        }
        let no_ca = NewSite {
            ca: Some("no certificate".to_owned()),
            ..new("https://127.0.0.1:1")
        };
        assert!(Site::new("away", &no_ca, &ring, 5).is_err());
    }
}
