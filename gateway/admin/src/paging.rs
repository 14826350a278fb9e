//! Sends a list: one page to a client that asks for pages, and all pages as one document to any other.
//!
//! Always true:
//! * each page waits for memory, and the next is read only when the connection can take it;
//! * if a later page keeps failing, the response is aborted and its JSON is left unclosed.
//!
//! Elsewhere: the headers (`tenancy::paging`), the lists (`lists`).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use minikv_base::env::{clock, task};
use minikv_cluster::kv::{DirectoryPage, ListWindow};
use minikv_model::auth::principal::Principal;
use minikv_service::tenancy::page_memory::until_sent;
use minikv_service::tenancy::paging::{self, NEXT_PAGE, PAGE};
use serde::Serialize;
use serde::de::IgnoredAny;

use super::list_memory::{LIST_BYTES, reserve};
use super::{HttpState, refusal};

/// What follows the elements of an array that is the last field of its object.
const ARRAY_END: &str = "]}";
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_FOR: Duration = Duration::from_secs(60);

/// The page that a client asks for. `None`: the whole list.
pub(super) struct RequestedPage(pub Option<ListWindow>);

impl<S: Sync> FromRequestParts<S> for RequestedPage {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<RequestedPage, Response> {
        match parts
            .headers
            .get(PAGE)
            .map(|token| paging::window(token.as_bytes()))
        {
            Some(None) => {
                let why = format!("{PAGE} must be `first`, or a token from {NEXT_PAGE}");
                Err(refusal(StatusCode::BAD_REQUEST, "InvalidArgument", &why))
            }
            window => Ok(RequestedPage(window.flatten())),
        }
    }
}

impl RequestedPage {
    /// Tells a client that pages where to continue.
    pub fn respond(&self, next: Option<&[u8]>, body: impl IntoResponse) -> Response {
        let next = self.0.as_ref().map(|_| [(NEXT_PAGE, paging::token(next))]);
        (
            [
                (header::CONTENT_TYPE, "application/json"),
                (header::VARY, PAGE),
            ],
            next,
            body,
        )
            .into_response()
    }
}

pub(super) struct JsonPage {
    /// An array or an object.
    json: serde_json::Result<String>,
    next: Option<Bytes>,
    shape: PageShape,
}

#[derive(Clone, Copy, PartialEq)]
enum PageShape {
    Entries,
    /// The entries belong to the array with which the previous entry ends.
    Nested,
    /// Fields of the document itself. Each is an array with entries, and the first may continue the previous page.
    Sections,
}

impl JsonPage {
    pub fn new(entries: &impl Serialize, next: Option<Bytes>) -> JsonPage {
        JsonPage {
            json: serde_json::to_string(entries),
            next,
            shape: PageShape::Entries,
        }
    }

    pub fn sections(self) -> JsonPage {
        JsonPage {
            shape: PageShape::Sections,
            ..self
        }
    }

    pub fn nested(self) -> JsonPage {
        JsonPage {
            shape: PageShape::Nested,
            ..self
        }
    }
}

impl<T: Serialize> From<DirectoryPage<T>> for JsonPage {
    fn from(page: DirectoryPage<T>) -> JsonPage {
        JsonPage::new(&page.items, page.next)
    }
}

/// Joins pages into the document `{"FIELD": ENTRIES}`.
#[derive(Default)]
struct PageJoiner {
    field: &'static str,
    is_open: bool,
    has_entries: bool,
    /// The end of the last entry, which a nested page may yet extend.
    withheld: &'static str,
    /// The sections that have begun.
    sections: BTreeMap<String, IgnoredAny>,
}

impl PageJoiner {
    /// The next part of the document.
    fn add(&mut self, json: &str, is_nested: bool, is_last: bool) -> String {
        let (open, rest) = json.split_at(1);
        let (mut entries, close) = rest.split_at(rest.len() - 1);
        let mut parts = Vec::new();
        if !self.is_open {
            parts.extend(["{\"", self.field, "\":", open]);
        }
        if !entries.is_empty() {
            if !is_nested {
                parts.push(self.withheld);
                (entries, self.withheld) = entries
                    .strip_suffix(ARRAY_END)
                    .map_or((entries, ""), |start| (start, ARRAY_END));
            }
            parts.extend([if self.has_entries { "," } else { "" }, entries]);
            self.has_entries = true;
        }
        if is_last {
            parts.extend([self.withheld, close, "}"]);
        }
        self.is_open = true;
        parts.concat()
    }

    /// Like `add`, for `PageShape::Sections`.
    fn add_sections(&mut self, json: &str, is_last: bool) -> serde_json::Result<String> {
        let mut parts = vec![if self.is_open { "" } else { "{" }];
        if let Some(fields) = json[1..].strip_suffix(ARRAY_END) {
            parts.extend(match fields[1..].split_once("\":[") {
                Some((name, entries)) if self.sections.contains_key(name) => [",", entries],
                _ if self.sections.is_empty() => ["", fields],
                _ => ["],", fields],
            });
            self.sections.append(&mut serde_json::from_str(json)?);
        }
        if is_last {
            parts.push(if self.sections.is_empty() {
                "}"
            } else {
                ARRAY_END
            });
        }
        self.is_open = true;
        Ok(parts.concat())
    }
}

pub(super) type ReadPage =
    Box<dyn Fn(ListWindow) -> BoxFuture<'static, Result<JsonPage, Response>> + Send>;

pub(super) struct PagedList {
    state: HttpState,
    who: Arc<Principal>,
    read: ReadPage,
    joiner: PageJoiner,
}

impl PagedList {
    pub fn new(
        state: HttpState,
        who: Arc<Principal>,
        field: &'static str,
        read: ReadPage,
    ) -> PagedList {
        PagedList {
            state,
            who,
            read,
            joiner: PageJoiner {
                field,
                ..PageJoiner::default()
            },
        }
    }

    /// The text of a page, and where the next one starts.
    async fn part(
        &mut self,
        window: ListWindow,
        is_only: bool,
    ) -> Result<(Bytes, Option<Bytes>), Response> {
        let memory = reserve(&self.state, &self.who, LIST_BYTES).await?;
        let page = (self.read)(window).await?;
        let is_last = is_only || page.next.is_none();
        let text = page.json.and_then(|json| match page.shape {
            PageShape::Sections => self.joiner.add_sections(&json, is_last),
            shape => Ok(self.joiner.add(&json, shape == PageShape::Nested, is_last)),
        });
        let text = text.map_err(|cause| {
            refusal(
                StatusCode::INTERNAL_SERVER_ERROR,
                "InternalError",
                &cause.to_string(),
            )
        })?;
        Ok((until_sent(text.into(), memory), page.next))
    }

    /// Waits out overload and elections, because it is too late to tell the client to retry.
    async fn later_part(&mut self, from: Bytes) -> Result<(Bytes, Option<Bytes>), Response> {
        let started = clock::now();
        loop {
            match self.part(ListWindow::FIRST.at(from.clone()), false).await {
                Err(response)
                    if response.status() == StatusCode::SERVICE_UNAVAILABLE
                        && started.elapsed() < RETRY_FOR => {}
                result => return result,
            }
            clock::sleep(RETRY_DELAY).await;
        }
    }

    pub async fn send(mut self, asked: RequestedPage) -> Response {
        let window = asked.0.clone().unwrap_or(ListWindow::FIRST);
        let (first, next) = match self.part(window, asked.0.is_some()).await {
            Ok(part) => part,
            Err(response) => return response,
        };
        if asked.0.is_some() || next.is_none() {
            return asked.respond(next.as_deref(), first);
        }
        let rest = stream::try_unfold((self, next), |(mut list, next)| async move {
            let Some(from) = next else { return Ok(None) };
            task::yield_now().await;
            match list.later_part(from).await {
                Ok((text, next)) => Ok(Some((text, (list, next)))),
                Err(response) => {
                    tracing::warn!(list = list.joiner.field, status = %response.status(), "a list was aborted because one of its pages failed");
                    Err(io::Error::other("a page of the list failed"))
                }
            }
        });
        asked.respond(
            None,
            Body::from_stream(stream::iter([Ok(first)]).chain(rest)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(pages: &[(&str, bool)]) -> String {
        let mut joiner = PageJoiner {
            field: "f",
            ..PageJoiner::default()
        };
        (1..)
            .zip(pages)
            .map(|(number, (json, is_nested))| joiner.add(json, *is_nested, number == pages.len()))
            .collect()
    }

    #[test]
    fn sections_continue_across_pages() {
        let mut joiner = PageJoiner::default();
        let pages = [
            "{}",
            r#"{"a":[1],"b":[{"c":[]}]}"#,
            "{}",
            r#"{"b":[2]}"#,
            r#"{"c":[3]}"#,
        ];
        let text = pages.map(|page| {
            joiner
                .add_sections(page, page == pages[4])
                .expect("valid JSON")
        });
        assert_eq!(text.concat(), r#"{"a":[1],"b":[{"c":[]},2],"c":[3]}"#);
    }

    #[test]
    fn empty_and_nested_pages_join_into_one_document() {
        assert_eq!(joined(&[("{}", false)]), r#"{"f":{}}"#);
        let flat = ["[]", "[1,2]", "[]", "[3]", "[]"].map(|page| (page, false));
        assert_eq!(joined(&flat), r#"{"f":[1,2,3]}"#);
        let nested = [
            (r#"[{"b":[1]}]"#, false),
            ("[2]", true),
            ("[]", true),
            (r#"[{"b":[]}]"#, false),
        ];
        assert_eq!(joined(&nested), r#"{"f":[{"b":[1,2]},{"b":[]}]}"#);
    }
}
