//! Recognizes the stores whose listings show more than those of S3.

use http::Method;
use minikv_service::kv::headers::{DETAILS, REVISION};

use super::documents::parsed;
use super::headers;
use super::settings::Buckets;
use super::transfer::{at_source, is_transient};
use minikv_client::ClientCall;
use minikv_client::exit::{Exit, Failure};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Product {
    Minio,
    Minikv,
    Other,
}

impl Buckets<'_> {
    pub async fn source_product(&self) -> Result<Product, Failure> {
        let call = |method| ClientCall::new(method).bucket(self.from);
        let list = call(Method::GET).query("prefix", self.prefix);
        let (head, body) = match self.source.send(list.query("max-keys", "1")).await {
            Ok(response) => response,
            Err(failure) if is_transient(&failure) => return Err(at_source(failure)),
            // If the bucket cannot be listed at all, copying it reports that.
            Err(_) => return Ok(Product::Other),
        };
        match headers::text(&head, "server") {
            Some("minikv") => return Ok(Product::Minikv),
            Some(server) if server.starts_with("MinIO") => return Ok(Product::Minio),
            // A proxy may have replaced the header.
            _ => {}
        }
        let page = parsed(&body).unwrap_or_default();
        let Some(first) = page.all("Contents").next() else {
            return Ok(Product::Other);
        };
        let mut owners = first.all("Owner");
        if owners.any(|owner| owner.text_of("DisplayName") == "minio") {
            return Ok(Product::Minio);
        }
        let probe = call(Method::HEAD).key(first.text_of("Key"));
        match self.source.send(probe.header(DETAILS, "true")).await {
            Ok((head, _)) if head.contains_key(REVISION) => Ok(Product::Minikv),
            Err(failure) if failure.exit == Exit::Unavailable => Err(at_source(failure)),
            _ => Ok(Product::Other),
        }
    }
}
