//! Mapping keys to groups, and groups to nodes.

pub mod map {
    pub use minikv_cluster::shard::map::{ShardMap, ShardOwner};
}

pub mod node_health {
    pub use minikv_cluster::shard::node_health::{
        ClusterHealth, NodeHealth, NodeSpace, next_policy, spaces, zone_that_is_down,
    };
}

pub mod planner {
    pub use minikv_cluster::shard::planner::{PlacementInputs, plan, update_placements};
}

pub mod router {
    pub use minikv_cluster::shard::router::{BackgroundWork, Route, Router};
}
