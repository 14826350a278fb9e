//! Event delivery, replication and the S3 client.

pub use minikv_service::outbound::{Delivered, Outbound, TargetLine, TestError};

pub mod address {
    pub use minikv_service::outbound::address::{AddressError, TargetUrl, check};
}

pub mod client {
    pub use minikv_service::outbound::client::{
        Connector, OutboundClient, Outgoing, SendError, Tls, resolve, whole,
    };

    #[deprecated(note = "use `OutboundClient`")]
    pub type Client = OutboundClient;
}

pub mod copy {
    pub use minikv_service::outbound::copy::{
        LEGAL_HOLD, LOCK_MODE, LOCK_UNTIL, MIN_PART, REDIRECT, STORAGE_CLASS, legal_hold_xml,
        part_size, put, put_attributes, retention_xml, tagging_xml,
    };
}

pub mod delivery_queue {
    pub use minikv_service::outbound::delivery_queue::{DeliveryCounts, DeliveryQueue, Receiver};
}

pub mod progress {
    pub use minikv_service::outbound::progress::{
        DeliveryProgress, DeliveryStatus, all, read, write,
    };

    #[deprecated(note = "use `DeliveryProgress`")]
    pub type Progress = DeliveryProgress;
    #[deprecated(note = "use `DeliveryStatus`")]
    pub type Told = DeliveryStatus;
}

pub mod proxy {
    pub use minikv_service::outbound::proxy::{Proxies, Proxy};
}

pub mod retry {
    pub use minikv_service::outbound::retry::{Backoff, RetryPolicy, Transient};
}

pub mod site {
    pub use minikv_service::outbound::site::{NewSite, Site, SiteError, SiteLine};
}

pub mod stall {
    pub use minikv_service::outbound::stall::{Activity, ResponseBody};
}

pub mod store {
    pub use minikv_service::outbound::store::{
        Keys, RemoteStore, StoreCredentials, StoreError, StoreRequest, StoreResponse,
    };

    #[deprecated(note = "use `StoreResponse`")]
    pub type Answer = StoreResponse;
    #[deprecated(note = "use `StoreRequest`")]
    pub type Ask = StoreRequest;
    #[deprecated(note = "use `StoreCredentials`")]
    pub type Credentials = StoreCredentials;
    #[deprecated(note = "use `RemoteStore`")]
    pub type Store = RemoteStore;
}

pub mod tenants {
    pub use minikv_service::outbound::tenants::AllowedTenants;
}

pub mod trust {
    pub use minikv_service::outbound::trust::{Trusted, unverified_connector};
}

pub mod xml {
    pub use minikv_service::outbound::xml::{Element, escaped, url_decoded};
}

#[deprecated(note = "use `delivery_queue`")]
pub mod lane {
    pub use minikv_service::outbound::delivery_queue::{DeliveryCounts, DeliveryQueue, Receiver};

    #[deprecated(note = "use `DeliveryCounts`")]
    pub type Counts = DeliveryCounts;
    #[deprecated(note = "use `DeliveryQueue`")]
    pub type Lane = DeliveryQueue;
}
