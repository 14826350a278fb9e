//! Makes writes of the key-value API safe to retry.
//!
//! Always true: a write gets an idempotency key only if the server says that it honors one. Release
//! 0.6 would ignore it, and a single node would give up its rollback to that release.

use http::Method;
use minikv_admin::whoami::OwnIdentity;
use minikv_base::env::random;
use minikv_model::object::etag::hex;
use minikv_service::kv::headers::IDEMPOTENCY_KEY;

use crate::{CliClient, ClientCall};

impl CliClient {
    /// Adds an idempotency key to the call and enables its retries, if the server supports that.
    pub async fn repeatable(&self, call: ClientCall) -> ClientCall {
        let whoami = ClientCall::new(Method::GET)
            .path("/admin/v1/whoami")
            .service("minikv")
            .once();
        // If this fails, the call itself reports why.
        let own = self.send_json::<OwnIdentity>(whoami).await;
        if !own.is_ok_and(|own| own.idempotency_keys) {
            return call;
        }
        let mut key = [0; 16];
        random::fill(&mut key);
        let mut call = call.header(IDEMPOTENCY_KEY, hex(&key));
        call.repeatable = true;
        call
    }
}
