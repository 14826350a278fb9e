//! Two gateways on one store, each with its own cache.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use minikv_base::env::Env;
use minikv_cluster::kv::{DirectoryPage, ListWindow};
use minikv_model::auth::access_key;
use minikv_model::auth::principal::Principal;
use minikv_model::auth::signature_v2::V2Signature;
use minikv_model::object::encryption::keys::MasterKey;
use minikv_node::{Limits, Node, NodeOptions};
use secrecy::ExposeSecret;
use zeroize::Zeroizing;

use super::access_keys::{CreatedKey, KeyChange, KeyScope, NewKey};
use super::change::ChangeError;
use super::change::{StatusChange, UserRef};
use super::groups::GroupLine;
use super::last_used::LastUsed;
use super::list::{KeyLine, ListHint, ListQuery, PolicyLine, TenantLine, UserLine};
use super::rights::Rights;
use super::sessions::NewSession;
use super::users::NewUser;
use super::*;
use crate::store::GatewayStore;

const ALICE: UserRef<'static> = UserRef {
    tenant: None,
    name: "alice",
};

struct World {
    node: Arc<Node>,
    root: Principal,
    gateways: [Identities; 2],
    _dir: tempfile::TempDir,
}

impl World {
    async fn start() -> World {
        let dir = tempfile::tempdir().unwrap();
        let options = NodeOptions {
            limits: Limits {
                segment_bytes: Some(8 << 20),
                ..Limits::default()
            },
            ..NodeOptions::new(dir.path())
        };
        let node = Node::start(Env::real(), options).await.unwrap();
        let master = MasterKey::of_random(Zeroizing::new([7; 32]));
        let ring = Arc::new(RwLock::new(Arc::new(KeyRing::new("main", master).unwrap())));
        let gateway = || {
            let keys = Arc::new(KeyStore::new());
            keys.put("FIXED", "secret", Principal::root("FIXED"));
            Identities::new(node.kv(), keys, ring.clone())
        };
        let world = World {
            gateways: [gateway(), gateway()],
            root: Principal::root("FIXED"),
            node,
            _dir: dir,
        };
        let new = NewUser {
            tenant: None,
            name: "alice",
            policies: &["readonly".to_owned()],
        };
        world.gateways[0]
            .create_user(world.by(), new)
            .await
            .unwrap();
        world
    }

    fn by(&self) -> Rights<'_> {
        Rights {
            principal: &self.root,
            all_tenants: true,
        }
    }

    async fn key(&self) -> CreatedKey {
        let made = self.gateways[0].create_key(self.by(), ALICE, NewKey::default());
        made.await.unwrap()
    }

    async fn end(self) {
        self.node.shutdown(Duration::from_secs(5)).await;
    }
}

/// Acts like a request: verifies the signature, then confirms the caller at the revision that
/// authorization read.
async fn enter(gateway: &Identities, key: &CreatedKey) -> Result<Arc<Principal>, AuthError> {
    let sent = V2Signature::of(key.secret_key.expose_secret(), b"text");
    let check = |keys: &dyn KeyLookup| {
        let found = keys.get(&key.access_key);
        let found = found.ok_or_else(|| AuthError::UnknownKey(key.access_key.clone()))?;
        match found.sign_v2(b"text").matches(sent.as_str()) {
            true => Ok(found.principal().clone()),
            false => Err(AuthError::Signature),
        }
    };
    let who = gateway.verify(check).await?;
    Ok(gateway.confirm_now(&who).await?)
}

#[tokio::test]
async fn change_invalidates_the_other_gateways_cache() {
    let world = World::start().await;
    let [here, there] = &world.gateways;
    let key = world.key().await;
    let who = enter(there, &key).await.unwrap();
    assert_eq!(
        who.member.as_ref().unwrap().policies[0].name[..],
        *"readonly"
    );
    let again = enter(there, &key).await.unwrap();
    assert!(Arc::ptr_eq(&who, &again), "nothing was read a second time");

    here.attach_policy(world.by(), ALICE, "writeonly", true)
        .await
        .unwrap();
    let who = enter(there, &key).await.unwrap();
    assert_eq!(who.member.as_ref().unwrap().policies.len(), 2);
    for life in [
        StatusChange::Disable,
        StatusChange::Enable,
        StatusChange::Delete,
    ] {
        here.change_key(world.by(), KeyScope::Managed, &key.access_key, life)
            .await
            .unwrap();
        assert_eq!(
            enter(there, &key).await.is_ok(),
            life == StatusChange::Enable
        );
    }
    world.end().await;
}

#[tokio::test]
async fn rotation_replaces_the_secret_on_every_gateway() {
    let world = World::start().await;
    let [here, there] = &world.gateways;
    let old = world.key().await;
    for gateway in [here, there] {
        enter(gateway, &old).await.unwrap();
    }
    // A request is verified with the old secret before the rotation, and reaches authorization
    // after it.
    let verified = there.find(&old.access_key).await.unwrap().unwrap();
    let new = here
        .rotate_key(world.by(), KeyScope::Managed, &old.access_key)
        .await
        .unwrap();
    let late = there.confirm_now(verified.principal()).await;
    assert!(matches!(late, Err(NotConfirmed::Revoked(_))));
    for gateway in [there, here] {
        enter(gateway, &new).await.unwrap();
        assert!(matches!(
            enter(gateway, &old).await,
            Err(AuthError::Signature)
        ));
    }
    world.end().await;
}

#[tokio::test]
async fn setting_the_same_secret_again_fails_no_request() {
    let world = World::start().await;
    let [here, there] = &world.gateways;
    let key = world.key().await;
    let (by, id) = (world.by(), key.access_key.as_str());
    let same = || KeyChange {
        secret_key: Some(key.secret_key.clone()),
        ..KeyChange::default()
    };
    enter(there, &key).await.unwrap();
    here.edit_key(by, id, same()).await.unwrap();
    enter(there, &key).await.unwrap();

    here.rotate_key(by, KeyScope::Managed, id).await.unwrap();
    here.edit_key(by, id, same()).await.unwrap();
    enter(there, &key).await.unwrap();

    here.change_key(by, KeyScope::Managed, id, StatusChange::Delete)
        .await
        .unwrap();
    let again = NewKey {
        access_key: Some(id),
        secret_key: same().secret_key,
        ..NewKey::default()
    };
    here.create_key(by, ALICE, again).await.unwrap();
    enter(there, &key).await.unwrap();

    here.rotate_key(by, KeyScope::Managed, id).await.unwrap();
    assert!(enter(there, &key).await.is_err());
    world.end().await;
}

/// A session is not stored, yet every gateway recognizes it and knows when it ends.
#[tokio::test]
async fn session_is_valid_on_another_gateway_until_its_key_changes() {
    let world = World::start().await;
    let [here, there] = &world.gateways;
    let key = world.key().await;
    let who = enter(here, &key).await.unwrap();
    let new = NewSession {
        seconds: 900,
        role: None,
        policy: None,
    };
    let made = here.make_session(&who, new).await.unwrap();
    let (access_key, token) = (&made.access_key, Some(&*made.token));
    let find = |keys: &dyn KeyLookup| {
        let found = access_key::find(keys, access_key, token)?;
        Ok(found.principal().clone())
    };
    let who = there.verify_with_sessions(find).await.unwrap();
    assert_eq!(who.member.as_ref().unwrap().user[..], *"alice");
    let elsewhere = there.verify(find).await;
    assert_eq!(elsewhere.unwrap_err(), AuthError::Token);

    // A session's restrictions survive rereading its user.
    here.attach_policy(world.by(), ALICE, "writeonly", true)
        .await
        .unwrap();
    let now = there.confirm_now(&who).await.unwrap();
    assert_eq!(now.member.as_ref().unwrap().policies.len(), 2);
    assert_eq!(now.session, who.session);

    here.rotate_key(world.by(), KeyScope::Managed, &key.access_key)
        .await
        .unwrap();
    let late = there.confirm_now(&who).await;
    assert!(matches!(late, Err(NotConfirmed::Revoked(_))));
    let late = there.verify_with_sessions(find).await;
    assert_eq!(late.unwrap_err(), AuthError::Token);
    world.end().await;
}

/// Anyone who can edit the config file can always get access, and its keys cannot be taken over.
#[tokio::test]
async fn config_file_key_takes_precedence_over_a_directory_key() {
    let world = World::start().await;
    let [here, there] = &world.gateways;
    let new = |access_key| NewKey {
        access_key: Some(access_key),
        ..NewKey::default()
    };
    assert!(
        here.create_key(world.by(), ALICE, new("FIXED"))
            .await
            .is_err()
    );
    let made = here
        .create_key(world.by(), ALICE, new("LATER"))
        .await
        .unwrap();
    enter(there, &made).await.unwrap();
    there
        .keys
        .put("LATER", "secret of the file", Principal::root("LATER"));
    assert!(enter(there, &made).await.is_err());
    let of_file = CreatedKey {
        access_key: "LATER".to_owned(),
        secret_key: "secret of the file".to_owned().into(),
    };
    assert!(enter(there, &of_file).await.unwrap().member.is_none());
    world.end().await;
}

/// Administrators can find unused keys on any node, regardless of when it was started.
#[tokio::test]
async fn every_node_knows_on_which_day_a_key_was_last_used() {
    let world = World::start().await;
    let [here, there] = &world.gateways;
    let (used, idle) = (world.key().await, world.key().await);
    let of = |gateway: &Identities| {
        LastUsed::new(GatewayStore::local(world.node.kv()), gateway.keys.clone())
    };
    let (of_here, of_there) = (of(here), of(there));
    enter(there, &used).await.unwrap();
    let wrong = CreatedKey {
        access_key: idle.access_key.clone(),
        secret_key: "wrong".to_owned().into(),
    };
    assert!(enter(there, &wrong).await.is_err());
    let today = &minikv_model::object::dates::rfc3339(world.node.kv().now_ms())[..10];
    let expected = [(used.access_key.clone(), today.to_owned())];
    let expected = std::collections::BTreeMap::from(expected);
    assert_eq!(of_there.days().await, expected, "the node itself, at once");
    assert!(of_here.days().await.is_empty());

    // A disabled key is dropped from the cache, but its last-used day is kept.
    here.change_key(
        world.by(),
        KeyScope::Managed,
        &used.access_key,
        StatusChange::Disable,
    )
    .await
    .unwrap();
    assert!(enter(there, &used).await.is_err());
    of_there.write().await.unwrap();
    assert_eq!(of_here.days().await, expected);
    assert_eq!(of(here).days().await, expected, "after a restart");

    // A second use on the same day writes nothing.
    here.change_key(
        world.by(),
        KeyScope::Managed,
        &used.access_key,
        StatusChange::Enable,
    )
    .await
    .unwrap();
    enter(there, &used).await.unwrap();
    of_there.look();
    assert!(of_there.seen.lock().is_empty());
    // Each node adds to what the other wrote.
    enter(here, &idle).await.unwrap();
    of_here.write().await.unwrap();
    assert_eq!(of_there.days().await.len(), 2);
    world.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_store_keeps_the_aws_dialect_after_an_upgrade() {
    use minikv_node::ClusterVersion;

    for (created_with, expected) in [
        (Some(ClusterVersion(6)), Dialect::Aws),
        (None, Dialect::Minio),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut options = NodeOptions::new(dir.path());
        options.limits.segment_bytes = Some(8 << 20);
        options.max_initial_version = created_with;
        let node = Node::start(Env::real(), options).await.unwrap();
        let identities =
            Identities::new(node.kv(), Arc::new(KeyStore::new()), SharedRing::default());
        let root = Principal::root("k");
        let by = Rights {
            principal: &root,
            all_tenants: true,
        };
        let text = br#"{"Statement":{"Effect":"Allow","Action":"kms:*"}}"#;
        let put = identities.put_policy(by, None, "p", text, Some(Dialect::Minio));
        put.await.unwrap();
        assert_eq!(
            node.upgrade_cluster().await.unwrap(),
            ClusterVersion::NEWEST
        );
        assert_eq!(identities.dialect_of_minio_api().await.unwrap(), expected);
        node.shutdown(Duration::from_secs(5)).await;
    }
}

/// An unreadable row fails every request that reads it.
#[tokio::test]
async fn requests_about_one_user_read_no_other_user() {
    let world = World::start().await;
    let (here, by, kv) = (&world.gateways[0], world.by(), world.node.kv());
    let key = world.key().await;
    let other = rows::user_key(TenantId(1), "other");
    let put = |_: &IdentityView<'_>| {
        let change = minikv_cluster::kv::IdentityChange::Put(other.clone(), "?".into());
        Ok(Ok::<_, KvError>((change, ())))
    };
    kv.change_identity(put).await.unwrap();
    let (of, hint) = (Some("default"), list::ListHint::named("alice"));
    here.users(by, of).await.unwrap_err();
    assert_eq!(here.tenants(by).await.unwrap()[0].users, 2);
    assert_eq!(
        here.user_page(list::ListQuery {
            hint: &hint,
            ..ListQuery::whole(by, of)
        })
        .await
        .unwrap()
        .items[0]
            .access_keys,
        1
    );
    let listed = here.access_keys(by, of, Some("alice")).await.unwrap();
    assert_eq!(listed[0].access_key, key.access_key);
    world.end().await;
}

/// The first deletion starts building the index, and later ones use it.
#[tokio::test]
async fn deleting_a_user_removes_the_rows_of_its_keys() {
    let world = World::start().await;
    let ([here, there], kv) = (&world.gateways, world.node.kv());
    for _ in 0..3 {
        let key = world.key().await;
        enter(there, &key).await.unwrap();
        here.change_user(world.by(), ALICE, StatusChange::Delete)
            .await
            .unwrap();
        assert!(
            kv.identities(|view| view.all(b"k"))
                .await
                .unwrap()
                .is_empty()
        );
        let again = NewUser {
            tenant: None,
            name: "alice",
            policies: &[],
        };
        here.create_user(world.by(), again).await.unwrap();
        assert!(enter(there, &key).await.is_err());
    }
    world.end().await;
}

#[tokio::test]
async fn sweep_removes_the_keys_of_an_interrupted_deletion() {
    let world = World::start().await;
    let (here, kv) = (&world.gateways[0], world.node.kv());
    world.key().await;
    let delete = |_: &IdentityView<'_>| {
        let change =
            minikv_cluster::kv::IdentityChange::Delete(rows::user_key(TenantId(1), "alice"));
        Ok(Ok::<_, KvError>((change, ())))
    };
    kv.change_identity(delete).await.unwrap();
    assert_eq!(
        here.access_keys(world.by(), Some("default"), None)
            .await
            .unwrap(),
        []
    );
    here.remove_orphans_if_due().await.unwrap();
    assert!(
        kv.identities(|view| view.all(b"k"))
            .await
            .unwrap()
            .is_empty()
    );
    world.end().await;
}

/// Follows the pages of a listing, and checks that each is within its window.
async fn joined<T>(
    rows: usize,
    bytes: usize,
    page: impl AsyncFn(ListWindow) -> DirectoryPage<T>,
) -> Vec<T> {
    let (mut window, mut all) = (
        ListWindow {
            rows,
            bytes,
            ..ListWindow::FIRST
        },
        Vec::new(),
    );
    loop {
        let DirectoryPage { items, next } = page(window.clone()).await;
        // The first page of policies also has the built-in ones.
        assert!(all.is_empty() || items.len() <= rows.min(bytes));
        all.extend(items);
        let Some(next) = next else { return all };
        assert!(next > window.from);
        window = window.at(next);
    }
}

#[tokio::test]
async fn pages_of_any_size_add_up_to_the_whole_list() {
    let world = World::start().await;
    let (here, by) = (&world.gateways[0], world.by());
    let policy = br#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:*","Resource":"*"}]}"#;
    here.put_policy(by, Some("*"), "shared", policy, None)
        .await
        .unwrap();
    for tenant in ["one", "two"] {
        here.create_tenant(by, tenant, Default::default())
            .await
            .unwrap();
        let (tenant, names) = (Some(tenant), ["ann", "bob", "eve"]);
        for (at, name) in names.into_iter().enumerate() {
            let group = groups::GroupRef { tenant, name };
            here.put_policy(by, tenant, name, policy, None)
                .await
                .unwrap();
            here.create_user(
                by,
                NewUser {
                    tenant,
                    name,
                    policies: &[],
                },
            )
            .await
            .unwrap();
            here.create_group(by, group, &[]).await.unwrap();
            for member in &names[..=at] {
                here.set_membership(by, group, member, true).await.unwrap();
                here.create_key(by, UserRef { tenant, name }, NewKey::default())
                    .await
                    .unwrap();
            }
        }
    }
    for (rows, bytes) in [(1, 9_999), (2, 9_999), (99, 1), (99, 120)] {
        for of in [None, Some("two")] {
            let query = |window| list::ListQuery {
                window,
                ..ListQuery::whole(by, of)
            };
            let keys = joined(rows, bytes, async |at| {
                let page = here.key_page(query(at), None).await.unwrap();
                if let Some(next) = &page.next {
                    assert!(
                        next.starts_with(page.items.last().unwrap().access_key.as_bytes()),
                        "the token reveals another key"
                    );
                }
                page
            });
            assert_eq!(keys.await, here.access_keys(by, of, None).await.unwrap());
            let users = joined(rows, bytes, async |at| {
                here.user_page(query(at)).await.unwrap()
            })
            .await;
            assert_eq!(users, here.users(by, of).await.unwrap());
            assert_eq!(users.last().unwrap().access_keys, 3);
            let groups = joined(rows, bytes, async |at| {
                here.group_page(query(at)).await.unwrap()
            })
            .await;
            assert_eq!(groups, here.groups(by, of).await.unwrap());
            assert_eq!(groups.last().unwrap().members, ["ann", "bob", "eve"]);
            let policies = joined(rows, bytes, async |at| {
                here.policy_page(query(at)).await.unwrap()
            });
            assert_eq!(policies.await, here.policies(by, of).await.unwrap());
            let tenants = joined(rows, bytes, async |at| {
                here.tenant_page(query(at)).await.unwrap()
            });
            assert_eq!(
                Vec::from_iter(tenants.await.iter().map(|one| one.line.users)),
                [1, 3, 3]
            );
        }
    }
    world.end().await;
}

#[tokio::test]
async fn keys_are_counted_once_for_all_pages_of_a_list() {
    let world = World::start().await;
    let (there, kv) = (&world.gateways[1], world.node.kv());
    let alice = &there.users(world.by(), None).await.unwrap()[0].canonical_id;
    for count in 0..3 {
        let first_page = kv.identities(|view| view.revision()).await.unwrap();
        assert_eq!(
            there.key_counts(first_page).await.unwrap().get(alice),
            count
        );
        world.key().await;
        let later = there.key_counts(first_page).await.unwrap();
        assert_eq!((later.get(alice), later.get("another")), (count, 0));
    }
    world.end().await;
}

#[tokio::test]
async fn page_fails_instead_of_scanning_without_end() {
    let world = World::start().await;
    let (kv, mut scanned) = (world.node.kv(), 0);
    let mut reader = crate::tenancy::paging::TableReader::new(&kv, ListWindow::FIRST);
    let endless = |_: &IdentityView<'_>, window: &ListWindow| {
        Ok(DirectoryPage {
            items: vec![(); window.rows],
            next: Some("more".into()),
        })
    };
    while let Ok(rows) = reader.read(&endless).await {
        scanned += rows.unwrap().len();
        assert!(scanned <= ListWindow::MAX_SCANNED_ROWS);
    }
    assert_eq!(scanned, ListWindow::MAX_SCANNED_ROWS);
    world.end().await;
}

/// Whole lists, to compare pages with.
impl Identities {
    async fn tenants(&self, by: Rights<'_>) -> Result<Vec<TenantLine>, ChangeError> {
        let page = self.tenant_page(ListQuery::whole(by, None)).await?;
        Ok(page.map(|tenant| tenant.line).items)
    }

    async fn users(&self, by: Rights<'_>, of: Option<&str>) -> Result<Vec<UserLine>, ChangeError> {
        Ok(self.user_page(ListQuery::whole(by, of)).await?.items)
    }

    async fn access_keys(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
        user: Option<&str>,
    ) -> Result<Vec<KeyLine>, ChangeError> {
        Ok(self.key_page(ListQuery::whole(by, of), user).await?.items)
    }

    async fn policies(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
    ) -> Result<Vec<PolicyLine>, ChangeError> {
        Ok(self.policy_page(ListQuery::whole(by, of)).await?.items)
    }

    async fn groups(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
    ) -> Result<Vec<GroupLine>, ChangeError> {
        Ok(self.group_page(ListQuery::whole(by, of)).await?.items)
    }
}

impl<'a> ListQuery<'a> {
    fn whole(by: Rights<'a>, tenant: Option<&'a str>) -> ListQuery<'a> {
        ListQuery {
            by,
            tenant,
            hint: &ListHint::All,
            window: ListWindow::ALL,
        }
    }
}
