//! The web console: its pages, and the endpoints that only it uses.
//!
//! ```text
//!   GET /                                     the page                                        public (`files`)
//!   GET /console/FILE                         its assets
//!   GET POST DELETE /console/v1/session       current session; sign in, sign out              (`session`)
//!   /console/v1/providers/…, /oauth_callback  sign-in through an identity provider            (`single_sign_on`)
//!   POST /console/v1/sign                     signs a request that the page sends to the S3 port
//!   POST /console/v1/links/BUCKET/KEY         a link to share                                 (`sign`)
//!   POST /console/v1/archives/BUCKET          a ZIP download                                  (`archive`)
//!   GET /console/v1/ca.pem                    the CA of `--tls auto`                          public (`authority`)
//!   GET /console/v1/buckets                   the buckets that the session may use            (`buckets`)
//!   GET /console/v1/deletable/BUCKET          whether it can delete all of a bucket
//!   GET /console/v1/rights                    what the session may do with a bucket           (`rights`)
//!   GET /console/v1/public-access[/BUCKET]    which buckets are public                        (`public_access`)
//!   POST /console/v1/public-access/BUCKET     what is public, now or with a draft policy
//!   GET /console/v1/clients                   settings for other clients                      (`clients`)
//! ```
//! For everything else, the console is an ordinary client of `/admin/v1/` and the S3 port.
//!
//! Always true:
//! * objects are served from the S3 port's origin, and from this one only inside a ZIP file, so an
//!   HTML object has no privileges here;
//! * a session can never do more than its access key.

mod archive;
mod authority;
mod buckets;
mod clients;
mod files;
mod public_access;
mod rights;
pub mod session;
mod sign;
pub mod single_sign_on;
pub mod zip_stream;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};
use minikv_http::routing::other_methods;
pub use minikv_http::state::Console;

use super::{HttpState, audit_record};

const MAX_BODY_BYTES: usize = 64 << 10;

pub fn routes(state: &HttpState) -> Router<HttpState> {
    let recorded = Router::new()
        .route(
            "/console/v1/session",
            get(session::show)
                .post(session::sign_in)
                .delete(session::sign_out),
        )
        .route("/console/v1/links/{bucket}/{*key}", post(sign::link))
        .route(
            "/console/v1/archives/{bucket}",
            post(archive::download).layer(DefaultBodyLimit::max(archive::MAX_FORM_BYTES)),
        )
        .route(
            "/console/v1/providers/{provider}/session",
            post(single_sign_on::console_session),
        )
        .route(
            "/console/v1/providers/{provider}/credentials",
            post(single_sign_on::credentials),
        )
        .layer(from_fn_with_state(state.clone(), audit_record::record));
    Router::new()
        .route("/", get(files::page))
        .route("/console/{*file}", get(files::file))
        .route("/console/v1/sign", post(sign::sign))
        .route("/console/v1/ca.pem", authority::download(state))
        .route("/console/v1/buckets", get(buckets::usable))
        .route("/console/v1/deletable/{bucket}", get(buckets::deletable))
        .route("/console/v1/rights", get(rights::rights))
        .route("/console/v1/public-access", get(public_access::of_all))
        .route(
            "/console/v1/public-access/{bucket}",
            get(public_access::of_bucket).post(public_access::explain),
        )
        .route("/console/v1/clients", get(clients::clients))
        .route("/console/v1/providers", get(single_sign_on::choices))
        .route(
            "/console/v1/providers/{provider}/authorize",
            post(single_sign_on::authorize),
        )
        .route(single_sign_on::CALLBACK, get(single_sign_on::callback))
        .merge(recorded)
        .method_not_allowed_fallback(other_methods)
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
}
