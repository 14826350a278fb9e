//! Buckets are replicated to another store even if either side crashes. The tests start both
//! servers on this machine.

use crate::import::relay;
use crate::process;
use crate::process::signed;

mod completeness;
mod deletions;
mod existing;
mod failures;
mod manual;
mod protection;
mod restored;
mod rules;
mod setup;
pub mod side;
mod sites;
mod trial;

use std::time::{Duration, Instant};

use serde_json::Value;
use side::{Side, until};

/// Two servers, each with a versioned bucket `photos`. The second is the first one's site `away`.
struct Pair {
    here: Side,
    there: Side,
}

impl Pair {
    fn start() -> Pair {
        let pair = Pair {
            here: Side::start(),
            there: Side::start(),
        };
        pair.here.know("away", &pair.there);
        pair
    }

    /// Waits until both have the same versions, and returns them.
    fn equal(&self) -> Vec<String> {
        until("both sides are equal", || {
            let (here, there) = (self.here.versions(""), self.there.versions(""));
            match here == there {
                true => Ok(here),
                false => Err(format!(
                    "here {here:#?}\nthere {there:#?}\n{}",
                    self.status()
                )),
            }
        })
    }

    /// Waits until nothing is waiting, and returns the status.
    fn settled(&self) -> Value {
        until("nothing is waiting", || {
            let status = self.status();
            if status["waiting"] == 0 {
                Ok(status)
            } else {
                Err(status.to_string())
            }
        })
    }

    /// Like `settled`, but returns only why versions were skipped.
    fn skipped(&self) -> Vec<String> {
        let status = self.settled();
        assert_eq!(status["failed"], 0, "{status}");
        let reasons = status["skip_reasons"].as_array().unwrap().iter();
        reasons
            .map(|it| format!("{} {}", it["count"], it["reason"].as_str().unwrap()))
            .collect()
    }

    /// The only line of `minikv replication status`.
    fn status(&self) -> Value {
        let lines = self.here.run(&["replication", "status", "--json"]);
        serde_json::from_str(lines.lines().next().unwrap_or("null")).unwrap()
    }
}

/// A rule for `photos`, which names `photos` at a site.
fn rule(id: &str, priority: u32, filter: &str, rest: &str, site: &str) -> String {
    format!(
        "<Rule><ID>{id}</ID><Priority>{priority}</Priority><Status>Enabled</Status><Filter>{filter}</Filter>{rest}\
         <Destination><Bucket>arn:minikv:replication::{site}:photos</Bucket></Destination></Rule>"
    )
}

fn document(rules: &str) -> String {
    format!("<ReplicationConfiguration><Role/>{rules}</ReplicationConfiguration>")
}

const MARKERS: &str = "<DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>";
const NO_MARKERS: &str =
    "<DeleteMarkerReplication><Status>Disabled</Status></DeleteMarkerReplication>";

fn everything(site: &str) -> String {
    document(&rule("all", 1, "", MARKERS, site))
}

#[test]
fn versions_metadata_tags_and_delete_markers_are_equal_on_both_sides() {
    let pair = Pair::start();
    let (here, there) = (&pair.here, &pair.there);
    here.put("/photos?replication", &everything("away"));
    let headers = [
        ("content-type", "image/png"),
        ("cache-control", "no-store"),
        ("x-amz-meta-place", "Zurich"),
        ("x-amz-tagging", "class=a&b%20c=1"),
    ];
    let (status, said) = here.send("PUT", "/photos/in/a%20b+c.png", &headers, b"first");
    assert_eq!(status, 200, "{said}");
    here.put("/photos/in/a%20b+c.png", "second");
    here.put("/photos/empty", "");
    here.put("/photos/gone", "x");
    here.delete("/photos/gone");
    here.delete("/photos/gone");
    here.put("/photos/again", "x");
    here.delete("/photos/again");
    here.put("/photos/again", "y");
    let versions = pair.equal();
    assert_eq!(versions.len(), 9, "{versions:#?}");

    let oldest = there.ids("in/a b+c.png").pop().unwrap();
    let place = format!("/photos/in/a%20b+c.png?versionId={oldest}");
    let (status, answer) = there.send("GET", &place, &[], b"");
    assert_eq!(status, 200);
    for line in [
        "content-type: image/png",
        "cache-control: no-store",
        "x-amz-meta-place: Zurich",
        "x-amz-tagging-count: 2",
        "x-amz-replication-status: REPLICA",
        "\r\n\r\nfirst",
    ] {
        assert!(answer.contains(line), "{line} is missing in {answer}");
    }

    // Later tag changes are replicated, including those of older versions.
    let oldest = here.ids("in/a b+c.png").pop().unwrap();
    let tags = "<Tagging><TagSet><Tag><Key>class</Key><Value>b</Value></Tag></TagSet></Tagging>";
    here.put(
        &format!("/photos/in/a%20b+c.png?tagging&versionId={oldest}"),
        tags,
    );
    let place = place.replace("?", "?tagging&");
    until("the new tags are there", || {
        let (_, said) = there.s3("GET", &place, "");
        match said.contains("<Key>class</Key><Value>b</Value>") && !said.contains("b c") {
            true => Ok(()),
            false => Err(said),
        }
    });
    // A permanently deleted version stays at the destination.
    let newest = here.ids("empty").remove(0);
    here.delete(&format!("/photos/empty?versionId={newest}"));
    here.put("/photos/last", "x");
    until("the last one is there", || {
        match there.versions("last").len() {
            1 => Ok(()),
            _ => Err(pair.status().to_string()),
        }
    });
    assert_eq!(there.versions("empty").len(), 1);
}

/// The second site is offline for a while, and the first is killed in the middle of replicating. In
/// the end, each version exists exactly once.
#[test]
#[ignore = "slow"]
fn offline_site_catches_up_even_after_the_source_is_killed() {
    let mut pair = Pair::start();
    pair.here.put("/photos?replication", &everything("away"));
    pair.here.put("/photos/first", "1");
    pair.equal();
    pair.there.kill();
    for number in 0..40 {
        let key = format!("/photos/k{}", number % 7);
        match number % 5 {
            4 => pair.here.delete(&key),
            _ => pair.here.put(&key, &"x".repeat(number)),
        }
    }
    until("the status says why it waits", || {
        let status = pair.status();
        let is_told = status["error"].is_string() && status["waiting"] == 40;
        match is_told && status["waiting_since"].is_string() {
            true => Ok(()),
            false => Err(status.to_string()),
        }
    });
    pair.there.start_again();
    // Somewhere in the middle.
    until("some have arrived", || {
        match pair.there.versions("k").len() {
            0 => Err(pair.status().to_string()),
            _ => Ok(()),
        }
    });
    pair.here.kill();
    pair.here.start_again();
    pair.here.put("/photos/last", "x");
    let versions = pair.equal();
    assert_eq!(versions.len(), 42, "{versions:#?}");
    until("nothing waits", || {
        let status = pair.status();
        match status["waiting"] == 0 && status["error"].is_null() {
            true => Ok(()),
            false => Err(status.to_string()),
        }
    });
    let metrics = process::all_metrics(pair.here.home.path(), pair.here.server());
    assert!(
        metrics.contains("minikv_replication_lag_seconds{site=\"away\"} 0"),
        "{metrics}"
    );
}

/// `MINIKV_SITE_AWAY` sets the outage in seconds. Meanwhile clients write, and the first server is
/// restarted.
#[test]
#[ignore = "slow"]
fn site_can_be_offline_for_as_long_as_changes_are_kept() {
    let away = std::env::var("MINIKV_SITE_AWAY").map_or(3, |text| text.parse().unwrap());
    let mut pair = Pair::start();
    pair.here.put("/photos?replication", &everything("away"));
    pair.here.put("/photos/first", "1");
    pair.equal();
    pair.there.kill();
    let began = Instant::now();
    for number in 0..300 {
        let key = format!("/photos/k{}", number % 50);
        match number % 5 {
            4 => pair.here.delete(&key),
            _ => pair.here.put(&key, &number.to_string()),
        }
        if number == 150 {
            pair.here.kill();
            pair.here.start_again();
        }
        let due = Duration::from_secs(away) * (number + 1) / 300;
        std::thread::sleep(due.saturating_sub(began.elapsed()));
    }
    let away = began.elapsed();
    pair.there.start_again();
    let back = Instant::now();
    assert_eq!(pair.equal().len(), 301);
    println!(
        "offline for {away:?}: 300 changes arrived within {:?}",
        back.elapsed()
    );
}

/// One single-part object of 65 MiB, and one multipart object. The server is killed during the
/// transfer.
#[test]
#[ignore = "slow"]
fn large_objects_arrive_intact_even_after_a_kill() {
    let mut pair = Pair::start();
    pair.here.run(&["bucket", "compression", "photos", "zstd"]);
    pair.here.put("/photos?replication", &everything("away"));
    let mut large = vec![0u8; 65 << 20];
    let mut state = 1u32;
    for byte in &mut large {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        *byte = (state >> 24) as u8;
    }
    let (status, said) = pair.here.send("PUT", "/photos/one", &[], &large);
    assert_eq!(status, 200, "{said}");
    pair.here.kill();
    pair.here.start_again();
    pair.here
        .upload("/photos/parts", &[&large[..6 << 20], b"the end"]);
    let sum = |side: &Side, key: &str| {
        let headers = [("x-amz-checksum-mode", "ENABLED")];
        let (status, head) = side.send("HEAD", &format!("/photos/{key}"), &headers, b"");
        let lines = head.lines().filter(|line| {
            let names = ["x-amz-checksum-", "content-length"];
            names.iter().any(|name| line.starts_with(name))
        });
        let mut lines: Vec<String> = lines.map(str::to_owned).collect();
        lines.sort_unstable();
        (status, lines)
    };
    for key in ["one", "parts"] {
        let here = sum(&pair.here, key);
        assert_eq!((here.0, here.1.len()), (200, 3), "{here:?}");
        until("it is there", || match sum(&pair.there, key) {
            there if there == here => Ok(()),
            there => Err(format!("{there:?} {}", pair.status())),
        });
    }
    // A multipart object keeps its parts, and therefore its ETag.
    assert_eq!(pair.here.versions("parts"), pair.there.versions("parts"));
}

/// An object that the destination can never accept is listed with the reason, and later objects
/// still arrive.
#[test]
#[ignore = "slow"]
fn permanently_rejected_object_blocks_no_others() {
    let pair = Pair::start();
    let (here, there) = (&pair.here, &pair.there);
    here.put("/photos?replication", &everything("away"));
    // Neither the metadata nor the tags have space for the replica marker.
    let tags: Vec<String> = (0..10).map(|number| format!("{number}=x")).collect();
    let full = "x".repeat(2_040);
    let (status, said) = here.send(
        "PUT",
        "/photos/full",
        &[
            ("x-amz-meta-full", &full),
            ("x-amz-tagging", &tags.join("&")),
        ],
        b"x",
    );
    assert_eq!(status, 200, "{said}");
    here.put("/photos/fine", "x");
    until("the other one is there", || {
        match there.versions("fine").len() {
            1 => Ok(()),
            _ => Err(pair.status().to_string()),
        }
    });
    let status = until("the rejected one is listed", || {
        let status = pair.status();
        match status["failed"] == 1 {
            true => Ok(status),
            false => Err(status.to_string()),
        }
    });
    assert_eq!(status["failures"][0]["key"], "full");
    let why = status["failures"][0]["error"].as_str().unwrap();
    assert!(why.contains("MetadataTooLarge"), "{why}");
    here.put("/photos/later", "x");
    until("later ones arrive", || {
        match there.versions("later").len() {
            1 => Ok(()),
            _ => Err(pair.status().to_string()),
        }
    });
}

#[test]
#[ignore = "slow"]
fn destination_that_was_recreated_without_versioning_loses_no_object() {
    for method in ["PUT", "DELETE"] {
        let pair = Pair::start();
        let (here, there) = (&pair.here, &pair.there);
        here.put("/photos?replication", &everything("away"));
        there.delete("/photos");
        there.run(&["bucket", "create", "photos"]);
        there.put("/photos/a", "the only copy");
        assert!(here.s3(method, "/photos/a", "").0 < 300);
        until("the cause is reported", || {
            let status = pair.status().to_string();
            status
                .contains("versioning is not enabled")
                .then_some(())
                .ok_or(status)
        });
        assert_eq!(there.s3("GET", "/photos/a", "").1, "the only copy");

        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        there.put("/photos?versioning", enabled);
        until("the change arrives", || {
            (there.versions("a").len() == 2)
                .then_some(())
                .ok_or_else(|| pair.status().to_string())
        });
    }
}
