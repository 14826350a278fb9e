//! Begins the multipart uploads of a command, and aborts those that fail or are canceled.
//!
//! Always true: an upload is tracked from before its first request, so it can be aborted even if
//! the command is canceled before the upload ID arrives.
//!
//! Elsewhere: the requests (`outbound::multipart`), and sending the parts (`upload`,
//! `copy::between_buckets`, `import::parts`).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::future::{FutureExt, LocalBoxFuture, Shared, join_all};
use http::HeaderMap;
use minikv_service::outbound::multipart::RemoteUpload;
use minikv_service::outbound::xml::Element;

use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, visible};
use minikv_client::{CliClient, ClientCall};

/// Limits how long an unresponsive server delays Ctrl-C.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct OpenUpload {
    number: u64,
    pub remote: RemoteUpload,
    /// Of the response to CreateMultipartUpload.
    pub headers: HeaderMap,
}

#[derive(Clone)]
struct TrackedUpload {
    bucket: String,
    key: String,
    created: Shared<LocalBoxFuture<'static, Result<OpenUpload, Failure>>>,
}

pub struct OpenUploads {
    client: Rc<CliClient>,
    output: Output,
    next_number: Cell<u64>,
    tracked: RefCell<BTreeMap<u64, TrackedUpload>>,
}

impl OpenUploads {
    pub fn new(client: Rc<CliClient>, output: Output) -> OpenUploads {
        OpenUploads {
            client,
            output,
            next_number: Cell::default(),
            tracked: RefCell::default(),
        }
    }

    /// Sends `create`, which is `RemoteUpload::begin` for this key.
    pub async fn begin(
        &self,
        bucket: &str,
        key: &str,
        create: ClientCall,
    ) -> Result<OpenUpload, Failure> {
        let number = self.next_number.replace(self.next_number.get() + 1);
        let created = send_create(
            self.client.clone(),
            create,
            (bucket.to_owned(), key.to_owned()),
            number,
        )
        .boxed_local()
        .shared();
        let upload = TrackedUpload {
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            created: created.clone(),
        };
        self.tracked.borrow_mut().insert(number, upload);
        let result = created.await;
        if result.is_err() {
            self.tracked.borrow_mut().remove(&number);
        }
        result
    }

    /// Passes on the result of an upload, and aborts the upload if it failed.
    pub async fn end<T>(
        &self,
        upload: &OpenUpload,
        mut result: Result<T, Failure>,
    ) -> Result<T, Failure> {
        let tracked = self.tracked.borrow().get(&upload.number).cloned();
        if let (Err(failure), Some(tracked)) = (&mut result, tracked)
            && let Err(why) = self.abort(tracked).await
        {
            failure.what = format!("{}; {why}", failure.what);
        }
        self.tracked.borrow_mut().remove(&upload.number);
        result
    }

    /// Aborts the uploads that were canceled before their `end`.
    pub(crate) async fn abort_all(&self) {
        let uploads = self.tracked.take().into_values();
        let results = join_all(uploads.map(|upload| self.abort(upload))).await;
        for why in results.into_iter().filter_map(Result::err) {
            self.output.warn(&Failure::new(Exit::Failure, why));
        }
    }

    async fn abort(&self, upload: TrackedUpload) -> Result<(), String> {
        let TrackedUpload {
            bucket,
            key,
            created,
        } = upload;
        let abort = async move {
            let call = created.await.ok()?.remote.abort();
            self.client.send(call).await.err()
        };
        let why = match tokio::time::timeout(ABORT_TIMEOUT, abort).await {
            Ok(Some(failure)) if failure.exit != Exit::NotFound => failure.what,
            Ok(_) => return Ok(()),
            Err(_) => "the server did not respond".to_owned(),
        };
        let what = format!(
            "cannot abort the upload of {bucket}/{key}, so its parts may count toward quotas until it expires: {why}"
        );
        Err(visible(&what))
    }
}

async fn send_create(
    client: Rc<CliClient>,
    create: ClientCall,
    (bucket, key): (String, String),
    number: u64,
) -> Result<OpenUpload, Failure> {
    let (headers, body) = client.send(create).await?;
    let remote = RemoteUpload::parse(&bucket, &key, &body)
        .map_err(|error| Failure::new(Exit::Failure, error.to_string()))?;
    Ok(OpenUpload {
        number,
        remote,
        headers,
    })
}

/// S3 may respond to a completion or a copy with 200 and an error in the body.
pub(crate) fn etag_in(result: &Element) -> Result<String, Failure> {
    match result.text_of("ETag") {
        "" => Err(Failure::new(
            Exit::Failure,
            format!("the upload failed: {}", result.text_of("Message")),
        )),
        etag => Ok(etag.to_owned()),
    }
}
