//! AssumeRoleWithWebIdentity.

use serde_json::{Value, json};

use super::issuer::{DISCOVERY, Issuer};
use super::{TemporaryKey, assert_error, eventually, now, sts};
use crate::cluster::world::{Cluster, set, setup};
use crate::groups::{cli, put_policy, rejected};
use crate::process::{Server, five_nodes, http};

fn assume(server: &Server, role: &str, token: &str) -> Result<TemporaryKey, String> {
    let role = format!("arn:aws:iam::000000000001:role/{role}");
    sts(
        server,
        "AssumeRoleWithWebIdentity",
        &[("RoleArn", &role), ("WebIdentityToken", token)],
    )
}

#[test]
fn invalid_token_is_rejected_with_its_cause_and_changes_nothing() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, issuer) = (Server::start(dir, &[]), Issuer::start());
    issuer.add(dir, "corp --policy-claim policy");
    for (changes, message) in [
        (json!({ "exp": now() - 120 }), "ExpiredTokenException"),
        (json!({ "exp": null }), "no valid exp"),
        (json!({ "exp": "never" }), "no valid exp"),
        (json!({ "nbf": now() + 3600 }), "not valid yet"),
        (
            json!({ "iss": "https://other.example" }),
            "iss claim does not match",
        ),
        (
            json!({ "aud": "other", "azp": "store" }),
            "aud claim does not match",
        ),
        (json!({ "aud": null }), "no valid aud"),
        (json!({ "sub": null }), "no valid sub"),
        (json!({ "sub": "" }), "subject is empty"),
        (json!({ "sub": "/".repeat(400) }), "exceed 1000 bytes"),
        (
            json!({ "policy": "unknown" }),
            "no policy applies to corp:ann",
        ),
        (
            json!({ "_claim_names": { "policy": "src1" } }),
            "left the claim policy out",
        ),
        (json!({ "aud": "account" }), "account"),
        (json!({ "policy": "/engineers" }), "/engineers"),
        (json!({ "policy": null }), "policy is missing"),
        (
            json!({ "policy": null, "realm": { "memberOf": [] } }),
            "realm.memberOf",
        ),
    ] {
        assert_error(assume(&server, "corp", &issuer.token(changes)), message);
    }
    for algorithm in ["none", "HS256", "RS256"] {
        assert_error(
            assume(&server, "corp", &issuer.token_with(algorithm, json!({}))),
            "InvalidIdentityToken",
        );
    }
    for algorithm in ["ES512", "ES256K", "HS256"] {
        assert_error(
            assume(&server, "corp", &issuer.token_with(algorithm, json!({}))),
            &format!("algorithm {algorithm} is not supported"),
        );
    }
    let forged = Issuer::start().token(json!({ "iss": issuer.url }));
    assert_error(assume(&server, "corp", &forged), "signature matches none");
    let valid = issuer.token(json!({}));
    for at in (1..valid.len()).step_by(7) {
        assert_error(
            assume(&server, "corp", &valid[..at]),
            "InvalidIdentityToken",
        );
    }
    assert_eq!(
        cli(dir, "user ls --json") + &cli(dir, "session ls --json"),
        ""
    );
    assert!(
        assume(&server, "corp", &format!("{valid}\r\n"))
            .unwrap()
            .may_write(&server, "a")
    );
    eventually("sign-ins are audited", || {
        let trail = cli(dir, "audit search --action AssumeRoleWithWebIdentity");
        trail.contains("corp:ann") && trail.contains("ExpiredTokenException")
    });
}

#[test]
fn permissions_come_from_claims_groups_or_a_fixed_role() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, issuer) = (Server::start(dir, &[]), Issuer::start());
    put_policy(
        dir,
        "home",
        "Allow",
        "s3:PutObject",
        "arn:aws:s3:::demo/${jwt:preferred_username}*",
    );
    issuer.add(dir, "corp --policy-claim realm.roles --groups-claim groups");
    cli(dir, "group create corp:/staff --policy readwrite");
    let key = |role, claims| assume(&server, role, &issuer.token(claims));
    let at_home = |name| {
        key(
            "any",
            json!({ "realm": { "roles": ["x", "y, home"] }, "preferred_username": name }),
        )
        .unwrap()
    };
    let ann = at_home("ann");
    let staff = key("corp", json!({ "groups": ["/staff"] })).unwrap();
    assert!(ann.may_write(&server, "ann/a") && staff.may_write(&server, "bob/a"));
    for other in [ann, at_home("*"), at_home("")] {
        assert!(!other.may_write(&server, "bob/a"));
    }
    cli(dir, "group delete corp:/staff");
    assert!(!staff.may_write(&server, "a"));

    rejected(
        dir,
        "idp add ci --issuer https://127.0.0.1:1 --client-id a --policy readwrite",
        "--require-claim",
    );
    issuer.add(dir, "ci --policy readwrite --require-claim sub=repo:acme/* --require-claim kubernetes.io.namespace=prod");
    let job = |sub, namespace| json!({ "sub": sub, "kubernetes.io": { "namespace": namespace } });
    assert!(
        key("ci", job("repo:acme/a", "prod"))
            .unwrap()
            .may_write(&server, "a")
    );
    assert_error(key("ci", job("repo:acme-evil/a", "prod")), "the claim sub");
    assert_error(
        key("ci", job("repo:acme/a", "test")),
        "the claim kubernetes.io.namespace",
    );

    let admitted = key("ci", job("repo:acme/a", "prod")).unwrap();
    issuer.add(dir, "ci --policy admin --require-claim sub=repo:acme/b");
    assert!(!admitted.may_write(&server, "a"));

    cli(dir, "tenant create acme");
    issuer.add(dir, "acme --tenant acme --policy-claim policy");
    assert!(
        !key("acme", json!({ "policy": "tenant-admin" }))
            .unwrap()
            .may_write(&server, "a")
    );
    assert_error(
        key("acme", json!({ "policy": "readonly, admin" })),
        "grants access beyond",
    );
    assert_error(key("any", json!({})), "2 providers");
}

#[test]
fn wildcards_match_anywhere_in_a_required_claim() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, issuer) = (Server::start(dir, &[]), Issuer::start());
    issuer.add(
        dir,
        "corp --policy readwrite --require-claim sub=*@example.org --require-claim sub=a:*:b:*:c",
    );
    for (subject, is_accepted) in [
        ("ann@example.org", true),
        ("ann@example.org.test", false),
        ("a:1:b:2:c", true),
        ("a:1:b:c", false),
        ("a:c", false),
    ] {
        let result = assume(&server, "corp", &issuer.token(json!({ "sub": subject })));
        assert_eq!(result.is_ok(), is_accepted, "{subject}");
    }
}

#[test]
fn unverified_address_does_not_satisfy_a_required_email() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, issuer) = (Server::start(dir, &[]), Issuer::start());
    let role = "--policy readwrite --require-claim email=*@example.org";
    issuer.add(dir, &format!("corp {role}"));
    issuer.add(dir, &format!("lax {role} --require-claim email_verified=*"));
    for (provider, verified, is_accepted) in [
        ("corp", json!(true), true),
        ("corp", json!(null), true),
        ("corp", json!(false), false),
        ("corp", json!("false"), false),
        ("lax", json!(false), true),
    ] {
        let claims = json!({ "email": "ann@example.org", "email_verified": verified });
        let result = assume(&server, provider, &issuer.token(claims));
        assert_eq!(result.is_ok(), is_accepted, "{provider} {verified}");
    }
}

#[test]
fn conventions_of_google_entra_and_minio_are_understood() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, issuer) = (Server::start(dir, &[]), Issuer::start());
    let url = &issuer.url;
    issuer.serve(
        DISCOVERY,
        json!({ "issuer": "https://accounts.google.com", "jwks_uri": format!("{url}/keys") }),
    );
    cli(
        dir,
        &format!(
            "idp add corp --issuer {url}{DISCOVERY} --client-id store --allow-plaintext --policy-claim policy --groups-claim groups"
        ),
    );
    for (name, message) in [("_", "no LDAP provider"), ("elsewhere", "elsewhere")] {
        let fields = [
            ("LDAPUsername", "a"),
            ("LDAPPassword", "b"),
            ("ConfigName", name),
        ];
        assert_error(sts(&server, "AssumeRoleWithLDAPIdentity", &fields), message);
    }
    for name in ["https://accounts.google.com", "accounts.google.com"] {
        let token = issuer.token(json!({ "iss": name }));
        // MinIO's SDKs send the other fields.
        let fields = [
            ("Token", &*token),
            ("RoleSessionName", "2026-01-02T03:04:05Z"),
            ("TokenRevokeType", "app"),
            ("WebIdentityRefreshToken", "refresh"),
        ];
        let key = sts(&server, "AssumeRoleWithClientGrants", &fields);
        assert!(key.unwrap().may_write(&server, "a"));
        let token = issuer.token(json!({ "iss": name, "hasgroups": true }));
        assert_error(assume(&server, "corp", &token), "left the claim groups out");
    }
    assert_error(sts(&server, "AssumeRoleWithSAML", &[]), "WithSAML");
}

#[test]
fn idp_test_reports_whether_the_provider_rejects_the_client() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (_server, issuer) = (Server::start(dir, &[]), Issuer::start());
    issuer.add(dir, "corp");
    assert!(cli(dir, "idp test corp").contains("not checked"));
    issuer.serve("/token", json!({ "error": "invalid_grant" }));
    assert!(cli(dir, "idp test corp").contains("not rejected"));
    for error in ["invalid_client", "unauthorized_client"] {
        issuer.serve("/token", json!({ "error": error }));
        rejected(dir, "idp test corp", "client ID and secret");
    }
}

#[test]
fn sign_in_follows_key_rotation_and_an_outage_spares_existing_sessions() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, mut issuer) = (Server::start(dir, &[]), Issuer::start());
    issuer.add(dir, "corp --policy-claim policy");
    let old = issuer.token(json!({}));
    let key = assume(&server, "corp", &old).unwrap();
    issuer.rotate_key();
    let new = issuer.token(json!({}));
    eventually("the new key is used", || {
        assume(&server, "corp", &new).is_ok()
    });
    assert_error(assume(&server, "corp", &old), "signature matches none");

    for (path, body, message) in [
        (
            "/keys",
            json!({ "keys": [{ "kty": "oct", "k": "AAAA" }] }).to_string(),
            "no usable signing key",
        ),
        (
            "/keys",
            json!({ "keys": [{ "kty": "EC", "crv": "P-521", "x": "AAAA", "y": "AAAA" }] }).to_string(),
            "unsupported keys: EC P-521",
        ),
        (
            "/keys",
            json!({ "keys": [{ "kty": "RSA", "alg": "RS256", "n": "w".repeat(171), "e": "AQAB" }] }).to_string(),
            "unsupported keys: RS256 RSA with 1024 bits",
        ),
        ("/keys", " ".repeat(2 << 20), "length limit"),
        (
            DISCOVERY,
            json!({ "issuer": "https://other.example", "jwks_uri": "" }).to_string(),
            "reports the issuer",
        ),
        (DISCOVERY, "{}".to_owned(), "not a discovery document"),
        (DISCOVERY, "<html>".to_owned(), "JSON object"),
    ] {
        issuer.serve(path, body);
        rejected(dir, "idp test corp", message);
    }
    issuer.responses.lock().clear();
    drop(server);
    let server = Server::start(dir, &[]);
    let error = assume(&server, "corp", &new).unwrap_err();
    assert!(
        error.contains("IDPCommunicationError") && !error.contains(&issuer.url),
        "{error}"
    );
    assert!(key.may_write(&server, "a"));

    let other = Issuer::start();
    other.add(dir, "corp --policy-claim policy");
    assert!(!key.may_write(&server, "a"));
    assert_error(
        assume(&server, "corp", &other.token(json!({}))),
        "earlier issuer",
    );
}

#[test]
#[ignore = "slow"]
fn session_from_a_gateway_is_shared_and_revoked_on_all_five_nodes() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (gateway, issuer) = (
        five_nodes::start_gateway(dir, &[], &[]).unwrap(),
        Issuer::start(),
    );
    let node = &five_nodes::other_nodes(dir).pop().unwrap().0;
    issuer.add(node, "corp --policy-claim policy");
    let sign_in = |id: u32| assume(&gateway, "corp", &issuer.token(json!({ "jti": id })));
    let keys: Vec<_> = (0..4).map(|id| sign_in(id).unwrap()).collect();
    assert!(keys.iter().all(|key| key.may_write(&gateway, "a")));
    // A new hour may have begun.
    assert!((1..=2).contains(&cli(node, "session ls --json").lines().count()));
    cli(node, "session revoke --user corp:ann");
    let key = sign_in(5).unwrap();
    assert!(key.may_write(&gateway, "a") && !keys[3].may_write(&gateway, "a"));

    cli(node, "user disable corp:ann");
    assert!(!key.may_write(&gateway, "a"));
    assert_error(sign_in(6), "disabled");
    cli(node, "user enable corp:ann");
    cli(node, "group create corp:staff");
    cli(node, "idp delete corp --yes");
    issuer.add(node, "corp --policy-claim policy");
    assert_eq!(
        cli(node, "user ls --json") + &cli(node, "group ls --json"),
        ""
    );
    sign_in(7).unwrap();
    assert!(!key.may_write(&gateway, "a"));
}

#[test]
fn minio_variables_define_providers_until_they_are_removed() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let issuer = Issuer::start();
    let url = format!("{}{DISCOVERY}", issuer.url);
    let variables = [
        ("MINIO_IDENTITY_OPENID_CONFIG_URL", &*url),
        ("MINIO_IDENTITY_OPENID_CLIENT_ID", "store"),
        ("MINIO_IDENTITY_OPENID_CONFIG_URL_CI", &*url),
        ("MINIO_IDENTITY_OPENID_CLIENT_ID_CI", "abc"),
        ("MINIO_IDENTITY_OPENID_ROLE_POLICY_CI", "builds"),
    ];
    let server = Server::start_with(dir, &[], &variables).unwrap();
    // An access token as Keycloak issues it, in the URL as minio-py sends it.
    let token = issuer.token(json!({ "aud": "account", "azp": "store" }));
    let path = format!(
        "/?Action=AssumeRoleWithWebIdentity&DurationSeconds=604800&WebIdentityToken={token}"
    );
    assert_eq!(http(&server.s3, "POST", &path, &[], b"").0, 200);
    // The SHA-1 of "abc".
    let (role, token) = (
        "qZk-NkcGgWq6PiVxeFDCbJzQ2J0",
        issuer.token(json!({ "aud": "abc" })),
    );
    assert_error(
        assume(&server, role, &token),
        "policy builds does not exist",
    );
    put_policy(dir, "builds", "Allow", "s3:*", "arn:aws:s3:::demo/builds/*");
    let key = assume(&server, role, &token).unwrap();
    assert!(key.may_write(&server, "builds/a") && !key.may_write(&server, "a"));
    drop(server);

    for (variables, is_enabled) in [(&variables[..2], false), (&variables[..], true)] {
        let server = Server::start_with(dir, &[], variables).unwrap();
        let listed: Value =
            serde_json::from_str(cli(dir, "idp ls --json").lines().last().unwrap()).unwrap();
        assert_eq!(listed["enabled"], is_enabled);
        assert_eq!(key.may_write(&server, "builds/a"), is_enabled);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn provider_is_disabled_once_no_node_of_a_cluster_has_its_variables() {
    let mut cluster = Cluster::start_with(|node, data_dir| {
        let mut setup = setup(data_dir);
        if node < 2 {
            let url = format!("https://127.0.0.1:1{DISCOVERY}");
            set(&mut setup, "MINIO_IDENTITY_OPENID_CONFIG_URL", &url);
            set(&mut setup, "MINIO_IDENTITY_OPENID_CLIENT_ID", "store");
        }
        setup
    })
    .await;
    for (node, is_enabled) in [(2, true), (0, true), (1, false)] {
        cluster.kill(node);
        let settings = &mut cluster.setups[node].settings;
        settings.retain(|(name, _)| !name.starts_with("MINIO_IDENTITY_"));
        cluster.restart(node).await;
        eventually("the provider follows the variables", || {
            let listed = cluster.server(node).command(&["idp", "ls"]);
            listed.is_ok_and(|listed| listed["enabled"] == is_enabled)
        });
    }
}

#[test]
fn password_or_token_is_not_accepted_over_remote_plain_http() {
    let home = tempfile::tempdir().unwrap();
    let args = ["--trusted-proxies", "127.0.0.1"];
    let server = Server::spawn(home.path(), &args, &[]).unwrap();
    let sts = "/?Action=AssumeRoleWith";
    let ldap = format!("{sts}LDAPIdentity&LDAPUsername=a&LDAPPassword=b");
    let web = format!("{sts}WebIdentity&WebIdentityToken=c");
    for (scheme, is_refused) in [("http", true), ("https", false)] {
        let proxied = [
            ("x-forwarded-for", "192.0.2.7"),
            ("x-forwarded-proto", scheme),
        ];
        for path in [&ldap, &web] {
            let (_, body) = http(&server.s3, "POST", path, &proxied, b"");
            assert_eq!(body.contains("only over HTTPS"), is_refused, "{body}");
        }
        let secret = [proxied[0], proxied[1], ("authorization", "Basic YTpi")];
        let (_, body) = http(&server.http, "GET", "/kv/v1/demo/a", &secret, b"");
        assert_eq!(body.contains("only over HTTPS"), is_refused, "{body}");
    }
}

#[test]
fn redefinition_that_a_claim_can_name_cannot_be_removed() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let issuer = Issuer::start();
    let url = format!("{}{DISCOVERY}", issuer.url);
    let variables = [
        ("MINIO_IDENTITY_OPENID_CONFIG_URL", &*url),
        ("MINIO_IDENTITY_OPENID_CLIENT_ID", "store"),
    ];
    let server = Server::start_with(dir, &[], &variables).unwrap();
    let token = issuer.token(json!({ "policy": "readwrite" }));
    let key = assume(&server, "openid", &token).unwrap();
    assert!(key.may_write(&server, "a"));
    for name in ["readwrite@minio", "admin@minio"] {
        put_policy(dir, name, "Allow", "s3:GetObject", "*");
    }
    rejected(dir, "policy delete readwrite@minio", "earlier definition");
    assert!(!key.may_write(&server, "a"));
    // MinIO has no built-in policy of this name to fall back to.
    cli(dir, "policy delete admin@minio");
}

#[test]
fn users_of_a_suspended_tenant_cannot_sign_in_and_a_purge_deletes_their_provider() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, issuer) = (Server::start(dir, &[]), Issuer::start());
    cli(dir, "tenant create acme");
    issuer.add(dir, "corp --tenant acme --policy-claim policy");
    let sign_in = || assume(&server, "corp", &issuer.token(json!({})));
    sign_in().unwrap();
    cli(dir, "tenant suspend acme");
    assert_error(sign_in(), "the account is suspended");
    cli(dir, "tenant resume acme");
    sign_in().unwrap();

    cli(dir, "tenant suspend acme");
    cli(dir, "tenant delete acme --purge --yes");
    for list in ["idp ls --json", "user ls --json", "session ls --json"] {
        assert_eq!(cli(dir, list), "", "{list}");
    }
}
