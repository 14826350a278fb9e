//! Tests the client against a server with scripted responses.
#![allow(clippy::unwrap_used)]

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use minikv_config::{Limits, Secret};
use minikv_server::body::ClientBody;
use minikv_server::connection::Handler;
use minikv_server::listener;
use minikv_server::shutdown::{Stopper, stopper};
use parking_lot::Mutex;

use super::*;

#[derive(Clone, Default)]
struct Scripted(Arc<Mutex<Script>>);

/// The status and body of each remaining response, and the number of responses sent.
type Script = (VecDeque<(u16, &'static str)>, u32);

impl Handler for Scripted {
    type Body = Full<Bytes>;

    async fn answer(
        &self,
        request: Request<ClientBody>,
        _peer: SocketAddr,
    ) -> Response<Full<Bytes>> {
        assert!(request.headers().contains_key("authorization"));
        let _ = request.into_body().collect().await;
        let mut script = self.0.lock();
        script.1 += 1;
        let (status, body) = script.0.pop_front().unwrap_or((200, ""));
        Response::builder()
            .status(status)
            .body(Full::new(Bytes::from_static(body.as_bytes())))
            .unwrap()
    }
}

async fn server(answers: &[(u16, &'static str)]) -> (CliClient, Scripted, Stopper) {
    let script = Scripted::default();
    script.0.lock().0.extend(answers);
    let listener = listener::bind("127.0.0.1:0".parse().unwrap())
        .await
        .unwrap();
    let client = client(&format!("http://{}", listener.local_addr().unwrap()));
    let (stopper, stop) = stopper();
    tokio::spawn(listener::serve(
        listener,
        script.clone(),
        Limits::default(),
        None,
        stop,
    ));
    (client, script, stopper)
}

fn client(endpoint: &str) -> CliClient {
    let keys = ClientCredentials {
        access_key: "AK".into(),
        secret_key: Secret::new("secret"),
        session_token: None,
        from: "the environment (AWS_ACCESS_KEY_ID)".into(),
    };
    let endpoint: Endpoint = endpoint.parse().unwrap();
    let target = ServerConnection {
        s3: endpoint.clone(),
        http: endpoint,
        misses_http: false,
        trust: Trust::default(),
        keys: Some(keys),
        data_dir: PathBuf::from("/nonexistent"),
        region: "us-east-1".to_owned(),
    };
    CliClient::new(target).unwrap()
}

const NO_KEY: &str =
    "<Error><Code>NoSuchKey</Code><Message>The specified key does not exist.</Message></Error>";

#[tokio::test]
async fn server_errors_become_exit_codes() {
    let answers = [
        (404, NO_KEY, Exit::NotFound),
        (
            403,
            "<Error><Code>InvalidAccessKeyId</Code><Message>no</Message></Error>",
            Exit::Denied,
        ),
        (
            412,
            "<Error><Code>PreconditionFailed</Code></Error>",
            Exit::Precondition,
        ),
        (
            409,
            "<Error><Code>BucketNotEmpty</Code></Error>",
            Exit::Precondition,
        ),
        (
            400,
            "<Error><Code>InvalidArgument</Code></Error>",
            Exit::Failure,
        ),
        (507, "", Exit::Failure),
        (
            403,
            "{\"error\":{\"code\":\"AccessDenied\",\"message\":\"root only\"}}",
            Exit::Denied,
        ),
    ];
    let script: Vec<_> = answers
        .iter()
        .map(|(status, body, _)| (*status, *body))
        .collect();
    let (client, _, _stopper) = server(&script).await;
    for (status, body, exit) in answers {
        let failure = client
            .send(ClientCall::new(Method::GET).bucket("b").key("k"))
            .await
            .unwrap_err();
        assert_eq!(failure.exit, exit, "{status} {body}: {}", failure.text());
        if status == 403 && body.starts_with('<') {
            assert!(
                failure.fix.unwrap().contains("AWS_ACCESS_KEY_ID"),
                "says where the wrong key came from"
            );
        }
    }
}

/// After 503 the request is sent again, unless it has a condition.
#[tokio::test]
async fn request_is_retried_when_the_server_is_unavailable() {
    let (client, script, _stopper) = server(&[(503, ""), (503, ""), (200, "")]).await;
    client
        .send(ClientCall::new(Method::PUT).bucket("b").key("k"))
        .await
        .unwrap();
    assert_eq!(script.0.lock().1, 3);

    let (client, script, _stopper) = server(&[(503, ""), (200, "")]).await;
    let conditional = ClientCall::new(Method::PUT)
        .bucket("b")
        .key("k")
        .header_if("if-none-match", Some("*"));
    assert_eq!(
        client.send(conditional).await.unwrap_err().exit,
        Exit::Unavailable
    );
    assert_eq!(script.0.lock().1, 1);
}

/// Exit code 6, and the command that starts a server.
#[tokio::test]
async fn unreachable_server_is_reported_with_a_suggested_fix() {
    let failure = client("http://127.0.0.1:1")
        .send(ClientCall::new(Method::PUT).header_if("x-a", Some("b")))
        .await
        .unwrap_err();
    assert_eq!(failure.exit, Exit::Unavailable);
    assert!(
        failure.text().contains("minikv") && failure.text().contains("--endpoint"),
        "{}",
        failure.text()
    );
}

/// When the server has closed a pooled connection, the next request uses a new one.
#[tokio::test]
async fn closed_connection_is_replaced() {
    let (first, _, stopper) = server(&[]).await;
    first.send(ClientCall::new(Method::GET)).await.unwrap();
    let addr: SocketAddr = first.endpoint.authority().parse().unwrap();
    assert!(stopper.stop(Duration::from_secs(5)).await);
    let (_stopper, stop) = stopper_pair();
    let listener = listener::bind(addr).await.unwrap();
    tokio::spawn(listener::serve(
        listener,
        Scripted::default(),
        Limits::default(),
        None,
        stop,
    ));
    first
        .send(ClientCall::new(Method::GET).header_if("if-match", Some("x")))
        .await
        .unwrap();
}

fn stopper_pair() -> (Stopper, minikv_server::shutdown::Stop) {
    stopper()
}

#[test]
fn any_key_can_be_encoded_in_a_uri() {
    let call = ClientCall::new(Method::GET)
        .bucket("b")
        .key("a b/ä+%?#")
        .query("prefix", "x y&z")
        .query("uploads", "");
    assert_eq!(
        call.uri(),
        "/b/a%20b/%C3%A4%2B%25%3F%23?prefix=x%20y%26z&uploads="
    );
}

/// Otherwise an export would take the bucket for that of another tenant, or of another store.
#[tokio::test]
async fn internal_error_is_not_taken_for_a_server_without_namespaces() {
    let failed = (500, "<Error><Code>InternalError</Code></Error>");
    let (failing, _, _stopper) = server(&[failed; 100]).await;
    let (name, store) = tokio::join!(
        default_bucket::full_name(&failing, "docs"),
        presence::identify(&failing)
    );
    assert!(name.is_err() && store.is_err(), "{name:?} {store:?}");

    let (other_product, _, _stopper) = server(&[(404, "")]).await;
    let name = default_bucket::full_name(&other_product, "docs").await;
    assert_eq!(name.unwrap(), "docs");
}
