//! The export of a declared state, page by page.

use bytes::Bytes;
use minikv_cluster::kv::ListWindow;
use minikv_declared::DeclaredState;
use minikv_declared::apply::{ApplyOptions, StateExport, apply_state};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use serde_json::json;

use super::world::*;

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_any_size_add_up_to_the_whole_export() {
    let world = World::start().await;
    let (ctx, root) = (&world.ops, &Caller::alone(Principal::root(ACCESS_KEY)));
    let items = ["one", "two", "three"].map(|name| json!({ "name": name }));
    let state = json!({ "tenants": items, "groups": items, "users": items, "buckets": items });
    let state: DeclaredState = serde_json::from_value(state).unwrap();
    apply_state(ctx, root, &state, ApplyOptions::default(), None)
        .await
        .unwrap();
    let export = StateExport::begin(ctx, root).await.unwrap();
    let (whole, _) = export.page(ListWindow::ALL).await.unwrap();
    for rows in 1..=4 {
        let (mut joined, mut next) = (DeclaredState::default(), Some(Bytes::new()));
        while let Some(from) = next {
            let page;
            (page, next) = export
                .page(ListWindow {
                    from,
                    rows,
                    ..ListWindow::FIRST
                })
                .await
                .unwrap();
            assert!(page.users.len() <= rows);
            joined.tenants.extend(page.tenants);
            joined.groups.extend(page.groups);
            joined.users.extend(page.users);
            joined.buckets.extend(page.buckets);
        }
        assert_eq!(joined.users.len(), 3);
        assert_eq!(json!(joined), json!(whole));
    }
}
