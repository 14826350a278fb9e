//! Public items of release 0.2 that this crate no longer uses.

use hyper::body::Incoming;
use minikv_service::outbound::stall::ResponseBody;

use crate::client::body::CallBody;

impl CallBody {
    #[deprecated(note = "use `Content::response`")]
    pub fn answer(body: Incoming, len: u64) -> CallBody {
        CallBody::response(ResponseBody::new(body, None), len)
    }
}
