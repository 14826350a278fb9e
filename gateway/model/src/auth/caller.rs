//! The sender of a request, and the request attributes that authorization may need.

use std::borrow::Cow;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::{Arc, LazyLock, OnceLock};

use http::HeaderMap;

use super::canonical;
use super::claim::Version;
use super::policy::MinioAction;
use super::principal::{Principal, PrincipalRole};
use super::request_buckets::RequestBuckets;
use super::suspension::Suspended;
use crate::object::header_search;
use crate::object::requester::{Requester, WriteMethod};

/// An authenticated caller with its request. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Caller {
    principal: Arc<Principal>,
    request: Arc<CallerRequest>,
    said: Option<Arc<CallParams>>,
    overrides: Option<Arc<[Override]>>,
    method: WriteMethod,
    has_ended_upload: bool,
    ignores_suspension: bool,
    pub(super) minio_action: Option<MinioAction>,
}

/// A header or parameter value that policies see instead of the one in the request. `None` means
/// that it counts as not sent.
pub type Override = (&'static str, Option<String>);

/// The parameters of a call that is only part of a request: a gRPC message, or one item of a
/// document. Policies evaluate these instead of the request's headers and query, which have no
/// effect on the call.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CallParams {
    /// Parameters, under their S3 names.
    pub query: Vec<(&'static str, String)>,
    pub headers: Vec<(&'static str, String)>,
}

/// Headers that describe the sender. They apply to every call in a request.
const OF_SENDER: [&str; 2] = ["referer", "user-agent"];

#[derive(Debug)]
struct CallerRequest {
    facts: RequestFacts,
    buckets: RequestBuckets,
    denial: DenialRecord,
}

/// Where a request records that a suspension has denied it.
#[derive(Debug)]
enum DenialRecord {
    Own(OnceLock<Suspended>),
    /// In the request that this one repeats.
    Shared(Arc<CallerRequest>),
    /// There is no request.
    Nowhere,
}

impl CallerRequest {
    fn denial(&self) -> Option<&OnceLock<Suspended>> {
        match &self.denial {
            DenialRecord::Own(denial) => Some(denial),
            DenialRecord::Shared(request) => request.denial(),
            DenialRecord::Nowhere => None,
        }
    }
}

/// The attributes of a request whose signature has been verified.
#[derive(Clone, Debug)]
pub struct RequestFacts {
    /// All headers, including those from a presigned URL, but without the signature.
    pub headers: HeaderMap,
    /// Decoded.
    pub query: Vec<(String, String)>,
    /// The client's address. `None` for the server's internal calls.
    pub address: Option<IpAddr>,
    /// Whether the client used TLS, possibly to a trusted proxy.
    pub tls: bool,
    /// `1.2` or `1.3`, of the connection to this server.
    pub tls_version: Option<&'static str>,
    /// The region that the request was sent to.
    pub region: Arc<str>,
    /// In seconds since 1970.
    pub now: u64,
    /// `None` for an anonymous request.
    pub signature: Option<SignatureInfo>,
}

#[derive(Clone, Copy, Debug)]
pub struct SignatureInfo {
    pub version: Version,
    /// `REST-HEADER`, `REST-QUERY-STRING` or `POST`.
    pub kind: &'static str,
    /// In seconds since 1970, if the signature includes a time.
    pub signed_at: Option<u64>,
}

/// The client's address, as an extension of a request.
#[derive(Clone, Copy, Debug)]
pub struct ClientAddress(pub IpAddr);

/// How a request arrived, as a request extension.
#[derive(Clone, Copy, Debug)]
pub struct Transport {
    /// Whether the client's connection uses TLS, as reported by a trusted proxy.
    pub forwarded_tls: Option<bool>,
    pub tls_version: Option<&'static str>,
}

impl Transport {
    /// Returns the values for `RequestFacts::tls` and `tls_version`. `port_has_tls` is whether the
    /// port itself uses TLS.
    pub fn of(extensions: &http::Extensions, port_has_tls: bool) -> (bool, Option<&'static str>) {
        match extensions.get::<Transport>() {
            Some(known) => (
                known.forwarded_tls.unwrap_or(port_has_tls),
                known.tls_version,
            ),
            None => (port_has_tls, None),
        }
    }
}

impl RequestFacts {
    /// The attributes of the server's internal writes. These writes count as using TLS, because
    /// they never leave the cluster unprotected and many policies deny insecure transport.
    pub fn of_server(region: Arc<str>, now: u64) -> RequestFacts {
        RequestFacts {
            headers: HeaderMap::new(),
            query: Vec::new(),
            address: None,
            tls: true,
            tls_version: None,
            region,
            now,
            signature: None,
        }
    }
}

impl Caller {
    pub fn new(principal: Arc<Principal>, request: RequestFacts) -> Caller {
        Caller::recording(principal, request, DenialRecord::Own(OnceLock::new()))
    }

    fn recording(principal: Arc<Principal>, request: RequestFacts, denial: DenialRecord) -> Caller {
        Caller {
            principal,
            request: Arc::new(CallerRequest {
                facts: request,
                buckets: RequestBuckets::default(),
                denial,
            }),
            said: None,
            overrides: None,
            method: WriteMethod::Put,
            has_ended_upload: false,
            ignores_suspension: false,
            minio_action: None,
        }
    }

    /// The same caller and request, with a separate record of the buckets it resolves.
    pub fn again(&self) -> Caller {
        let denial = DenialRecord::Shared(self.request.clone());
        Caller {
            said: self.said.clone(),
            overrides: self.overrides.clone(),
            method: self.method,
            minio_action: self.minio_action,
            ignores_suspension: self.ignores_suspension,
            ..Caller::recording(self.principal.clone(), self.request().clone(), denial)
        }
    }

    /// The same caller, for work that the server or root does for a tenant, even while it is suspended.
    pub fn ignoring_suspension(self) -> Caller {
        Caller {
            ignores_suspension: true,
            ..self
        }
    }

    pub fn ignores_suspension(&self) -> bool {
        self.ignores_suspension
    }

    /// Records why the request is denied, for its response. The first reason is kept.
    pub fn note_suspension_denial(&self, suspended: Suspended) {
        if let Some(denial) = self.request.denial() {
            denial.get_or_init(|| suspended);
        }
    }

    /// The suspension that has denied this request, or a part of it.
    pub fn suspension_denial(&self) -> Option<Suspended> {
        self.request.denial()?.get().copied()
    }

    /// The same caller and request, for a call with these parameters.
    pub fn saying(&self, said: CallParams) -> Caller {
        Caller {
            said: Some(Arc::new(said)),
            ..self.clone()
        }
    }

    /// The same caller and request, for an operation that takes these values from its body or from stored state.
    pub fn overriding(&self, new: impl IntoIterator<Item = Override>) -> Caller {
        let earlier = self.overrides.iter().flat_map(|all| all.iter().cloned());
        Caller {
            overrides: Some(new.into_iter().chain(earlier).collect()),
            ..self.clone()
        }
    }

    /// The same caller and request, for an operation that sets these tags whatever `x-amz-tagging` says.
    pub fn tagging<'t>(&self, tags: impl IntoIterator<Item = (&'t str, &'t str)>) -> Caller {
        let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        let pairs: Vec<_> = tags.into_iter().map(owned).collect();
        self.overriding([("x-amz-tagging", Some(canonical::query(&pairs, "")))])
    }

    /// The same caller and request, whose changes are reported as made by this method.
    pub fn writing_by(self, method: WriteMethod) -> Caller {
        Caller { method, ..self }
    }

    /// The same caller and request, for a multipart upload that has ended. The headers that it was
    /// created with are no longer available.
    pub fn with_ended_upload(&self) -> Caller {
        Caller {
            has_ended_upload: true,
            ..self.clone()
        }
    }

    /// The same caller and request, for an operation that MinIO authorizes with this action.
    pub fn with_minio_action(&self, action: MinioAction) -> Caller {
        Caller {
            minio_action: Some(action),
            ..self.clone()
        }
    }

    pub fn has_ended_upload(&self) -> bool {
        self.has_ended_upload
    }

    /// The origin that the change feed records with this caller's writes.
    pub fn origin(&self, user_agent: &str) -> bytes::Bytes {
        let principal = match self.role {
            PrincipalRole::Nobody => "Anonymous",
            _ => self.user_name(),
        };
        Requester::encode(principal, self.request().address, self.method, user_agent)
    }

    fn overridden(&self, name: &str) -> Option<Option<&str>> {
        let mut all = self.overrides.as_ref()?.iter();
        let (_, value) = all.find(|(known, _)| *known == name)?;
        Some(value.as_deref())
    }

    /// A caller without a request: the server itself, the demo, or a test.
    pub fn alone(principal: Principal) -> Caller {
        static NOTHING: LazyLock<Arc<CallerRequest>> = LazyLock::new(|| {
            Arc::new(CallerRequest {
                facts: RequestFacts {
                    headers: HeaderMap::new(),
                    query: Vec::new(),
                    address: None,
                    tls: false,
                    tls_version: None,
                    region: "".into(),
                    now: 0,
                    signature: None,
                },
                buckets: RequestBuckets::nobodys(),
                denial: DenialRecord::Nowhere,
            })
        });
        Caller {
            principal: Arc::new(principal),
            request: NOTHING.clone(),
            said: None,
            overrides: None,
            method: WriteMethod::Put,
            has_ended_upload: false,
            ignores_suspension: false,
            minio_action: None,
        }
    }

    /// The same caller with an updated principal.
    pub fn as_now(&self, principal: Arc<Principal>) -> Cow<'_, Caller> {
        match Arc::ptr_eq(&principal, &self.principal) {
            true => Cow::Borrowed(self),
            false => Cow::Owned(Caller {
                principal,
                ..self.clone()
            }),
        }
    }

    pub fn principal(&self) -> &Arc<Principal> {
        &self.principal
    }

    pub fn request(&self) -> &RequestFacts {
        &self.request.facts
    }

    /// A header of the call.
    pub fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        if let Some(value) = self.overridden(name) {
            return value.map(Cow::from);
        }
        let request = self.request();
        let is_of_request = match name {
            // Only trustworthy in a signed request.
            "x-amz-content-sha256" => request.signature.is_some(),
            name => OF_SENDER.contains(&name),
        };
        match &self.said {
            Some(said) if !is_of_request => {
                let found = said.headers.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| value.as_str().into())
            }
            _ => {
                let value = request.headers.get(name)?.as_bytes();
                // Operations trim the value, so policies must evaluate the trimmed value.
                Some(match str::from_utf8(value) {
                    Ok(text) => text.trim().into(),
                    Err(_) => String::from_utf8_lossy(value),
                })
            }
        }
    }

    /// A parameter of the call.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        if let Some(value) = self.overridden(name) {
            return value;
        }
        if let Some(said) = &self.said {
            let found = said.query.iter().find(|(known, _)| *known == name);
            return found.map(|(_, value)| value.as_str());
        }
        let found = self
            .request()
            .query
            .iter()
            .find(|(known, _)| known == name)?;
        Some(found.1.as_str())
    }

    /// Whether a write requests public read access (`x-amz-acl: public-read`).
    pub fn asks_public(&self) -> bool {
        let acl = header_search::find(&self.request().headers, "x-amz-acl");
        self.said.is_none() && acl.is_some_and(|acl| acl == "public-read")
    }

    /// The buckets that the request has resolved.
    pub fn buckets(&self) -> &RequestBuckets {
        &self.request.buckets
    }
}

impl Deref for Caller {
    type Target = Principal;

    fn deref(&self) -> &Principal {
        &self.principal
    }
}
