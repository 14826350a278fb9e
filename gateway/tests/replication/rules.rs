//! Which rules are accepted, and in which direction they replicate.

use super::side::{Side, until};
use super::signed::Key;
use super::{MARKERS, NO_MARKERS, Pair, document, everything, rule};

/// Objects that one side replicates must not come back to it.
#[test]
fn reverse_rule_is_rejected_and_replicas_are_not_replicated() {
    let pair = Pair::start();
    let (here, there) = (&pair.here, &pair.there);
    here.put("/photos?replication", &everything("away"));
    there.know("back", here);
    let (status, said) = there.s3("PUT", "/photos?replication", &everything("back"));
    assert_eq!(status, 400, "{said}");
    assert!(said.contains("one way"), "{said}");

    // A rule to another bucket is allowed, but replicas are not sent back to it.
    here.make("others");
    let to_others = everything("back").replace("back:photos", "back:others");
    there.put("/photos?replication", &to_others);
    here.put("/photos/from-here", "x");
    until("it is there", || match there.versions("from-here").len() {
        1 => Ok(()),
        _ => Err(pair.status().to_string()),
    });
    there.put("/photos/from-there", "y");
    let (_, others) = until("it is here", || {
        match here.s3("GET", "/others?versions", "") {
            (status, said) if said.contains("from-there") => Ok((status, said)),
            (_, said) => Err(said),
        }
    });
    assert!(!others.contains("from-here"), "{others}");
    let (_, head) = here.send("HEAD", "/photos/from-here", &[], b"");
    assert!(!head.contains("x-amz-replication-status"), "{head}");
}

#[test]
#[ignore = "slow"]
fn delete_markers_travel_one_step_in_a_cycle_of_three_stores() {
    let sides = [Side::start(), Side::start(), Side::start()];
    for (index, side) in sides.iter().enumerate() {
        side.know("next", &sides[(index + 1) % 3]);
        side.put("/photos?replication", &everything("next"));
    }
    let counts = || sides.each_ref().map(|side| side.versions("gone").len());
    for _ in 0..4 {
        sides[0].delete("/photos/gone");
    }
    until("the markers are replicated", || match counts() {
        [_, there, _] if there >= 4 => Ok(()),
        counts => Err(format!("{counts:?}")),
    });
    // Changes to a key are sent in order, so the markers would arrive before this version.
    sides[1].put("/photos/gone", "back");
    until("the version is replicated", || {
        let (status, body) = sides[2].s3("GET", "/photos/gone", "");
        (status == 200).then_some(()).ok_or(body)
    });
    assert_eq!(counts(), [4, 5, 1]);
}

#[test]
fn rules_choose_by_prefix_tag_and_priority() {
    let pair = Pair::start();
    let (here, there) = (&pair.here, &pair.there);
    let tag = "<Tag><Key>class</Key><Value>a</Value></Tag>";
    let rules = [
        rule("in", 1, "<Prefix>in/</Prefix>", MARKERS, "away"),
        rule("tagged", 2, tag, NO_MARKERS, "away"),
        rule("quiet", 3, "<Prefix>in/quiet/</Prefix>", NO_MARKERS, "away"),
    ];
    here.put("/photos?replication", &document(&rules.concat()));
    let (_, shown) = here.s3("GET", "/photos?replication", "");
    for part in [
        tag,
        "<Prefix>in/quiet/</Prefix>",
        "<Priority>3</Priority>",
        "<Role></Role>",
    ] {
        assert!(shown.contains(part), "{part} is missing in {shown}");
    }
    here.put("/photos/out", "x");
    let (status, said) = here.send(
        "PUT",
        "/photos/tagged",
        &[("x-amz-tagging", "class=a")],
        b"x",
    );
    assert_eq!(status, 200, "{said}");
    for key in ["/photos/in/a", "/photos/in/quiet/a"] {
        here.put(key, "x");
        here.delete(key);
    }
    here.put("/photos/in/last", "x");
    until("the last one is there", || {
        match there.versions("in/last").len() {
            1 => Ok(()),
            _ => Err(pair.status().to_string()),
        }
    });
    let names = || -> Vec<String> {
        let versions = there.versions("").into_iter();
        let short = |line: String| line.split(' ').take(2).collect::<Vec<_>>().join(" ");
        versions.map(short).collect()
    };
    let expected = [
        "in/a DeleteMarker",
        "in/a Version",
        "in/last Version",
        "in/quiet/a Version",
        "tagged Version",
    ];
    until("what the rules say is there", || match names() {
        names if names == expected => Ok(()),
        names => Err(format!("{names:?}")),
    });
}

#[test]
fn unsupported_rules_are_rejected_with_the_reason() {
    let pair = Pair::start();
    let (here, there) = (&pair.here, &pair.there);
    let fine = everything("away");
    let with = |old: &str, new: &str| fine.replace(old, new);
    let to = "</Destination>";
    there.run(&["bucket", "create", "plain"]);
    for (rules, says) in [
        (everything("nowhere"), "minikv site add nowhere"),
        (
            with("away:photos", "away:none"),
            "Destination bucket must exist",
        ),
        (
            with("away:photos", "away:plain"),
            "must have versioning enabled",
        ),
        (
            with("arn:minikv:replication::away:photos", "arn:aws:s3:::photos"),
            "minikv site ls",
        ),
        (with("<Priority>1</Priority>", ""), "Priority"),
        (with(MARKERS, ""), "DeleteMarkerReplication"),
        (with("<Filter></Filter>", "<Prefix/>"), "without a Filter"),
        (with(to, "<Account>1</Account></Destination>"), "Account"),
        (
            with(
                to,
                "<Metrics><Status>Enabled</Status></Metrics></Destination>",
            ),
            "Metrics",
        ),
        (
            fine.replacen("Enabled", "enabled", 1),
            "must be Enabled or Disabled",
        ),
        (
            with(MARKERS, &MARKERS.replace("Enabled", "on")),
            "must be Enabled or Disabled",
        ),
        (
            with("<Filter>", "<Prefix>a</Prefix><Filter><Prefix>b</Prefix>"),
            "only one",
        ),
        ("<X/>".to_owned(), "MalformedXML"),
    ] {
        let (status, said) = here.s3("PUT", "/photos?replication", &rules);
        assert_eq!(status, 400, "{rules}: {said}");
        assert!(said.contains(says), "{said} lacks {says}");
    }
    let (status, said) = here.s3("GET", "/photos?replication", "");
    assert_eq!(status, 404, "{said}");
    here.run(&["bucket", "create", "plain"]);
    let (status, said) = here.s3("PUT", "/plain?replication", &fine);
    assert!(
        status == 400 && said.contains("Versioning must be 'Enabled'"),
        "{said}"
    );

    for filter in [
        "<Prefix>in/</Prefix><Filter></Filter>",
        "<Filter><Prefix>in/</Prefix><And><Prefix/></And></Filter>",
    ] {
        here.put("/photos?replication", &with("<Filter></Filter>", filter));
        assert!(
            here.s3("GET", "/photos?replication", "")
                .1
                .contains("<Prefix>in/<")
        );
    }

    // Tools that only know AWS ARNs can also name a site.
    here.put(
        "/photos?replication",
        &with(
            "arn:minikv:replication::away:photos",
            "arn:aws:s3:::away/photos",
        ),
    );
    let off = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
    let (status, said) = here.s3("PUT", "/photos?versioning", off);
    assert!(
        status == 400 && said.contains("replication configuration is present"),
        "{said}"
    );
    let (code, said) = here.fails(&["site", "delete", "away"]);
    assert!(code == 5 && said.contains("photos"), "{said}");
    here.delete("/photos?replication");
    here.run(&["site", "delete", "away"]);
    assert_eq!(here.run(&["site", "ls", "--json"]).trim(), "");
}

/// Only root decides where the server connects, and with which keys.
#[test]
fn user_with_full_bucket_access_cannot_define_a_site() {
    let side = Side::start();
    side.run(&["user", "create", "alice", "--policy", "readwrite"]);
    let made = side.run(&["access-key", "create", "--user", "alice", "--json"]);
    let alice = Key::of(&serde_json::from_str(&made).unwrap());
    // Use the server's own address, so that a failure here cannot connect to any other host.
    let endpoint = format!("http://{}", side.address);
    let site = serde_json::json!({ "endpoint": endpoint, "access_key": "a", "secret_key": "b" });
    let site = &*site.to_string();
    for (method, path, body) in [
        ("PUT", "/admin/v1/sites/own", site),
        ("GET", "/admin/v1/sites", ""),
        ("DELETE", "/admin/v1/sites/own", ""),
        ("POST", "/admin/v1/sites/own/test", ""),
        ("GET", "/admin/v1/replication", ""),
        ("POST", "/admin/v1/replication/photos/resync", ""),
        ("POST", "/admin/v1/replication/photos/dismiss", ""),
    ] {
        let (status, said) = alice.ask(side.server(), method, path, body);
        assert_eq!(status, 403, "{method} {path}: {said}");
    }
}
