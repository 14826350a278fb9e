//! Serves the console's static files from `gateway/console/`.
//!
//! Always true:
//! * a page loads scripts and styles only from this origin, and connects only to this origin and
//!   the S3 port (Content-Security-Policy);
//! * text is never interpreted as markup, which the browser enforces (Trusted Types).

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::extract::State;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    HOST, IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use minikv_model::object::etag::hex;
use sha2::{Digest, Sha256};

use crate::wire::Path;
use crate::{HttpState, refusal};

macro_rules! files {
    ($($name:literal,)*) => {
        &[$(($name, include_bytes!(concat!("../../../console/", $name)))),*]
    };
}

/// Sorted by name. The test below compares this list with the directory.
const FILES: &[(&str, &[u8])] = files![
    "app.js",
    "icon.svg",
    "index.html",
    "lib/advice.js",
    "lib/api.js",
    "lib/audit-records.js",
    "lib/chart.js",
    "lib/cluster.js",
    "lib/csv.js",
    "lib/dialogs.js",
    "lib/fields.js",
    "lib/findings.js",
    "lib/focus.js",
    "lib/format.js",
    "lib/grants.js",
    "lib/icons.js",
    "lib/keys.js",
    "lib/lifecycle.js",
    "lib/multipart.js",
    "lib/own-access.js",
    "lib/permissions.js",
    "lib/public.js",
    "lib/quota.js",
    "lib/rate-limits.js",
    "lib/remotes.js",
    "lib/replication-status.js",
    "lib/route.js",
    "lib/s3.js",
    "lib/schema.js",
    "lib/sign-in.js",
    "lib/snapshots.js",
    "lib/suspension.js",
    "lib/ui.js",
    "lib/uploads.js",
    "objects/changes.js",
    "objects/contents.js",
    "objects/copy.js",
    "objects/crumbs.js",
    "objects/delete.js",
    "objects/deleted.js",
    "objects/download.js",
    "objects/drop.js",
    "objects/encoding.js",
    "objects/folder.js",
    "objects/listing.js",
    "objects/lock.js",
    "objects/metadata.js",
    "objects/panel.js",
    "objects/picker.js",
    "objects/preview.js",
    "objects/purge.js",
    "objects/rewind-job.js",
    "objects/rewind.js",
    "objects/selection.js",
    "objects/share.js",
    "objects/size.js",
    "objects/subfolders.js",
    "objects/table.js",
    "objects/tags.js",
    "objects/transfer.js",
    "objects/versions.js",
    "objects/viewer.js",
    "overview/capacity.js",
    "overview/health.js",
    "overview/page.js",
    "overview/traffic.js",
    "pages/access-check.js",
    "pages/audit.js",
    "pages/buckets.js",
    "pages/cluster.js",
    "pages/connect.js",
    "pages/create-bucket.js",
    "pages/drives.js",
    "pages/groups.js",
    "pages/keys.js",
    "pages/monthly-usage.js",
    "pages/policies.js",
    "pages/sites.js",
    "pages/tenant-departure.js",
    "pages/tenants.js",
    "pages/usage.js",
    "pages/users.js",
    "pages/webhooks.js",
    "settings/card.js",
    "settings/configuration.js",
    "settings/cors.js",
    "settings/deletion.js",
    "settings/encryption.js",
    "settings/json-text.js",
    "settings/lifecycle-form.js",
    "settings/lifecycle.js",
    "settings/logging.js",
    "settings/notifications.js",
    "settings/object-lock.js",
    "settings/page.js",
    "settings/policy.js",
    "settings/public-access.js",
    "settings/public-statements.js",
    "settings/replication.js",
    "settings/snapshots.js",
    "settings/storage.js",
    "settings/tags.js",
    "settings/versioning.js",
    "settings/website.js",
    "style.css",
    "vendor/htm-preact.js",
    "vendor/htm.js",
    "vendor/preact-hooks.js",
    "vendor/preact.js",
];

/// The zstd level. The files are compressed once, on first request.
const LEVEL: i32 = 12;

struct File {
    kind: &'static str,
    plain: Bytes,
    /// `None`: compressing does not make it shorter.
    zstd: Option<Bytes>,
    hash: String,
}

impl File {
    fn new(name: &str, bytes: &'static [u8]) -> File {
        let zstd = zstd::bulk::compress(bytes, LEVEL).ok();
        File {
            kind: match name.rsplit_once('.').map(|(_, end)| end) {
                Some("html") => "text/html; charset=utf-8",
                Some("css") => "text/css; charset=utf-8",
                Some("js") => "text/javascript; charset=utf-8",
                Some("svg") => "image/svg+xml",
                _ => "text/plain; charset=utf-8",
            },
            plain: Bytes::from_static(bytes),
            zstd: zstd
                .filter(|short| short.len() < bytes.len())
                .map(Bytes::from),
            hash: hex(&Sha256::digest(bytes)[..8]),
        }
    }
}

static READY: LazyLock<BTreeMap<&str, File>> = LazyLock::new(|| {
    let files = FILES.iter();
    files
        .map(|(name, bytes)| (*name, File::new(name, bytes)))
        .collect()
});

pub async fn page(State(state): State<HttpState>, headers: HeaderMap) -> Response {
    answer(&state, &headers, "index.html")
}

pub async fn file(
    State(state): State<HttpState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Response {
    answer(&state, &headers, &name)
}

fn answer(state: &HttpState, headers: &HeaderMap, name: &str) -> Response {
    let Some(file) = READY.get(name) else {
        let words = "the console has no such file";
        return refusal(StatusCode::NOT_FOUND, "NotFound", words);
    };
    let said = |name: HeaderName| {
        let value = headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    };
    let takes_zstd = said(ACCEPT_ENCODING).split(',').any(|one| {
        one.split(';')
            .next()
            .is_some_and(|one| one.trim() == "zstd")
    });
    let short = file.zstd.as_ref().filter(|_| takes_zstd);
    let etag = match short {
        Some(_) => format!("\"{}-zstd\"", file.hash),
        None => format!("\"{}\"", file.hash),
    };
    let mut response = match said(IF_NONE_MATCH).contains(&etag) {
        true => StatusCode::NOT_MODIFIED.into_response(),
        false => short.unwrap_or(&file.plain).clone().into_response(),
    };
    let console = state.console.as_ref();
    let s3 = console.and_then(|console| console.s3.beside(said(HOST)));
    let out = response.headers_mut();
    let fixed = [
        (CONTENT_TYPE, file.kind),
        // Revalidate on every use, so that an upgrade takes effect immediately.
        (CACHE_CONTROL, "no-cache"),
        (VARY, "accept-encoding, host"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        // With `no-referrer`, a form would send `Origin: null`.
        (REFERRER_POLICY, "same-origin"),
        (
            HeaderName::from_static("cross-origin-opener-policy"),
            "same-origin",
        ),
        (
            HeaderName::from_static("cross-origin-resource-policy"),
            "same-origin",
        ),
    ];
    for (name, value) in fixed {
        out.insert(name, HeaderValue::from_static(value));
    }
    let policy = policy(s3.as_deref().unwrap_or_default());
    for (name, value) in [(ETAG, etag), (CONTENT_SECURITY_POLICY, policy)] {
        // Both contain only characters that are valid in headers.
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            out.insert(name, value);
        }
    }
    if short.is_some() {
        out.insert(CONTENT_ENCODING, HeaderValue::from_static("zstd"));
    }
    response
}

/// `s3` is an additional allowed origin for images, media, PDF previews and fetches.
fn policy(s3: &str) -> String {
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self' {s3}; img-src 'self' {s3}; media-src {s3}; \
         frame-src 'self' {s3}; base-uri 'none'; form-action 'self'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    fn below(dir: &Path, root: &Path, found: &mut BTreeSet<String>) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let name = path.strip_prefix(root).unwrap().to_str().unwrap();
            match path.is_dir() {
                true => below(&path, root, found),
                // Type declarations and licenses are not served.
                false if name.ends_with(".d.ts") || name.ends_with(".txt") => {}
                false => drop(found.insert(name.to_owned())),
            }
        }
    }

    #[test]
    fn all_console_files_are_served_and_fit_the_size_budget() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../console");
        let mut there = BTreeSet::new();
        below(&root, &root, &mut there);
        let served: BTreeSet<String> = FILES.iter().map(|(name, _)| (*name).to_owned()).collect();
        assert_eq!(served, there);
        let sizes = READY.values();
        let sent: usize = sizes
            .map(|file| file.zstd.as_ref().unwrap_or(&file.plain).len())
            .sum();
        assert!(sent < 300 << 10, "{sent} bytes");
    }
}
