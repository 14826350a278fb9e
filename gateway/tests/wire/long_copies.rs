//! Copies on a slow disk, in simulated time.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use minikv_base::env::clock;
use minikv_sim as sim;
use minikv_sim::{Latency, SimDisk};

use crate::wire::encryption::{Kind, copying, writing};
use crate::wire::world::{Call, Reply, World, md5_hex};

/// The shortest default among common SDKs. That of boto3 is 60 s.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const CONTENT: &str = "content";

pub fn set_fsync_time(disk: &SimDisk, time: Duration) {
    let write = Duration::from_millis(1);
    disk.set_latency(Latency {
        write: (write, write),
        sync: (time, time),
    });
}

/// Sends a request while each fsync takes `seconds`. Fails if the client would time out.
async fn send_slowly(world: &World, disk: &SimDisk, seconds: u64, call: Call<'_>) -> Reply {
    let (request, body) = call.build();
    let request = request.map(|()| Full::new(Bytes::from(body.concat())));
    let (began, fsync_time) = (clock::now(), Duration::from_secs(seconds));
    set_fsync_time(disk, fsync_time);
    let response = clock::timeout(READ_TIMEOUT, world.service.handle(request)).await;
    let (head, mut body) = response.expect("the client timed out").into_parts();
    let mut received = Vec::new();
    loop {
        let frame = clock::timeout(READ_TIMEOUT, body.frame()).await;
        let Some(frame) = frame.expect("the client timed out") else {
            break;
        };
        received.extend_from_slice(frame.unwrap().data_ref().unwrap());
    }
    assert!(began.elapsed() >= fsync_time, "the request was not slow");
    // Let the last slow fsync end.
    set_fsync_time(disk, Duration::from_millis(1));
    clock::sleep(fsync_time).await;
    Reply {
        status: head.status.as_u16(),
        headers: head.headers,
        body: received.into(),
        broken: false,
        api: "",
    }
}

/// Returns the responses to CopyObject and UploadPartCopy.
fn copy_with_fsyncs_of(seconds: u64) -> [Reply; 2] {
    let copying_slowly = async move {
        let disk = SimDisk::new(1);
        set_fsync_time(&disk, Duration::from_millis(1));
        let world = World::on_simulated_disk(&disk).await;
        world.versioning("Enabled").await;
        world.store("/bucket/source", CONTENT).await;
        let copy_to = |uri: &str| copying(world.put(uri), "/bucket/source", Kind::Plain);

        let copy = writing(copy_to("/bucket/copy"), Kind::S3);
        let copied = send_slowly(&world, &disk, seconds, copy).await;

        let created = world.post("/bucket/parts?uploads").send().await;
        let upload = format!("/bucket/parts?uploadId={}", created.one("UploadId"));
        let copy = copy_to(&format!("{upload}&partNumber=1"));
        let part = send_slowly(&world, &disk, seconds, copy).await;

        let list = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
            md5_hex(CONTENT.as_bytes())
        );
        assert_eq!(world.post(&upload).body(list).send().await.status, 200);

        for uri in ["/bucket/copy", "/bucket/parts"] {
            assert_eq!(world.get(uri).send().await.text(), CONTENT);
        }
        world.stop().await;
        [copied, part]
    };
    sim::run(1, Box::pin(copying_slowly))
}

#[test]
fn copies_that_take_over_a_minute_do_not_time_out() {
    for reply in copy_with_fsyncs_of(70) {
        let text = reply.text();
        assert_eq!(reply.status, 200, "{text}");
        assert!(text.starts_with("<?xml"), "{text}");
        assert_eq!(text.matches("<?xml").count(), 1, "{text}");
        assert_eq!(reply.all("ETag").len(), 1, "{text}");
    }
}

#[test]
fn copies_that_take_a_few_seconds_keep_their_headers() {
    let [copied, part] = copy_with_fsyncs_of(4);
    assert_eq!(copied.header("x-amz-server-side-encryption"), "AES256");
    assert_ne!(copied.header("x-amz-version-id"), "");
    assert_ne!(part.header("x-amz-copy-source-version-id"), "");
}
