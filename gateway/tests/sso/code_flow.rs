//! The authorization code flow, with responses that a real provider would not send.

use std::collections::BTreeMap;

use minikv_model::auth::canonical::query_pairs;
use serde_json::{Value, json};

use super::assert_error;
use super::issuer::{DISCOVERY, Issuer};
use crate::groups::{cli, create_key, may_write, rejected};
use crate::process::signed::Key;
use crate::process::{Server, http};

pub fn post(server: &Server, path: &str, body: Value) -> Result<Value, String> {
    match http(
        &server.http,
        "POST",
        &format!("/console/v1/providers/{path}"),
        &[],
        body.to_string().as_bytes(),
    ) {
        (200, body) => Ok(serde_json::from_str(&body).unwrap()),
        (_, body) => Err(body),
    }
}

/// Returns the server's response, and the query of the provider's page.
fn begin(server: &Server) -> Result<(Value, BTreeMap<String, String>), String> {
    let begun = post(server, "corp/authorize", json!({}))?;
    let query = begun["url"].as_str().unwrap().split_once('?').unwrap().1;
    let query = query_pairs(query).unwrap().into_iter().collect();
    Ok((begun, query))
}

fn sign_in(
    server: &Server,
    issuer: &Issuer,
    claims: Value,
    response: Value,
) -> Result<Key, String> {
    let request = authorize(server, issuer, claims, response)?;
    Ok(Key::of(&post(server, "corp/credentials", request)?))
}

/// Returns the request that signs in, with these changes to the ID token and to the provider's redirect.
pub fn authorize(
    server: &Server,
    issuer: &Issuer,
    mut claims: Value,
    mut response: Value,
) -> Result<Value, String> {
    let (begun, query) = begin(server)?;
    claims
        .as_object_mut()
        .unwrap()
        .entry("nonce")
        .or_insert(json!(query["nonce"]));
    response
        .as_object_mut()
        .unwrap()
        .entry("state")
        .or_insert(json!(query["state"]));
    response["code"] = json!("code-4711");
    issuer.serve(
        "/token",
        json!({ "id_token": issuer.token(claims), "access_token": "access-4711" }),
    );
    Ok(json!({ "oidc": { "flow": begun["flow"], "response": response } }))
}

#[test]
fn response_for_another_sign_in_is_rejected_and_no_secret_is_logged() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, issuer) = (
        Server::start(dir, &["--log", "debug,minikv=trace"]),
        Issuer::start(),
    );
    std::fs::write(dir.join("secret"), "\u{feff}secret-4711\r\n").unwrap();
    issuer.add(
        dir,
        "corp --policy-claim policy --secret-file secret --userinfo",
    );
    for (response, message) in [
        (json!({ "state": "other" }), "another sign-in"),
        (json!({ "iss": "https://other.example" }), "another issuer"),
        (json!({ "error": "access_denied" }), "access_denied"),
    ] {
        assert_error(sign_in(&server, &issuer, json!({}), response), message);
    }
    assert!(!issuer.requests.lock().concat().contains("code-4711"));
    for claims in [
        json!({ "nonce": "other" }),
        json!({ "nonce": null }),
        json!({ "azp": "other" }),
    ] {
        assert_error(
            sign_in(&server, &issuer, claims, json!({})),
            "another sign-in",
        );
    }
    let with_userinfo = |subject| {
        issuer.serve(
            "/userinfo",
            json!({ "sub": subject, "policy": "readwrite" }),
        );
        sign_in(&server, &issuer, json!({ "policy": null }), json!({}))
    };
    assert_error(with_userinfo("bob"), "for this subject");
    let key = with_userinfo("ann").unwrap();
    assert!(may_write(&server, &key, "a"));

    let output =
        cli(dir, "idp ls --json") + &std::fs::read_to_string(dir.join("server.log")).unwrap();
    for secret in ["secret-4711", "code-4711", "access-4711", &key.secret_key] {
        assert!(!output.contains(secret), "{secret}");
    }
}

#[test]
fn advertised_scope_that_the_client_lacks_is_not_requested() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, issuer) = (Server::start(dir, &[]), Issuer::start());
    let mut discovery: Value = serde_json::from_str(&issuer.responses.lock()[DISCOVERY]).unwrap();
    discovery["scopes_supported"] = json!(["openid", "profile", "email", "groups", "roles"]);
    issuer.serve(DISCOVERY, discovery);
    issuer.unassigned_scopes.lock().push("groups");
    let requested = || begin(&server).unwrap().1["scope"].clone();

    issuer.add(dir, "corp --policy-claim policy");
    assert_eq!(requested(), "openid profile email");
    let requests = issuer.requests.lock().len();
    assert_eq!(requested(), "openid profile email");
    assert_eq!(issuer.requests.lock().len(), requests);

    issuer.unassigned_scopes.lock().push("email");
    let response = json!({ "error": "invalid_scope" });
    assert_error(sign_in(&server, &issuer, json!({}), response), "--scopes");
    assert_eq!(requested(), "openid profile");

    issuer.add(dir, "corp --policy-claim policy --scopes *");
    assert_eq!(requested(), "openid profile roles");
    issuer.add(dir, "corp --policy-claim policy --scopes groups");
    assert_eq!(requested(), "openid groups");
    assert!(cli(dir, "idp test corp").contains("openid groups (not checked"));
    issuer.add(
        dir,
        "corp --policy-claim policy --scopes groups --redirect-uri http://localhost/oauth_callback",
    );
    rejected(dir, "idp test corp", "rejects the scopes");
}

#[test]
fn own_keys_follow_the_latest_sign_in() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, issuer) = (Server::start(dir, &[]), Issuer::start());
    let with = |claims| sign_in(&server, &issuer, claims, json!({}));
    issuer.add(dir, "corp --policy-claim policy");
    for role in ["tenant-admin", "admin"] {
        let session = with(json!({ "policy": role })).unwrap();
        assert_eq!(create_key(&server, &session, json!({})).err(), Some(403));
    }
    let session = with(json!({})).unwrap();
    assert_eq!(create_key(&server, &session, json!({})).err(), Some(403));
    issuer.add(dir, "corp --policy-claim policy --self-service-keys");
    let key = create_key(&server, &session, json!({})).unwrap();
    assert!(!cli(dir, "access-key ls --json").contains("expires"));

    assert_eq!(
        create_key(
            &server,
            &session,
            json!({ "claims": { "policies": ["admin"] } })
        )
        .err(),
        Some(403)
    );
    let extend = format!("/admin/v1/access-keys/{}/edit", session.access_key);
    assert_eq!(
        session
            .ask(&server, "POST", &extend, r#"{"expires_seconds":999999}"#)
            .0,
        400
    );
    let manager = Key::of_new_user(dir, "manager", "tenant-admin");
    assert_eq!(
        create_key(&server, &manager, json!({ "user": "corp:ann" })).err(),
        Some(403)
    );

    with(json!({ "policy": "tenant-admin" })).unwrap();
    assert_eq!(
        session
            .ask(&server, "DELETE", "/admin/v1/users/corp%3Aann", "")
            .0,
        403
    );

    assert!(may_write(&server, &key, "a"));
    assert_error(with(json!({ "policy": null })), "no policy applies");
    assert!(!may_write(&server, &key, "a") && !may_write(&server, &session, "a"));
}
