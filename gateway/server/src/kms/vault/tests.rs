//! Which requests the client sends to a scripted Vault. `compat-tests` has the tests with a real one.
#![allow(clippy::unwrap_used)]

use minikv_base::env::task;
use minikv_config::Environment;
use minikv_config::sources::kms_settings;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;

const APPROLE: &[(&str, &str)] = &[
    ("MINIKV_VAULT_ROLE_ID", "id-1"),
    ("MINIKV_VAULT_SECRET_ID", "id-2"),
];
const LOGIN: &str =
    r#"{"auth":{"client_token":"TOKEN","lease_duration":600,"metadata":{"role_name":"r"}}}"#;

/// The heads of the requests so far.
type Requests = Arc<parking_lot::Mutex<String>>;

/// A request whose head contains `text` gets this status and body. Others succeed.
async fn scripted(
    login: &[(&str, &str)],
    (text, status, body): (&'static str, u16, &'static str),
) -> (Vault, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut environment = Environment::of(login);
    environment.set(
        "MINIKV_VAULT_ADDR",
        &format!("http://{}", listener.local_addr().unwrap()),
    );
    let requests = Requests::default();
    let seen = requests.clone();
    drop(task::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            seen.lock().push_str(&head);
            let (status, body) = if head.contains(text) {
                (status, body)
            } else {
                (200, LOGIN)
            };
            let body = body.replace("TOKEN", &seen.lock().len().to_string());
            let response = format!(
                "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(response.as_bytes()).await.unwrap();
            stream.read_to_end(&mut Vec::new()).await.unwrap();
        }
    }));
    let settings = kms_settings(None, &environment, None).unwrap().vault;
    (Vault::new(settings.unwrap()).unwrap(), requests)
}

/// The error, or `ok`.
async fn check(vault: &Vault) -> String {
    let result = vault.check_restart(&vault.settings.key, "c").await;
    result.map_or_else(|error| error.to_string(), |()| "ok".to_owned())
}

#[tokio::test]
async fn check_logs_in_unless_the_secret_id_is_limited_and_revokes_its_token() {
    let expired = r#"{"data":{"secret_id_num_uses":0,"expiration_time":"2020-01-01T00:00:00.123456789+01:00"}}"#;
    for (status, entry, expected, trials) in [
        (200, r#"{"data":{"secret_id_num_uses":0}}"#, "ok", 1),
        (200, r#"{"data":{"secret_id_num_uses":1}}"#, "ok", 0),
        (200, expired, "the AppRole secret ID has expired", 0),
        (204, "", "the AppRole secret ID has expired", 0),
        (403, "", "cannot check", 0),
    ] {
        let (vault, requests) = scripted(APPROLE, ("r/secret-id/lookup", status, entry)).await;
        vault.call("start", None).await.unwrap();
        let result = check(&vault).await;
        assert!(result.starts_with(expected), "{entry}: {result}");
        let counts = ["/login", "/revoke-self"].map(|path| requests.lock().matches(path).count());
        assert_eq!(counts, [1 + trials, trials], "{entry}");
    }
}

#[tokio::test]
async fn new_secret_id_is_not_spent_because_the_old_one_was_unlimited() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let login = ["MINIKV_VAULT_ROLE_ID_FILE", "MINIKV_VAULT_SECRET_ID_FILE"]
        .map(|name| (name, file.path().to_str().unwrap()));
    let unlimited = r#"{"data":{"secret_id_num_uses":0}}"#;
    let (vault, requests) = scripted(&login, ("/secret-id/lookup", 200, unlimited)).await;
    std::fs::write(&file, "old").unwrap();
    vault.call("start", None).await.unwrap();
    assert_eq!(check(&vault).await, "ok");
    std::fs::write(&file, "new").unwrap();
    assert!(check(&vault).await.starts_with("cannot check"));
    assert_eq!(requests.lock().matches("/login").count(), 2);
}

#[tokio::test]
async fn invalid_secret_id_is_not_repeated() {
    let rejection = r#"{"errors":["invalid role or secret ID"]}"#;
    let (vault, requests) = scripted(APPROLE, ("/login", 400, rejection)).await;
    for _ in 0..2 {
        assert!(vault.call("start", None).await.is_err());
    }
    assert_eq!(requests.lock().matches("/login").count(), 1);
}

#[tokio::test]
async fn tokens_that_cannot_be_revoked_do_not_pile_up() {
    let login = [
        ("MINIKV_VAULT_KUBERNETES_ROLE", "r"),
        ("MINIKV_VAULT_KUBERNETES_TOKEN", "jwt"),
    ];
    let (vault, requests) = scripted(&login, ("/revoke-self", 403, "")).await;
    for _ in 0..4 {
        assert_eq!(check(&vault).await, "ok");
    }
    assert_eq!(requests.lock().matches("/login").count(), 2);
}

#[tokio::test]
async fn replaced_token_is_checked_and_used_only_if_it_works() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let login = [("MINIKV_VAULT_TOKEN_FILE", file.path().to_str().unwrap())];
    let (vault, _) = scripted(&login, ("token: wrong", 403, "")).await;
    for (content, expected, used) in [
        ("first", "ok", "first"),
        ("wrong", "403", "first"),
        ("\n", "is empty", "first"),
        ("second", "ok", "second"),
    ] {
        std::fs::write(&file, content).unwrap();
        let result = check(&vault).await;
        assert!(result.contains(expected), "{result}");
        let session = vault.session.lock().await.clone().unwrap();
        assert_eq!(session.token.expose_secret(), used);
    }
}

/// A Vault whose address is a standby that redirects every request to `active`.
async fn behind_standby(login: &[(&str, &str)], active: String) -> Vault {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut environment = Environment::of(login);
    environment.set(
        "MINIKV_VAULT_ADDR",
        &format!("http://{}", listener.local_addr().unwrap()),
    );
    drop(task::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let path = head.split(' ').nth(1).unwrap();
            let response = format!(
                "HTTP/1.1 307 -\r\nconnection: close\r\ncontent-length: 0\r\nlocation: {active}{path}\r\n\r\n"
            );
            stream.write_all(response.as_bytes()).await.unwrap();
            stream.read_to_end(&mut Vec::new()).await.unwrap();
        }
    }));
    let settings = kms_settings(None, &environment, None).unwrap().vault;
    Vault::new(settings.unwrap()).unwrap()
}

#[tokio::test]
async fn standby_is_followed_but_an_unknown_host_gets_no_credentials() {
    for login in [APPROLE, &[("MINIKV_VAULT_TOKEN", "token")]] {
        let (active, requests) = scripted(login, ("/unused", 500, "")).await;
        let port = active.client.lock().url().port();
        let vault = behind_standby(login, format!("http://localhost:{port}")).await;
        let error = vault.call("start", None).await.unwrap_err();
        assert!(matches!(error, VaultError::UnknownActiveNode(_)), "{error}");
        assert_eq!(*requests.lock(), "");
        let vault = behind_standby(login, format!("http://127.0.0.1:{port}")).await;
        vault.call("start", None).await.unwrap();
        assert!(requests.lock().contains("x-vault-token"));
    }
}

/// This test makes no connections.
#[test]
fn redirect_never_drops_tls_and_needs_vaults_own_ca_for_another_host() {
    let configured = TargetUrl::parse("https://vault.invalid:8200").unwrap();
    for (location, has_own_ca, is_followed) in [
        ("https://vault.invalid:8300/v1/a", false, true),
        ("https://other.invalid/v1/a", true, true),
        ("https://other.invalid/v1/a", false, false),
        ("http://vault.invalid:8200/v1/a", true, false),
        ("https://vault.invalid:8200/sign-in", true, false),
    ] {
        let active = active_node(&configured, has_own_ca, location, "a");
        assert_eq!(active.is_ok(), is_followed, "{location} {has_own_ca}");
    }
}

#[test]
fn error_message_omits_the_secrets_of_the_request() {
    let response = br#"{"errors":["1 error:\n\t* invalid secret_id canary\n"]}"#;
    let message = error_message(response, Some(&json!({ "secret_id": "canary" })));
    assert_eq!(message, "1 error: * invalid secret_id ***");
    assert_eq!(error_message(b"<html>", None), "no details");
}

/// This test makes no connections.
#[test]
fn plain_http_to_another_machine_needs_consent() {
    for (address, allowed, is_accepted) in [
        ("http://vault.invalid:8200", "false", false),
        ("http://vault.invalid:8200", "true", true),
        ("http://localhost:8200", "false", true),
        ("https://vault.invalid:8200", "false", true),
    ] {
        let mut environment = Environment::of(APPROLE);
        environment.set("MINIKV_VAULT_ADDR", address);
        environment.set("MINIKV_VAULT_ALLOW_PLAINTEXT", allowed);
        let settings = kms_settings(None, &environment, None).unwrap().vault;
        let vault = Vault::new(settings.unwrap());
        assert_eq!(vault.is_ok(), is_accepted, "{address} {allowed}");
    }
}
