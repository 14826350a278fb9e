//! Which buckets and folders the console offers to users with narrow policies.

use serde_json::{Value, json};

use super::{Page, ok, start, user};

fn allow(action: &str, path: &str) -> Value {
    json!({ "Effect": "Allow", "Action": action, "Resource": format!("arn:aws:s3:::{path}") })
}

fn with(mut statement: Value, element: &str, value: Value) -> Value {
    statement[element] = value;
    statement
}

fn policy(statements: &[Value]) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

#[test]
fn user_is_shown_only_the_buckets_and_folders_that_it_may_use() {
    let (home, server, root) = start();
    let put = |path: &str, body: &str| {
        let (status, text) = root.send(&server.s3, "s3", "PUT", path, body.as_bytes());
        assert!(status < 300, "{text}");
    };
    for bucket in ["drop", "homes", "hidden", "public", "team-a", "team-b"] {
        put(&format!("/{bucket}"), "");
    }
    let public = with(allow("s3:GetObject", "public/*"), "Principal", json!("*"));
    put("/public?policy=", &policy(&[public]));
    let own_folder = json!({ "StringLike": { "s3:prefix": "home/${aws:username}/*" } });
    let statements = [
        allow("s3:GetBucketLocation", "*"),
        allow("s3:PutObject", "drop/in/*"),
        allow("s3:*", "missing"),
        allow("s3:*", "team-*"),
        with(allow("s3:*", "team-b"), "Effect", json!("Deny")),
        with(allow("s3:ListBucket", "homes"), "Condition", own_folder),
    ];
    let file = home.path().join("narrow.json");
    std::fs::write(&file, policy(&statements)).unwrap();
    ok(
        home.path(),
        &["policy", "put", "narrow", file.to_str().unwrap()],
    );
    let page = Page::sign_in(&server, &user(&home, "anna", "narrow"));

    let listed = page.ask("GET", "/console/v1/buckets", "").json();
    let names: Vec<_> = listed["buckets"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["drop", "homes", "team-a"]);
    let writer = Page::sign_in(&server, &user(&home, "camera", "writeonly"));
    assert_eq!(
        writer.ask("GET", "/console/v1/buckets", "").json(),
        json!({ "buckets": [] })
    );
    let denied = with(allow("s3:ListAllMyBuckets", "*"), "Effect", json!("Deny"));
    std::fs::write(&file, policy(&[allow("s3:PutObject", "team-*/*"), denied])).unwrap();
    ok(
        home.path(),
        &["policy", "put", "blind", file.to_str().unwrap()],
    );
    let blind = Page::sign_in(&server, &user(&home, "ben", "blind"));
    assert_eq!(
        blind.ask("GET", "/console/v1/buckets", "").json(),
        json!({ "buckets": [] })
    );
    for (bucket, folders) in [
        ("homes", json!(["home/anna/"])),
        ("drop", json!(["in/"])),
        ("hidden", Value::Null),
    ] {
        let rights = page.ask("GET", &format!("/console/v1/rights?bucket={bucket}"), "");
        assert_eq!(rights.json()["folders"], folders, "{bucket}");
    }
}
