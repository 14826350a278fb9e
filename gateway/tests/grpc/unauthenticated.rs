//! Features that need no key: health checks, the .proto files and protocol negotiation.

use std::time::Duration;

use futures::{StreamExt, stream};
use minikv_proto::kv::PutResponse;
use tokio::net::TcpStream;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use super::World;
use super::client;
use super::keys::put;

#[tokio::test]
async fn health_and_the_proto_file_are_public() {
    let world = World::start(&[]).await;
    let anonymous = world.client.with_metadata(&[]);
    let mut health = HealthClient::with_origin(anonymous.channel(), anonymous.origin());
    let of = |service: &str| HealthCheckRequest {
        service: service.to_owned(),
    };
    for service in ["", "minikv.kv.v1.KeyValue"] {
        let answer = health.check(of(service)).await.unwrap().into_inner();
        assert_eq!(answer.status(), ServingStatus::Serving);
    }
    let unknown = health.check(of("other")).await.unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound);

    let asked = [
        MessageRequest::ListServices(String::new()),
        MessageRequest::FileContainingSymbol("minikv.kv.v1.KeyValue".to_owned()),
    ];
    let asked = asked.map(|message_request| ServerReflectionRequest {
        message_request: Some(message_request),
        ..ServerReflectionRequest::default()
    });
    let mut reflection =
        ServerReflectionClient::with_origin(anonymous.channel(), anonymous.origin());
    let answers = reflection.server_reflection_info(stream::iter(asked)).await;
    let answers: Vec<_> = answers.unwrap().into_inner().collect().await;
    let mut answers = answers
        .into_iter()
        .map(|answer| answer.unwrap().message_response);
    let Some(Some(MessageResponse::ListServicesResponse(list))) = answers.next() else {
        panic!("no list of services");
    };
    let names: Vec<&str> = list.service.iter().map(|service| &*service.name).collect();
    assert!(names.contains(&"minikv.kv.v1.KeyValue"), "{names:?}");
    assert!(names.contains(&"grpc.health.v1.Health"), "{names:?}");
    let Some(Some(MessageResponse::FileDescriptorResponse(file))) = answers.next() else {
        panic!("no file");
    };
    assert_eq!(file.file_descriptor_proto.len(), 1);

    // A watching load balancer is notified that the server is stopping, and does not block the
    // shutdown.
    let mut changes = health.watch(of("")).await.unwrap().into_inner();
    let first = changes.message().await.unwrap().unwrap();
    assert_eq!(first.status(), ServingStatus::Serving);
    let mut other = health.watch(of("other")).await.unwrap().into_inner();
    let first = other.message().await.unwrap().unwrap();
    assert_eq!(first.status(), ServingStatus::ServiceUnknown);
    let ended = tokio::time::timeout(Duration::from_millis(200), other.message());
    assert!(ended.await.is_err());
    let World { server, home, .. } = world;
    let stopped = tokio::task::spawn_blocking(|| server.stop());
    let last = changes.message().await.unwrap().unwrap();
    assert_eq!(last.status(), ServingStatus::NotServing);
    let (code, took) = stopped.await.unwrap();
    assert!(code == Some(0) && took.as_secs() < 10, "{took:?}");
    drop(home);
}

/// gRPC clients offer only HTTP/2. A client that offers both protocols gets HTTP/1.1.
#[tokio::test]
async fn one_port_speaks_grpc_and_http_over_tls() {
    let world = World::start(&["--tls", "auto"]).await;
    let made = world.client.call::<PutResponse>("Put", put("kv/a", "1"));
    assert_eq!(made.await.unwrap().revision.len(), 16);
    let ca = world.server.ready["ca_cert"].as_str().unwrap();
    for offered in [&["h2", "http/1.1"][..], &["http/1.1"], &[]] {
        let stream = TcpStream::connect(&world.server.http).await.unwrap();
        let stream = client::tls(stream, ca, offered).await;
        let agreed = stream.get_ref().1.alpn_protocol();
        assert_eq!(agreed, (!offered.is_empty()).then_some(&b"http/1.1"[..]));
    }
}
