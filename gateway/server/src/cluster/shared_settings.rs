//! Applies `auto-encryption` and `strip-leading-slashes` to a whole cluster, so that what a request
//! does never depends on the server that receives it.
//!
//! A row in group 0 lists the nodes that have each setting. Always true: a setting is in effect on every
//! server while a current node has it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use minikv_base::jobs::{JobProgress, Schedule};
use minikv_cluster::kv::{EngineError, IdentityChange, IdentityView, Kv, KvError};
use minikv_node::Node;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::identity::rows;
use parking_lot::Mutex;

use crate::open_store::OpenStore;

/// In the table of identities, because gateways can read that.
const ROW: &[u8] = b"o";
const NAMES: [&str; 2] = ["auto-encryption", "strip-leading-slashes"];
const INTERVAL: Duration = Duration::from_secs(5);

/// Node IDs by setting.
type Holders = BTreeMap<String, BTreeSet<u64>>;

struct SharedSettings {
    kv: Kv,
    node: Weak<Node>,
    ops: OpContext,
    /// `None` on a gateway, which cannot write the row.
    id: Option<u64>,
    /// This server's values, in the order of `NAMES`.
    own: [bool; 2],
    /// The index of group 0 at the last read.
    read_at: Mutex<Option<u64>>,
}

pub(crate) async fn follow(store: &OpenStore<'_>, ops: &OpContext) {
    let (kv, config) = (store.node.kv(), &store.loaded.config);
    let shared = Arc::new(SharedSettings {
        kv: kv.clone(),
        node: Arc::downgrade(&store.node),
        ops: ops.clone(),
        id: store.files().map(|_| store.node.id()),
        own: [config.auto_encryption, config.strip_leading_slashes],
        read_at: Mutex::default(),
    });
    // Deleting data from a full disk needs a running server.
    if let Err(error) = shared.exchange().await {
        tracing::warn!(%error, "cannot share this server's settings with the cluster; retrying in the background");
    }
    kv.jobs()
        .spawn("shared-settings", Schedule::polling(INTERVAL), move || {
            let shared = shared.clone();
            async move {
                shared.exchange().await?;
                Ok(JobProgress::Idle)
            }
        });
}

fn read(view: &IdentityView<'_>) -> Result<Holders, EngineError> {
    let row = view.get(ROW)?;
    row.map_or(Ok(Holders::new()), |row| {
        rows::decode("the shared settings", &row)
    })
}

impl SharedSettings {
    async fn exchange(&self) -> Result<(), KvError> {
        let idle_at = self.kv.idle_directory();
        if idle_at.is_some() && idle_at == *self.read_at.lock() {
            return Ok(());
        }
        let holders = self.kv.identities(read).await?;
        self.adopt(&holders);
        if self.with_own(holders.clone()) != holders {
            let plan = |view: &IdentityView<'_>| {
                let row = rows::encode(&self.with_own(read(view)?));
                Ok(Ok::<_, KvError>((IdentityChange::Put(ROW.into(), row), ())))
            };
            self.kv.change_identity(&plan).await?;
        }
        *self.read_at.lock() = idle_at;
        Ok(())
    }

    fn with_own(&self, mut holders: Holders) -> Holders {
        for (name, is_on) in NAMES.into_iter().zip(self.own) {
            if let Some(id) = self.id.filter(|_| is_on) {
                holders.entry(name.to_owned()).or_default().insert(id);
            } else if let Some(nodes) = holders.get_mut(name) {
                nodes.retain(|node| Some(*node) != self.id);
            }
        }
        holders
    }

    fn adopt(&self, holders: &Holders) {
        let Some(node) = self.node.upgrade() else {
            return;
        };
        let mut others = node.addresses();
        others.retain(|(id, _)| Some(*id) != self.id);
        let [encrypts, strips] = NAMES.map(|name| {
            let nodes = holders.get(name);
            nodes.is_some_and(|nodes| others.iter().any(|(id, _)| nodes.contains(id)))
        });
        self.ops.set_auto_encryption(self.own[0] || encrypts);
        self.ops.set_strips_leading_slashes(self.own[1] || strips);
    }
}
