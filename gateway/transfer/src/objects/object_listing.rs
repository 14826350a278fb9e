//! Streams all objects under a prefix, one page at a time.

use futures::{Stream, stream};
use http::Method;
use minikv_service::outbound::xml::url_decoded;

use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};

pub struct ObjectEntry {
    pub key: String,
    pub size: u64,
}

/// The prefix of a folder, so that `logs` does not match `logs-old`.
pub(crate) fn as_folder(key: &str) -> String {
    if key.is_empty() || key.ends_with('/') {
        key.to_owned()
    } else {
        format!("{key}/")
    }
}

pub fn pages<'a>(
    client: &'a CliClient,
    bucket: &'a str,
    prefix: &'a str,
) -> impl Stream<Item = Result<Vec<ObjectEntry>, Failure>> + 'a {
    let first = move || {
        ClientCall::new(Method::GET)
            .bucket(bucket)
            .query("list-type", "2")
            .query("encoding-type", "url")
            .query("prefix", prefix)
    };
    stream::try_unfold(Some(first()), move |call| async move {
        let Some(call) = call else {
            return Ok(None);
        };
        let page = client.send_xml(call).await?;
        let objects = page.all("Contents").map(|object| {
            let key =
                Some(url_decoded(object.text_of("Key"))).filter(|key| key.starts_with(prefix))?;
            Some(ObjectEntry {
                key,
                size: object.text_of("Size").parse().ok()?,
            })
        });
        let objects = objects
            .collect::<Option<_>>()
            .ok_or_else(|| Failure::new(Exit::Failure, "the server returned an invalid listing"))?;
        let token = page.text_of("NextContinuationToken");
        Ok(Some((
            objects,
            (!token.is_empty()).then(|| first().query("continuation-token", token)),
        )))
    })
}
