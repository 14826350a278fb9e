//! Makes requests to this server's `/admin/v1/` on behalf of a caller.
//!
//! Always true: each request is signed with the caller's own key, so the HTTP port authorizes and
//! audits it like a `minikv` command.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use minikv_base::env::task;
use minikv_model::auth::access_key::AccessKey;
use minikv_model::auth::canonical;
use minikv_model::auth::policy::Dialect;
use minikv_model::object::etag::hex;
use minikv_service::federation::Federation;
use minikv_service::tenancy::identity::list::ListHint;
use minikv_service::tenancy::identity::minio_names::MinioPolicyNames;
use minikv_service::tenancy::paging::{END, FIRST, NEXT_PAGE, PAGE};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::call_memory::CallMemory;
use crate::error::WireError;

type SendAdminRequest = dyn Fn(Request<Bytes>) -> BoxFuture<'static, Response<Bytes>> + Send + Sync;

/// A handle to this server's HTTP port for one client, stored as a request extension.
#[derive(Clone)]
pub struct AdminPort {
    /// Whether this client may use MinIO's admin API at all.
    pub is_open: bool,
    /// The dialect of new policies. If `None`, it depends on the age of the store.
    pub dialect: Option<Dialect>,
    pub send: Arc<SendAdminRequest>,
}

/// Why a call was rejected.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MinioAdminError {
    pub status: StatusCode,
    pub code: Cow<'static, str>,
    pub message: String,
    /// Whether the HTTP port rejected the call. If so, the call is already in the audit trail.
    pub is_recorded: bool,
}

impl MinioAdminError {
    pub fn new(
        status: StatusCode,
        code: &'static str,
        message: impl Into<String>,
    ) -> MinioAdminError {
        MinioAdminError {
            status,
            code: code.into(),
            message: message.into(),
            is_recorded: false,
        }
    }

    pub fn invalid(message: impl Into<String>) -> MinioAdminError {
        MinioAdminError::new(StatusCode::BAD_REQUEST, "InvalidArgument", message)
    }

    pub(crate) fn not_implemented(message: impl Into<String>) -> MinioAdminError {
        MinioAdminError::new(StatusCode::NOT_IMPLEMENTED, "NotImplemented", message)
    }

    /// mc lists the caller's own keys only if listing all keys fails with exactly this message.
    pub(crate) fn with_minio_denial(mut self) -> MinioAdminError {
        if self.code == "AccessDenied" {
            "Access Denied.".clone_into(&mut self.message);
        }
        self
    }

    /// Replaces a not-found code with MinIO's, which its tools check for.
    pub fn missing(self, code: &'static str) -> MinioAdminError {
        match &*self.code {
            "NotFound" => MinioAdminError {
                code: code.into(),
                ..self
            },
            _ => self,
        }
    }
}

impl From<WireError> for MinioAdminError {
    fn from(error: WireError) -> MinioAdminError {
        MinioAdminError::new(error.status, error.code, error.message)
    }
}

/// Makes admin requests on behalf of a caller.
pub struct Admin {
    pub port: AdminPort,
    pub key: Arc<AccessKey>,
    /// Added to each request before it is signed.
    pub headers: HeaderMap,
    /// In seconds since 1970.
    pub now: u64,
    /// The name of the caller's tenant. MinIO has no concept of other tenants.
    pub tenant: String,
    /// The provider that DNs refer to.
    pub ldap_provider: Option<String>,
    pub federation: Federation,
    pub policy_names: MinioPolicyNames,
    /// Root's name in MinIO, which is its access key. `None` unless the caller has a key of root.
    pub root_name: Option<String>,
    pub memory: CallMemory,
}

/// How many items of a list are read at once. On a gateway, each read waits for a node.
pub(super) const CONCURRENT_READS: usize = 16;

fn parsed(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or(Value::Null)
}

fn entries<T: DeserializeOwned>(page: Value) -> Result<Vec<T>, MinioAdminError> {
    serde_json::from_value(page).map_err(|error| {
        let status = StatusCode::INTERNAL_SERVER_ERROR;
        MinioAdminError::new(status, "InternalError", error.to_string())
    })
}

impl Admin {
    /// Sends a request and returns the JSON response.
    pub async fn ask(
        &self,
        method: Method,
        path: &Path,
        body: Bytes,
    ) -> Result<Value, MinioAdminError> {
        let answer = self.send(method, path, body, None).await?;
        Ok(parsed(answer.body()))
    }

    async fn send(
        &self,
        method: Method,
        path: &Path,
        body: Bytes,
        page: Option<HeaderValue>,
    ) -> Result<Response<Bytes>, MinioAdminError> {
        let uri =
            Uri::try_from(&path.0).map_err(|error| MinioAdminError::invalid(error.to_string()))?;
        let mut headers = self.headers.clone();
        if let Some(page) = page {
            headers.insert(PAGE, page);
        }
        let hash = hex(&Sha256::digest(&body));
        let signed = self
            .key
            .sign_admin(&method, &uri, &mut headers, &hash, self.now);
        signed.map_err(|error| MinioAdminError::invalid(error.to_string()))?;
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        *request.headers_mut() = headers;
        request.extensions_mut().insert(path.1.clone());
        let answer = (self.port.send)(request).await;
        if answer.status().is_success() {
            return Ok(answer);
        }
        let value = parsed(answer.body());
        let text = |name: &str| value["error"][name].as_str().unwrap_or_default().to_owned();
        Err(MinioAdminError {
            status: answer.status(),
            code: text("code").into(),
            message: text("message"),
            is_recorded: true,
        })
    }

    /// Sends a change with `to` as its JSON body.
    pub async fn change(
        &self,
        method: Method,
        path: &Path,
        to: &Value,
    ) -> Result<Value, MinioAdminError> {
        self.ask(method, path, to.to_string().into()).await
    }

    /// Creates a user or group. Returns false if it exists, as it does if a parallel call was faster.
    pub async fn create(&self, collection: &str, new: &Value) -> Result<bool, MinioAdminError> {
        match self
            .change(Method::POST, &Path::of(&[collection]), new)
            .await
        {
            Err(error) if error.code == "Exists" => Ok(false),
            created => created.map(|_| true),
        }
    }

    /// Passes the response field `field` of each page to `visit`, with the size of the page.
    pub(crate) async fn each_page(
        &self,
        path: &Path,
        field: &str,
        visit: &mut (dyn FnMut(Value, usize) -> Result<(), MinioAdminError> + Send),
    ) -> Result<(), MinioAdminError> {
        let mut page = Some(HeaderValue::from_static(FIRST));
        while page.is_some() {
            let answer = self.send(Method::GET, path, Bytes::new(), page).await?;
            visit(parsed(answer.body())[field].take(), answer.body().len())?;
            page = answer
                .headers()
                .get(NEXT_PAGE)
                .filter(|next| *next != END)
                .cloned();
            task::yield_now().await;
        }
        Ok(())
    }

    /// Fetches a list from the response field `field`.
    pub async fn list<T: DeserializeOwned + Send>(
        &self,
        path: &Path,
        field: &str,
    ) -> Result<Vec<T>, MinioAdminError> {
        let mut all = Vec::new();
        let mut add = |page: Value, bytes: usize| {
            self.memory.add(bytes)?;
            all.extend(entries::<T>(page)?);
            Ok(())
        };
        self.each_page(path, field, &mut add).await?;
        Ok(all)
    }

    /// Passes each entry of a collection to `keep`, which returns how many bytes it keeps.
    pub async fn each<T: DeserializeOwned>(
        &self,
        collection: &str,
        hint: ListHint,
        keep: &mut (dyn FnMut(T) -> usize + Send),
    ) -> Result<(), MinioAdminError> {
        let mut add = |page: Value, _: usize| -> Result<(), MinioAdminError> {
            let kept = entries::<T>(page)?.into_iter().map(&mut *keep).sum();
            Ok(self.memory.add(kept)?)
        };
        let path = self.path(&[collection]).with_hint(hint);
        self.each_page(&path, &collection.replace('-', "_"), &mut add)
            .await
    }

    /// Fails unless the caller may list this collection.
    pub async fn may_list(&self, collection: &str) -> Result<(), MinioAdminError> {
        let path = self
            .path(&[collection])
            .with_hint(ListHint::Named([].into()));
        self.ask(Method::GET, &path, Bytes::new()).await.map(drop)
    }

    /// A path under `/admin/v1/`, scoped to the caller's tenant.
    pub fn path(&self, names: &[&str]) -> Path {
        Path::of(names).and("tenant", &self.tenant)
    }
}

/// A path of the admin port, with a query.
#[derive(Clone, Debug)]
pub struct Path(String, ListHint);

impl Path {
    pub fn of(names: &[&str]) -> Path {
        let mut path = "/admin/v1".to_owned();
        for name in names {
            path.push('/');
            canonical::encode_into(&mut path, name, false);
        }
        Path(path, ListHint::All)
    }

    /// Lets a listing omit what the caller does not need.
    pub(crate) fn with_hint(self, hint: ListHint) -> Path {
        Path(self.0, hint)
    }

    pub fn and(mut self, name: &str, value: &str) -> Path {
        self.0.push(if self.0.contains('?') { '&' } else { '?' });
        self.0.push_str(name);
        self.0.push('=');
        canonical::encode_into(&mut self.0, value, false);
        self
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A name passed to mc must not be able to change the request.
    #[test]
    fn names_are_escaped_in_paths_and_queries() {
        let path = Path::of(&["users", "a/../b?x=1"]).and("tenant", "t&all=1");
        assert_eq!(
            path.to_string(),
            "/admin/v1/users/a%2F..%2Fb%3Fx%3D1?tenant=t%26all%3D1"
        );
    }
}
