//! Transfer of large objects.

pub mod fetch {
    pub use minikv_cluster::chunk::fetch::{
        NotFetched, frame, frame_for_peer, inline, item, payload, payload_for_peer,
    };
}

pub mod get {
    pub use minikv_cluster::chunk::get::{Extent, content, inline};
}

pub mod put {
    pub use minikv_cluster::chunk::put::{WritableStage, abandon, chunk_size};
}

pub mod receive {
    pub use minikv_cluster::chunk::receive::store_frame_for_peer;
}
