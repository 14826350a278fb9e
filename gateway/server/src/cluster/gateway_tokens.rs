//! The list of gateway tokens, stored in group 0.
//!
//! A gateway rejoins on every start, so its token stays valid until it is revoked, which requires a
//! list. Every node reads the list every few seconds, and gateways with a revoked token then stop.
//!
//! Always true: token numbers are never reused, so a revoked token stays revoked.

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use minikv_admin::gateways::GatewayToken;
use minikv_base::jobs::{Job, JobError};
use minikv_cluster::kv::{Kv, KvError};
use minikv_node::{GatewayTokens, Node};
use serde::{Deserialize, Serialize};

/// Name of the secret in group 0.
const SECRET: &str = "gateway-tokens";
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The retry delay for the first read of the list. No gateway is served until that read succeeds.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(200);
/// The maximum number of valid tokens, which keeps the list within the row size limit.
const MAX_VALID: usize = 1000;
/// The maximum number of attempts to update the list, which another request can change between the
/// read and the write.
const MAX_TRIES: usize = 16;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct TokenList {
    /// Number of the next token.
    next: u32,
    pub valid: Vec<GatewayToken>,
}

#[derive(Debug, thiserror::Error)]
pub enum TokensError {
    #[error("the list of tokens cannot be read: {0}")]
    Unreadable(#[from] serde_json::Error),
    #[error(
        "the limit of {MAX_VALID} gateway tokens is reached; all gateways can share one token, so revoke some: minikv cluster token --revoke NUMBER"
    )]
    TooMany,
    #[error("there is no token {0} for gateways; `minikv cluster token --list` shows them")]
    NoSuchToken(u32),
    #[error(transparent)]
    Store(#[from] KvError),
}

impl TokenList {
    /// Adds a token, and returns its number.
    fn add(&mut self, now_ms: u64) -> Result<u32, TokensError> {
        let number = self.next.max(1);
        if self.valid.len() >= MAX_VALID || number >= GatewayTokens::MAX {
            return Err(TokensError::TooMany);
        }
        self.next = number + 1;
        self.valid.push(GatewayToken {
            number,
            made_ms: now_ms,
        });
        Ok(number)
    }

    fn revoke(&mut self, number: u32) -> Result<(), TokensError> {
        let before = self.valid.len();
        self.valid.retain(|token| token.number != number);
        match self.valid.len() < before {
            true => Ok(()),
            false => Err(TokensError::NoSuchToken(number)),
        }
    }

    pub fn admits(&self, number: u32) -> bool {
        self.valid.iter().any(|token| token.number == number)
    }

    /// The form that nodes enforce.
    pub fn for_node(&self) -> GatewayTokens {
        GatewayTokens {
            valid: self.valid.iter().map(|token| token.number).collect(),
            next: self.next.max(1),
        }
    }
}

async fn read_with_revision(kv: &Kv) -> Result<(TokenList, u64), TokensError> {
    let found = kv.secret(SECRET).await?;
    let list = match found.revision {
        0 => TokenList::default(),
        _ => serde_json::from_slice(&found.value)?,
    };
    Ok((list, found.revision))
}

pub async fn read(kv: &Kv) -> Result<TokenList, TokensError> {
    Ok(read_with_revision(kv).await?.0)
}

/// Changes the list and applies it to this node immediately.
async fn change<T>(
    node: &Node,
    how: impl Fn(&mut TokenList) -> Result<T, TokensError>,
) -> Result<T, TokensError> {
    let kv = node.kv();
    for _ in 0..MAX_TRIES {
        let (mut list, revision) = read_with_revision(&kv).await?;
        let done = how(&mut list)?;
        let text = Bytes::from(serde_json::to_vec(&list)?);
        if kv.set_secret(SECRET, revision, text).await? {
            node.set_gateway_tokens(list.for_node());
            return Ok(done);
        }
    }
    Err(KvError::Unavailable("too many concurrent changes to the list of tokens".to_owned()).into())
}

pub async fn add(node: &Node, now_ms: u64) -> Result<u32, TokensError> {
    change(node, |list| list.add(now_ms)).await
}

pub async fn revoke(node: &Node, number: u32) -> Result<(), TokensError> {
    change(node, |list| list.revoke(number)).await
}

/// Keeps the node in sync with the list for as long as it runs.
pub async fn follow(node: Weak<Node>, job: Job) {
    let (mut pause, mut read_at) = (FIRST_RETRY_DELAY, None);
    loop {
        let Some(node) = node.upgrade() else { return };
        let idle_at = node.kv().idle_directory();
        if idle_at.is_some() && idle_at == read_at {
            job.succeeded();
        } else if let Some(list) = job.report(read(&node.kv()).await.map_err(JobError::transient)) {
            node.set_gateway_tokens(list.for_node());
            (pause, read_at) = (CHECK_INTERVAL, idle_at);
        }
        drop(node);
        minikv_base::env::clock::next_poll(pause).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The token may still be in the settings of a gateway that is started a year later.
    #[test]
    fn revoked_token_stays_revoked() {
        let mut list = TokenList::default();
        assert_eq!((list.add(5).unwrap(), list.add(6).unwrap()), (1, 2));
        list.revoke(2).unwrap();
        assert!(list.revoke(2).is_err());
        assert_eq!(list.add(7).unwrap(), 3);
        assert!(list.admits(1) && !list.admits(2) && list.admits(3));
        let told = list.for_node();
        assert_eq!((told.valid, told.next), ([1, 3].into(), 4));
    }
}
