//! Public items of released versions that this crate no longer uses. They keep programs written
//! against those versions compiling.

use hyper::body::Incoming;
use minikv_service::outbound::stall::ResponseBody;

use crate::client::body::CallBody;

impl CallBody {
    #[deprecated(note = "use `Content::response`")]
    pub fn answer(body: Incoming, len: u64) -> CallBody {
        CallBody::response(ResponseBody::new(body, None), len)
    }
}
