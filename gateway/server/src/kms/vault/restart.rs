//! Checks that a restart could use Vault. The token of a running server proves little, because it
//! outlives the credentials that obtained it.
//!
//! A check reads the files again, opens a new connection, logs in, decrypts a key and revokes its token.
//!
//! Always true:
//! * a check logs in with an AppRole secret ID only if Vault has reported it as unlimited;
//! * credentials that fail never replace a working token.

use std::time::Duration;

use http::StatusCode;
use minikv_base::env::clock::{self, Instant};
use minikv_config::kms::{VaultAuth, VaultCredential};
use minikv_model::object::dates::parse_rfc3339;
use minikv_model::object::encryption::stored_ring::TransitKey;
use minikv_service::outbound::client::SendError;
use secrecy::{ExposeSecret, SecretString};
use serde_json::{Value, json};

use super::{Session, TIMEOUT, Vault, VaultError, new_client, read, transit_path};

/// The longest pause between logins whose tokens may not be revoked.
const MAX_LOGIN_PAUSE: Duration = Duration::from_secs(24 * 3600);

/// What earlier checks have found.
#[derive(Default)]
pub(super) struct Checks {
    token: Option<SecretString>,
    /// The secret ID with which the last check was allowed to log in.
    reusable_secret_id: Option<SecretString>,
    next_login: Option<Instant>,
}

fn is_same(one: &SecretString, other: &SecretString) -> bool {
    one.expose_secret() == other.expose_secret()
}

/// Whether a credential comes from a pipe, which cannot be read again.
fn has_pipe(auth: &VaultAuth) -> bool {
    let is_pipe = |credential: &VaultCredential| match credential {
        VaultCredential::File(path) => path
            .metadata()
            .is_ok_and(|file| !file.is_file() && !file.is_dir()),
        VaultCredential::Value(_) => false,
    };
    match auth {
        VaultAuth::Token(token) | VaultAuth::Kubernetes { token, .. } => is_pipe(token),
        VaultAuth::AppRole {
            role_id, secret_id, ..
        } => is_pipe(role_id) || is_pipe(secret_id),
    }
}

impl Vault {
    /// Whether the token file holds another token than at the last check or call.
    pub(crate) fn token_has_changed(&self) -> bool {
        let VaultAuth::Token(credential) = &self.settings.auth else {
            return false;
        };
        // The next check reports an unreadable file.
        !has_pipe(&self.settings.auth)
            && read(credential).is_ok_and(|token| {
                let last = self.checks.lock().token.replace(token.clone());
                last.is_some_and(|last| !is_same(&last, &token))
            })
    }

    pub(crate) async fn check_restart(
        &self,
        key: &TransitKey,
        ciphertext: &str,
    ) -> Result<(), VaultError> {
        self.token_has_changed();
        self.reconnect().await?;
        let (path, body) = (
            transit_path(key, "decrypt"),
            json!({ "ciphertext": ciphertext }),
        );
        let mut auth = self.settings.auth.clone();
        if has_pipe(&auth) {
            return self.call(&path, Some(&body)).await.map(drop);
        }
        if let VaultAuth::AppRole {
            mount,
            role_id,
            secret_id,
        } = &self.settings.auth
        {
            // Read once, so that the login uses the secret ID that was looked up.
            let (role_id, secret_id) = (read(role_id)?, read(secret_id)?);
            auth = VaultAuth::AppRole {
                mount: mount.clone(),
                role_id: VaultCredential::Value(role_id.clone()),
                secret_id: VaultCredential::Value(secret_id.clone()),
            };
            let session = self.approle_session(&auth, &role_id, &secret_id).await?;
            let uses = self.uses_left(mount, &session, &secret_id).await;
            if !matches!(uses, Ok(None)) {
                self.send(&path, Some(&body), Some(&session.token)).await?;
                return uses.map(drop);
            }
        }
        if self
            .checks
            .lock()
            .next_login
            .is_some_and(|at| at > clock::now())
        {
            return self.call(&path, Some(&body)).await.map(drop);
        }
        let trial = self.log_in(&auth).await?;
        let result = self.send(&path, Some(&body), Some(&trial.token)).await;
        if !matches!(auth, VaultAuth::Token(_)) {
            self.revoke(&trial).await;
        } else if result.is_ok() {
            // From now on, renew the token that a restart would use.
            let mut session = self.session.lock().await;
            session.take_if(|old| !is_same(&old.token, &trial.token));
            session.get_or_insert(trial);
        }
        result.map(drop)
    }

    /// Replaces the connection, if one with the current CA file works.
    async fn reconnect(&self) -> Result<(), VaultError> {
        let url = self.client.lock().url().clone();
        let client =
            new_client(&self.settings, url).map_err(|error| VaultError::Settings(error.into()))?;
        // Any status shows that the handshake succeeded.
        clock::timeout(TIMEOUT, self.exchange(&client, "sys/health", None, None))
            .await
            .unwrap_or(Err(SendError::Stalled(TIMEOUT)))
            .map_err(VaultError::Unreachable)?;
        *self.client.lock() = client;
        Ok(())
    }

    /// A session of the configured role, with which to look up the secret ID.
    async fn approle_session(
        &self,
        auth: &VaultAuth,
        role_id: &SecretString,
        secret_id: &SecretString,
    ) -> Result<Session, VaultError> {
        let mut session = self.session.lock().await;
        let is_of_role = |session: &&Session| {
            session
                .role
                .as_ref()
                .is_some_and(|(_, id)| is_same(id, role_id))
        };
        let why = match session.as_ref().filter(is_of_role) {
            None => "the server has not logged in with this role ID",
            Some(session) => match self
                .send("auth/token/lookup-self", None, Some(&session.token))
                .await
            {
                Err(error) if error.has_status(StatusCode::FORBIDDEN) => {
                    "the server's token has expired or lacks the default policy; give the role that policy and a token_period"
                }
                result => return result.map(|_| session.clone()),
            },
        };
        let reusable = self.checks.lock().reusable_secret_id.clone();
        if !reusable.is_some_and(|known| is_same(&known, secret_id)) {
            return Err(VaultError::Unverified(format!(
                "{why}. The transit key is not checked either"
            )));
        }
        let new = self.log_in(auth).await?;
        // A token that is useless for the check must not cause one login after another.
        self.checks.lock().reusable_secret_id = None;
        Ok(session.insert(new).clone())
    }

    /// How many more logins the secret ID allows. `None` if it has no limit.
    async fn uses_left(
        &self,
        mount: &str,
        session: &Session,
        secret_id: &SecretString,
    ) -> Result<Option<u64>, VaultError> {
        let (role, _) = session
            .role
            .as_ref()
            .ok_or(VaultError::Response("role name"))?;
        let path = format!("auth/{mount}/role/{role}/secret-id/lookup");
        let body = json!({ "secret_id": secret_id.expose_secret() });
        let response = match self.send(&path, Some(&body), Some(&session.token)).await {
            Err(error) if error.has_status(StatusCode::FORBIDDEN) => {
                return Err(VaultError::Unverified(format!(
                    "allow `update` on {path} in the role's policy"
                )));
            }
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => Value::Null,
            result => result?,
        };
        let uses = uses_in(&response["data"], clock::cluster_ms())?;
        self.checks.lock().reusable_secret_id = uses.is_none().then(|| secret_id.clone());
        Ok(uses)
    }

    async fn revoke(&self, trial: &Session) {
        let Some(lease) = trial.lease else { return };
        // A caching proxy responds to the same login with the same token.
        if let Some(session) = &*self.session.lock().await
            && is_same(&session.token, &trial.token)
        {
            return;
        }
        let revoked = self
            .send(
                "auth/token/revoke-self",
                Some(&json!({})),
                Some(&trial.token),
            )
            .await;
        match revoked {
            Ok(_) => {}
            Err(error) if error.has_status(StatusCode::FORBIDDEN) => {
                tracing::warn!(%error, "the Vault login is checked less often; give the role the default policy");
                self.checks.lock().next_login = Some(clock::now() + lease.min(MAX_LOGIN_PAUSE));
            }
            Err(error) => tracing::warn!(%error, "an unused Vault token remains until it expires"),
        }
    }
}

/// Vault deletes a secret ID at its last use, but lists an expired one until its next cleanup.
fn uses_in(entry: &Value, now_ms: u64) -> Result<Option<u64>, VaultError> {
    let expiry_ms = entry["expiration_time"].as_str().and_then(parse_rfc3339);
    if entry.is_null() || (entry["secret_id_ttl"] != 0 && expiry_ms.is_some_and(|at| at <= now_ms))
    {
        return Err(VaultError::InvalidSecretId);
    }
    let uses = entry["secret_id_num_uses"]
        .as_u64()
        .ok_or(VaultError::Response("number of uses"))?;
    Ok((uses > 0).then_some(uses))
}
