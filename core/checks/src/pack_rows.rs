//! The rows about packs on this node's replicas, for tests that compare them with the drives.

use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_cluster::kv::Kv;
use minikv_state::read::{self, RunExtent, StoredPack};
use minikv_storage::engine::{EngineError, unreadable};

/// The rows of the groups that a node leads.
#[derive(Default, Debug)]
pub struct PackRows {
    pub groups: usize,
    pub packs: Vec<StoredPack>,
    pub extents: Vec<RunExtent>,
}

impl PackRows {
    /// Adds the rows of the groups that this node leads.
    pub fn collect(&mut self, kv: &Kv) -> Result<(), KvError> {
        let mut led = kv.router().groups.data().filter(|group| group.leads());
        led.try_for_each(|group| self.add(&group).map_err(unreadable))
    }

    fn add(&mut self, group: &Group) -> Result<(), EngineError> {
        let view = group.replica.view();
        self.groups += 1;
        for owned in read::vshards(&*view)? {
            for pack in read::packs(&*view, owned.vshard) {
                self.packs.push(pack?);
            }
            for extent in read::extents(&*view, owned.vshard) {
                self.extents.push(extent?);
            }
        }
        Ok(())
    }
}
