//! Reads and writes the records as objects in the server's own bucket, next to the audit trail.
//!
//! Always true: a record is replaced only by a server that has read it, so an unreadable record is
//! never overwritten.
//!
//! Elsewhere: the format (`docs/internals/formats/metering.md`).

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use minikv_cluster::kv::Kv;
use minikv_model::object::etag::hex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use super::calendar::{Day, format_day, parse_day};
use crate::store::{
    Conditions, GatewayStore, KvError, ListItem, ListRequest, Refusal, TenantId, VersionSelector,
};
use crate::tenancy::audit::{self, objects};

pub(super) const TRAFFIC: &str = "usage/traffic/";
pub(super) const STORAGE: &str = "usage/storage/";
pub(super) const UNDATED: &str = "usage/undated";
/// Followed by `DAY/ID`.
const UNSAVED: &str = "usage/unsaved/";
/// Followed by `ID/NAME`.
const NAMES: &str = "usage/tenants/";

const FORMAT: u8 = 1;
const LEVEL: i32 = 1;
const MAX_READ_ATTEMPTS: usize = 10;

pub(super) fn key_of(prefix: &str, day: Day) -> String {
    format!("{prefix}{}", format_day(day))
}

fn marker_key(day: Day, id: u64) -> String {
    format!("{}/{id}", key_of(UNSAVED, day))
}

pub(super) fn encode(record: &impl Serialize) -> io::Result<Bytes> {
    let packed = zstd::bulk::compress(&serde_json::to_vec(record)?, LEVEL)?;
    Ok([&[FORMAT][..], &packed[..]].concat().into())
}

pub(super) fn decode<T: DeserializeOwned>(object: &[u8]) -> io::Result<T> {
    let Some((&FORMAT, packed)) = object.split_first() else {
        return Err(io::Error::other("unknown format"));
    };
    Ok(serde_json::from_slice(&zstd::decode_all(packed)?)?)
}

fn damaged(key: &str, cause: impl std::fmt::Display) -> KvError {
    KvError::Damaged(format!("the usage record {key}: {cause}"))
}

struct ListedRecord {
    /// Without the prefix.
    name: String,
    etag: String,
    modified_ms: u64,
}

/// The name of a tenant that was about to be deleted.
pub(super) struct FormerName {
    pub id: u64,
    pub name: String,
    pub recorded_ms: u64,
}

pub(super) struct Ledger(pub GatewayStore);

impl Ledger {
    pub fn kv(&self) -> &Kv {
        self.0.kv()
    }

    async fn list(&self, prefix: &'static str) -> Result<Vec<ListedRecord>, KvError> {
        let (mut all, mut after) = (Vec::new(), Bytes::new());
        let Some(bucket) = self.kv().bucket(audit::BUCKET).await? else {
            return Ok(all);
        };
        loop {
            let request = ListRequest {
                prefix: Bytes::from_static(prefix.as_bytes()),
                after,
                max: 1_000,
                ..ListRequest::default()
            };
            let page = self.0.scan(&bucket, request).await?;
            for item in page.items {
                if let ListItem::Version(version) = item {
                    all.push(ListedRecord {
                        name: String::from_utf8_lossy(&version.key[prefix.len()..]).into_owned(),
                        etag: version.new.etag.clone(),
                        modified_ms: version.modified_ms,
                    });
                }
            }
            match page.next {
                Some(next) => after = next.after,
                None => return Ok(all),
            }
        }
    }

    /// The days that have a record under `prefix`, with its ETag.
    pub async fn days(&self, prefix: &'static str) -> Result<BTreeMap<Day, String>, KvError> {
        let listed = self.list(prefix).await?.into_iter();
        Ok(listed
            .filter_map(|record| Some((parse_day(&record.name)?, record.etag)))
            .collect())
    }

    /// `None` if the record is missing. Does not read its content.
    pub async fn etag(&self, key: &str) -> Result<Option<String>, KvError> {
        let Some(bucket) = self.kv().bucket(audit::BUCKET).await? else {
            return Ok(None);
        };
        let which = VersionSelector::Current;
        let version = self.kv().head(&bucket, key.as_bytes(), &which).await?;
        Ok(version.map(|version| version.new.etag))
    }

    /// A record and its ETag. A missing record is empty, and has no ETag.
    pub async fn read<T>(&self, key: &str) -> Result<(T, Option<String>), KvError>
    where
        T: DeserializeOwned + Default,
    {
        match self.read_object(key).await {
            Ok(Some((object, etag))) => {
                let record = decode(&object).map_err(|cause| damaged(key, cause))?;
                Ok((record, Some(etag)))
            }
            Ok(None) => Ok((T::default(), None)),
            Err(KvError::Damaged(cause)) => Err(damaged(key, cause)),
            Err(error) => Err(error),
        }
    }

    async fn read_object(&self, key: &str) -> Result<Option<(Bytes, String)>, KvError> {
        let Some(bucket) = self.kv().bucket(audit::BUCKET).await? else {
            return Ok(None);
        };
        let which = VersionSelector::Current;
        for _ in 0..MAX_READ_ATTEMPTS {
            let Some(version) = self.kv().head(&bucket, key.as_bytes(), &which).await? else {
                return Ok(None);
            };
            let object = objects::read(&self.0, &version).await;
            // Otherwise another server has just replaced it.
            if !matches!(object, Err(KvError::Refused(Refusal::NoSuchVersion))) {
                return Ok(Some((object?, version.new.etag)));
            }
        }
        Err(KvError::Unavailable(format!("{key} keeps changing")))
    }

    /// Returns `false` if the stored record is no longer the one with this ETag.
    pub async fn write(
        &self,
        key: &str,
        record: &impl Serialize,
        replaces: Option<String>,
    ) -> Result<bool, KvError> {
        let object = encode(record).map_err(|cause| damaged(key, cause))?;
        let mut unchanged = Conditions::default();
        match replaces {
            Some(etag) => unchanged.if_match = Some(vec![etag]),
            None => unchanged.if_none_match = Some(vec!["*".to_owned()]),
        }
        match self.put(key, object, unchanged).await {
            Ok(()) => Ok(true),
            Err(KvError::Refused(Refusal::PreconditionFailed | Refusal::NoSuchKey)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn put(&self, key: &str, object: Bytes, conditions: Conditions) -> Result<(), KvError> {
        let bucket = audit::own_bucket(self.kv()).await?;
        let hash = hex(&Sha256::digest(&object));
        let key = Bytes::copy_from_slice(key.as_bytes());
        objects::put(&self.0, &bucket, key, object, &hash, conditions).await
    }

    /// Applies `change`, which returns whether it changed anything, and returns the stored record.
    pub async fn update<T>(&self, key: &str, change: impl Fn(&mut T) -> bool) -> Result<T, KvError>
    where
        T: Serialize + DeserializeOwned + Default,
    {
        loop {
            let (mut record, etag) = self.read::<T>(key).await?;
            if !change(&mut record) || self.write(key, &record, etag).await? {
                return Ok(record);
            }
        }
    }

    pub async fn delete(&self, key: String) -> Result<(), KvError> {
        let bucket = audit::own_bucket(self.kv()).await?;
        let (which, always) = (VersionSelector::Current, Conditions::default());
        let deleted = self.kv().delete(&bucket, key.into(), which, always).await;
        deleted.map(drop)
    }

    pub(crate) async fn put_marker(&self, day: Day, id: u64) -> Result<(), KvError> {
        let object = Bytes::from_static(&[FORMAT]);
        self.put(&marker_key(day, id), object, Conditions::default())
            .await
    }

    pub async fn delete_marker(&self, day: Day, id: u64) -> Result<(), KvError> {
        self.delete(marker_key(day, id)).await
    }

    /// The day and ID of each marker of unsaved counts, in order.
    pub async fn markers(&self) -> Result<Vec<(Day, u64)>, KvError> {
        let parse = |record: ListedRecord| {
            let (day, id) = record.name.split_once('/')?;
            Some((parse_day(day)?, id.parse().ok()?))
        };
        let listed = self.list(UNSAVED).await?;
        Ok(listed.into_iter().filter_map(parse).collect())
    }

    /// The name is in the key, so that one listing returns all names.
    pub(crate) async fn put_name(&self, TenantId(id): TenantId, name: &str) -> Result<(), KvError> {
        let (key, object) = (format!("{NAMES}{id}/{name}"), Bytes::from_static(&[FORMAT]));
        self.put(&key, object, Conditions::default()).await
    }

    pub async fn names(&self) -> Result<Vec<FormerName>, KvError> {
        let parse = |record: ListedRecord| {
            let (id, name) = record.name.split_once('/')?;
            Some(FormerName {
                id: id.parse().ok()?,
                name: name.to_owned(),
                recorded_ms: record.modified_ms,
            })
        };
        let listed = self.list(NAMES).await?;
        Ok(listed.into_iter().filter_map(parse).collect())
    }

    pub(crate) async fn delete_name(&self, former: &FormerName) -> Result<(), KvError> {
        let key = format!("{NAMES}{}/{}", former.id, former.name);
        self.delete(key).await
    }
}
