//! Temporary credentials: issued by STS and used on the S3 port.

use minikv_base::env::clock;
use minikv_model::auth::principal::Principal;
use minikv_model::auth::session::{self, Session};
use minikv_service::tenancy::identity::access_keys::{KeyScope, NewKey};
use minikv_service::tenancy::identity::change::{StatusChange, UserRef};
use minikv_service::tenancy::identity::rights::Rights;
use minikv_service::tenancy::identity::users::NewUser;
use secrecy::ExposeSecret;

use super::accounts::{refused_by, send_to_sts};
use super::world::*;

const TOKEN: &str = "x-amz-security-token";

type Keys = (&'static str, &'static str);

/// Credentials issued by STS.
#[derive(Clone, Copy)]
struct Temporary {
    keys: Keys,
    token: &'static str,
}

/// Leaks the text. Tests are short-lived, and `Call` needs `'static` keys.
fn kept(text: &str) -> &'static str {
    Box::leak(text.to_owned().into_boxed_str())
}

impl Temporary {
    fn of(reply: &Reply) -> Temporary {
        assert_eq!(reply.status, 200, "{}", reply.text());
        let one = |name: &str| kept(&reply.one(name));
        Temporary {
            keys: (one("AccessKeyId"), one("SecretAccessKey")),
            token: one("SessionToken"),
        }
    }

    async fn send(self, call: Call<'_>) -> Reply {
        call.by(self.keys).with(TOKEN, self.token).send().await
    }
}

/// A policy that allows reading all objects in the bucket.
fn reading() -> String {
    policy("s3:GetObject", "arn:aws:s3:::bucket/*")
}

fn policy(action: &str, resource: &str) -> String {
    let text = format!(
        r#"{{"Version":"2012-10-17","Statement":{{"Effect":"Allow","Action":"{action}","Resource":"{resource}"}}}}"#
    );
    minikv_model::auth::canonical::encode(&text, false)
}

async fn assume(world: &World, by: Keys, token: Option<&str>, policy: &str) -> Reply {
    let form = format!(
        "Action=AssumeRole&Version=2011-06-15&RoleArn=arn:aws:iam::000000000001:role/any&RoleSessionName=ci&Policy={policy}"
    );
    send_to_sts(world, &form, by, token, None).await
}

const ROOT: Keys = (ACCESS_KEY, SECRET_KEY);
const OF_FILE: Keys = ("OFFILE", "a-users-secret");

/// Creates a directory user with this policy in the tenant that owns `bucket`.
pub(super) async fn add_member(world: &World, policy: &str) -> Keys {
    if let Some(cluster) = &world.cluster {
        world.use_key_ring_of_cluster().await;
        cluster.command(&["user", "create", "alice", "--policy", policy]);
        let made = cluster.command(&["access-key", "create", "--user", "alice", "--json"]);
        let made: serde_json::Value = serde_json::from_str(&made).unwrap();
        let text = |name: &str| kept(made[name].as_str().unwrap());
        return (text("access_key"), text("secret_key"));
    }
    let root = Principal::root(ACCESS_KEY);
    let by = Rights {
        principal: &root,
        all_tenants: true,
    };
    let new = NewUser {
        tenant: None,
        name: "alice",
        policies: &[policy.to_owned()],
    };
    let identities = world.ops.identities();
    identities.create_user(by, new).await.unwrap();
    let alice = UserRef {
        tenant: None,
        name: "alice",
    };
    let made = identities.create_key(by, alice, NewKey::default()).await;
    let made = made.unwrap();
    (
        kept(&made.access_key),
        kept(made.secret_key.expose_secret()),
    )
}

/// Root, a config file user and a directory user each have more permissions than they pass to the
/// session.
#[tokio::test(flavor = "multi_thread")]
async fn session_is_limited_to_its_policy() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "x").await;
    let tenant = world.tenant("files").await;
    let of_file = Principal::user(OF_FILE.0, tenant, "of-file");
    world.keys.put(OF_FILE.0, OF_FILE.1, of_file);
    let member = add_member(&world, "readwrite").await;
    let of_file_bucket = world.put("/files").by(OF_FILE).send().await;
    assert_eq!(of_file_bucket.status, 200, "{}", of_file_bucket.text());
    let put = world.put("/files/key").by(OF_FILE).body("x").send().await;
    assert_eq!(put.status, 200);

    for (by, bucket) in [(ROOT, "bucket"), (OF_FILE, "files"), (member, "bucket")] {
        let policy = policy("s3:GetObject", &format!("arn:aws:s3:::{bucket}/*"));
        let form = format!("Action=AssumeRole&Version=2011-06-15&Policy={policy}");
        let session = Temporary::of(&send_to_sts(&world, &form, by, None, None).await);
        let key = format!("/{bucket}/key");
        assert_eq!(session.send(world.get(&key)).await.text(), "x", "{by:?}");
        let url = world.get(&key).payload(Payload::Presigned(60));
        assert_eq!(session.send(url).await.text(), "x");
        let in_query = format!("{key}?X-Amz-Security-Token={}", session.token);
        let url = world.get(&in_query).payload(Payload::Presigned(60));
        assert_eq!(url.by(session.keys).send().await.text(), "x");
        let copy = world.put(&format!("/{bucket}/copy"));
        for refused in [
            world.put(&key).body("y"),
            world.put(&key).body("y").payload(Payload::Presigned(60)),
            world.delete(&key),
            copy.with("x-amz-copy-source", &key),
            world.get(&format!("/{bucket}")),
            world.get(&format!("/{bucket}?policy")),
            world.delete(&format!("/{bucket}?policy")),
            world.delete(&format!("/{bucket}")),
            world.put("/another"),
            world.get("/"),
        ] {
            let refused = session.send(refused).await;
            refused.refused(403, "AccessDenied");
        }
        assert_eq!(world.get(&key).by(by).send().await.text(), "x", "untouched");
    }
    world.stop().await;
}

/// A policy that allows everything gives a session nothing that its parent does not have.
#[tokio::test(flavor = "multi_thread")]
async fn session_never_exceeds_the_permissions_of_its_parent() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "x").await;
    let member = add_member(&world, "readonly").await;
    let everything = policy("*", "*");
    let wide = Temporary::of(&assume(&world, member, None, &everything).await);
    assert_eq!(wide.send(world.get("/bucket/key")).await.text(), "x");
    let put = wide.send(world.put("/bucket/key").body("y")).await;
    put.refused(403, "AccessDenied");

    let narrow = Temporary::of(&assume(&world, ROOT, None, &reading()).await);
    let again = assume(&world, narrow.keys, Some(narrow.token), &everything).await;
    let again = Temporary::of(&again);
    assert_eq!(again.send(world.get("/bucket/key")).await.text(), "x");
    let put = again.send(world.put("/bucket/key").body("y")).await;
    put.refused(403, "AccessDenied");
    let form = "Action=GetSessionToken&Version=2011-06-15";
    let token = send_to_sts(&world, form, narrow.keys, Some(narrow.token), None).await;
    refused_by(&token, 403, "AccessDenied");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_is_revoked_with_its_parent_key() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "x").await;
    let member = add_member(&world, "readonly").await;
    let form = "Action=GetSessionToken&Version=2011-06-15";
    let session = Temporary::of(&send_to_sts(&world, form, member, None, None).await);
    let get = || session.send(world.get("/bucket/key"));
    assert_eq!(get().await.text(), "x");
    let root = Principal::root(ACCESS_KEY);
    let by = Rights {
        principal: &root,
        all_tenants: true,
    };
    let identities = world.ops.identities();
    for (life, command) in [
        (StatusChange::Disable, "disable"),
        (StatusChange::Enable, "enable"),
    ] {
        match &world.cluster {
            Some(cluster) => _ = cluster.command(&["access-key", command, member.0]),
            None => identities
                .change_key(by, KeyScope::Managed, member.0, life)
                .await
                .unwrap(),
        }
        let reply = get().await;
        match life {
            StatusChange::Enable => assert_eq!(reply.text(), "x"),
            _ => reply.refused(403, "InvalidAccessKeyId"),
        }
    }
    match &world.cluster {
        Some(cluster) => _ = cluster.command(&["access-key", "rotate", member.0]),
        None => {
            _ = identities
                .rotate_key(by, KeyScope::Managed, member.0)
                .await
                .unwrap()
        }
    }
    let rotated = get().await;
    assert!([400, 403].contains(&rotated.status), "{}", rotated.text());
    get().await.refused(400, "InvalidToken");

    let of_root = Temporary::of(&send_to_sts(&world, form, ROOT, None, None).await);
    assert_eq!(of_root.send(world.get("/bucket/key")).await.text(), "x");
    world.keys.put(ACCESS_KEY, "another secret", root);
    let late = of_root.send(world.get("/bucket/key")).await;
    late.refused(400, "InvalidToken");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_credentials_need_their_own_unexpired_token() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "x").await;
    let session = Temporary::of(&assume(&world, ROOT, None, "").await);
    let other = Temporary::of(&assume(&world, ROOT, None, "").await);
    let get = || world.get("/bucket/key");
    let without = get().by(session.keys).send().await;
    without.refused(403, "InvalidAccessKeyId");
    for (keys, token) in [
        (session.keys, other.token),
        (session.keys, "x"),
        (ROOT, session.token),
    ] {
        let wrong = Temporary { keys, token };
        wrong.send(get()).await.refused(400, "InvalidToken");
    }
    let wrong_secret = Temporary {
        keys: (session.keys.0, other.keys.1),
        token: session.token,
    };
    let wrong_secret = wrong_secret.send(get()).await;
    wrong_secret.refused(403, "SignatureDoesNotMatch");
    let unsigned = get().by(session.keys).unsigned(TOKEN, session.token);
    unsigned.send().await.refused(403, "AccessDenied");

    let now = clock::wall_ms() / 1_000;
    let ended = Session {
        of_console: false,
        access_key: session::draw_access_key().into(),
        issued: now - 900,
        expires: now - 1,
        role: None,
        policies: Vec::new(),
    };
    let parent = world.keys.get(ACCESS_KEY).unwrap();
    let ring = world.ops.ring();
    let made = session::make(&parent, ring.current().unwrap().newest(), &ended).unwrap();
    let ended = Temporary {
        keys: (
            kept(&made.access_key),
            kept(made.secret_key.expose_secret()),
        ),
        token: kept(&made.token),
    };
    ended.send(get()).await.refused(400, "ExpiredToken");
    world.stop().await;
}

/// As in AWS, a caller that assumed a role is identified by the role and the session name.
#[tokio::test(flavor = "multi_thread")]
async fn get_caller_identity_returns_the_assumed_role() {
    let world = World::start().await;
    let assumed = assume(&world, ROOT, None, "").await;
    let arn = "arn:aws:sts::000000000001:assumed-role/any/ci";
    assert_eq!(assumed.one("Arn"), arn);
    let session = Temporary::of(&assumed);
    let form = "Action=GetCallerIdentity&Version=2011-06-15";
    let who = send_to_sts(&world, form, session.keys, Some(session.token), None).await;
    assert_eq!(who.one("Arn"), arn);
    assert_eq!(who.one("Account"), "000000000001");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_root_key_writes_preserved_versions() {
    let world = World::with_bucket().await;
    let put = || {
        world
            .put("/bucket/k")
            .with("x-amz-minikv-import", "id=null&time=1")
    };
    let admin = add_member(&world, "admin").await;
    let session = Temporary::of(&assume(&world, ROOT, None, &policy("s3:*", "*")).await);
    for denied in [put().by(admin).send().await, session.send(put()).await] {
        denied.refused(403, "AccessDenied");
        assert!(denied.text().contains("Only the root key"));
    }
    world.expect_absent("/bucket/k").await;
    assert_eq!(put().send().await.status, 200);
    world.stop().await;
}

/// Table catalogs add such a statement.
#[tokio::test(flavor = "multi_thread")]
async fn session_policy_may_mention_other_services() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "x").await;
    let text = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Action":"s3:GetO*","Resource":"arn:aws:s3:::bucket/*"},
        {"Effect":"Allow","Action":"kms:Decrypt","Resource":"*"}]}"#;
    let encoded = minikv_model::auth::canonical::encode(text, false);
    let session = Temporary::of(&assume(&world, ROOT, None, &encoded).await);
    assert_eq!(session.send(world.get("/bucket/key")).await.status, 200);
    assert_eq!(session.send(world.put("/bucket/key")).await.status, 403);
    world.stop().await;
}
