//! Public items of released versions that this crate no longer uses. They keep programs written
//! against those versions compiling.

use hyper::body::Incoming;
use minikv_service::outbound::stall::ResponseBody;

use crate::client::body::Content;

impl Content {
    #[deprecated(note = "use `Content::response`")]
    pub fn answer(body: Incoming, len: u64) -> Content {
        Content::response(ResponseBody::new(body, None), len)
    }
}
