#![allow(clippy::unwrap_used)]
use http_body_util::BodyExt;
use minikv_model::object::record::ContentHeaders;
use minikv_service::ops::OpError;

use super::*;

fn text(response: Response<ReplyBody>) -> String {
    let bytes = futures::executor::block_on(response.into_body().collect())
        .unwrap()
        .to_bytes();
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn error_has_the_request_id_in_header_and_body() {
    let id = RequestId::next();
    let error = WireError::from(OpError::NoSuchKey {
        key: "a<&>\u{1}\"".into(),
        marker: None,
    });
    let response = error.render(id, "/bucket/a", true);
    assert_eq!(response.status(), 404);
    assert_eq!(
        response.headers()["x-amz-request-id"].to_str().unwrap(),
        id.to_string()
    );
    assert_eq!(
        response.headers()["x-amz-id-2"].to_str().unwrap(),
        id.host_id()
    );
    let xml = text(response);
    assert!(
        xml.contains("<Code>NoSuchKey</Code><Message>The specified key does not exist.</Message>"),
        "{xml}"
    );
    assert!(
        xml.contains("<Key>a&lt;&amp;&gt;\u{fffd}&quot;</Key>"),
        "{xml}"
    );
    assert!(xml.contains(&format!(
        "<RequestId>{id}</RequestId><HostId>{}</HostId>",
        id.host_id()
    )));
}

#[test]
fn head_and_304_responses_have_no_body() {
    let id = RequestId::next();
    let error = || {
        WireError::from(OpError::NoSuchKey {
            key: "a".into(),
            marker: None,
        })
    };
    assert_eq!(text(error().render(id, "/", false)), "");
    let error = OpError::NotModified {
        etag: "e".into(),
        modified_ms: 0,
        version: None,
        headers: Box::new(ContentHeaders {
            expires: Some("0".into()),
            ..ContentHeaders::default()
        }),
    };
    let response = WireError::from(error).render(id, "/", true);
    assert_eq!(
        (
            response.status().as_u16(),
            response.headers()["etag"].to_str().unwrap()
        ),
        (304, "\"e\"")
    );
    assert_eq!(response.headers()["expires"], "0");
    assert_eq!(text(response), "");
}

#[test]
fn s3s_errors_are_translated() {
    let xml = b"<?xml version=\"1.0\"?><Error><Code>InvalidArgument</Code><Message>a &lt; b</Message></Error>";
    let error = from_s3s(StatusCode::BAD_REQUEST, xml);
    assert_eq!(
        (error.code, error.message.as_str()),
        ("InvalidArgument", "a < b")
    );
    assert_eq!(
        from_s3s(StatusCode::INTERNAL_SERVER_ERROR, b"x").code,
        "InternalError"
    );
    assert_eq!(
        from_s3s(StatusCode::BAD_REQUEST, b"<Code>Weird</Code>").code,
        "InvalidRequest"
    );
}

/// SDKs act on these statuses: they retry 503, but not 507 or 403.
#[test]
fn core_errors_map_to_the_statuses_that_sdks_expect() {
    for (error, code, status) in [
        (OpError::NoRoom("x".into()), "InsufficientStorage", 507),
        (OpError::Unavailable("x".into()), "ServiceUnavailable", 503),
        (OpError::Unknown("x".into()), "ServiceUnavailable", 503),
        (OpError::SlowDown("x".into()), "SlowDown", 503),
        (OpError::QuotaExceeded, "QuotaExceeded", 403),
        (
            OpError::Damaged {
                object: "b/k".into(),
                what: "x".into(),
            },
            "InternalError",
            500,
        ),
    ] {
        let error = WireError::from(error);
        assert_eq!((error.code, error.status.as_u16()), (code, status));
    }
    let damaged = WireError::from(OpError::Damaged {
        object: "b/k".into(),
        what: "x".into(),
    });
    assert!(text(damaged.render(RequestId::next(), "/b/k", true)).contains("b/k is damaged"));
}
