#![allow(clippy::unwrap_used)]
use super::*;

fn draft() -> Draft {
    Draft {
        status: "Enabled".into(),
        filter: Some(DraftFilter::default()),
        expiration: Some(DraftExpiration {
            days: Some(1),
            ..DraftExpiration::default()
        }),
        ..Draft::default()
    }
}

fn checked(drafts: Vec<Draft>) -> Checked<Lifecycle> {
    let mut made = 0;
    check(drafts, false, || {
        made += 1;
        format!("made-{made}")
    })
}

fn refused(change: impl Fn(&mut Draft)) -> LifecycleError {
    let mut changed = draft();
    change(&mut changed);
    checked(vec![changed]).unwrap_err()
}

fn says(error: LifecycleError) -> (&'static str, String) {
    let code = match &error {
        LifecycleError::Malformed => "MalformedXML",
        LifecycleError::Argument(_) => "InvalidArgument",
        LifecycleError::Request(_) => "InvalidRequest",
        LifecycleError::NotDone(_) => "NotImplemented",
    };
    (code, error.to_string())
}

#[test]
fn missing_rule_ids_are_generated_and_given_ones_kept() {
    let named = Draft {
        id: Some("mine".into()),
        ..draft()
    };
    let rules = checked(vec![draft(), named.clone(), draft()])
        .unwrap()
        .rules;
    let ids: Vec<&str> = rules.iter().map(|rule| rule.id.as_str()).collect();
    assert_eq!(ids, ["made-1", "mine", "made-2"]);
    assert_eq!(
        says(checked(vec![named.clone(), named]).unwrap_err()).0,
        "InvalidArgument"
    );
    assert!(checked(vec![draft(); 1000]).is_ok());
    assert_eq!(
        says(checked(vec![draft(); 1001]).unwrap_err()).0,
        "InvalidRequest"
    );
    assert_eq!(says(checked(vec![]).unwrap_err()).0, "InvalidRequest");
    let long = |n| refused(|draft| draft.id = Some("x".repeat(n)));
    assert_eq!(
        long(256),
        LifecycleError::Argument("ID length should not exceed allowed limit of 255".into())
    );
}

/// Each case has one mistake, and expects S3's code and, where it was recorded, S3's message.
#[test]
fn invalid_rules_get_the_same_errors_as_s3() {
    type Change = fn(&mut Draft);
    fn expiration(draft: &mut Draft) -> &mut DraftExpiration {
        draft.expiration.get_or_insert_default()
    }
    fn filter(draft: &mut Draft) -> &mut DraftFilter {
        draft.filter.get_or_insert_default()
    }
    fn tag(draft: &mut Draft) {
        filter(draft).one.tags = vec![(Some("a".into()), Some("b".into()))];
    }
    fn abort(draft: &mut Draft, days: Option<i32>) {
        draft.abort = Some(DraftAbort { days });
    }
    fn marker(draft: &mut Draft) {
        *expiration(draft) = DraftExpiration {
            marker: Some(true),
            ..DraftExpiration::default()
        };
    }
    let cases: [(Change, &str, &str); 31] = [
        (|d| d.status = "enabled".into(), "MalformedXML", ""),
        (|d| d.filter = None, "MalformedXML", ""),
        (
            |d| d.prefix = Some("".into()),
            "InvalidRequest",
            "Base level prefix cannot be used in Lifecycle V2",
        ),
        (
            |d| d.expiration = None,
            "InvalidRequest",
            "At least one action",
        ),
        (
            |d| *expiration(d) = DraftExpiration::default(),
            "MalformedXML",
            "",
        ),
        (|d| expiration(d).marker = Some(true), "MalformedXML", ""),
        (|d| expiration(d).date_ms = Some(0), "MalformedXML", ""),
        (
            |d| expiration(d).days = Some(0),
            "InvalidArgument",
            "'Days' for Expiration action must be a positive integer",
        ),
        (
            |d| expiration(d).days = Some(-1),
            "InvalidArgument",
            "'Days'",
        ),
        (
            |d| {
                *expiration(d) = DraftExpiration {
                    date_ms: Some(3_600_000),
                    ..Default::default()
                }
            },
            "InvalidArgument",
            "'Date' must be at midnight GMT",
        ),
        (
            |d| {
                *expiration(d) = DraftExpiration {
                    date_ms: Some(-86_400_000),
                    ..Default::default()
                }
            },
            "InvalidArgument",
            "'Date'",
        ),
        (
            |d| {
                d.noncurrent = Some(DraftNoncurrent {
                    days: Some(0),
                    keep: None,
                })
            },
            "InvalidArgument",
            "'NoncurrentDays' for NoncurrentVersionExpiration action must be a positive integer",
        ),
        (
            |d| {
                d.noncurrent = Some(DraftNoncurrent {
                    days: None,
                    keep: None,
                })
            },
            "MalformedXML",
            "",
        ),
        (
            |d| {
                d.noncurrent = Some(DraftNoncurrent {
                    days: Some(1),
                    keep: Some(0),
                })
            },
            "InvalidArgument",
            "'NewerNoncurrentVersions' must be a positive integer",
        ),
        (
            |d| {
                d.noncurrent = Some(DraftNoncurrent {
                    days: Some(1),
                    keep: Some(501),
                })
            },
            "InvalidArgument",
            "'NewerNoncurrentVersions' must be at most",
        ),
        (|d| abort(d, None), "MalformedXML", ""),
        (
            |d| abort(d, Some(0)),
            "InvalidArgument",
            "'DaysAfterInitiation' for AbortIncompleteMultipartUpload action must be a positive integer",
        ),
        (
            |d| {
                abort(d, Some(1));
                tag(d)
            },
            "InvalidRequest",
            "AbortIncompleteMultipartUpload cannot be specified with Tags.",
        ),
        (
            |d| {
                abort(d, Some(1));
                filter(d).one.larger_than = Some(1)
            },
            "InvalidRequest",
            "AbortIncompleteMultipartUpload cannot be specified with Object Size.",
        ),
        (
            |d| {
                marker(d);
                tag(d)
            },
            "InvalidRequest",
            "ExpiredObjectDeleteMarker cannot be specified with Tags.",
        ),
        (
            |d| {
                marker(d);
                filter(d).one.smaller_than = Some(1)
            },
            "InvalidRequest",
            "ExpiredObjectDeleteMarker cannot be specified with Object Size.",
        ),
        (
            |d| {
                filter(d).one = Conditions {
                    prefix: Some("".into()),
                    larger_than: Some(1),
                    ..Default::default()
                }
            },
            "MalformedXML",
            "",
        ),
        (
            |d| filter(d).and = Some(Conditions::default()),
            "MalformedXML",
            "",
        ),
        (
            |d| {
                tag(d);
                filter(d).and = Some(Conditions {
                    larger_than: Some(1),
                    ..Default::default()
                })
            },
            "MalformedXML",
            "",
        ),
        (
            |d| {
                filter(d).and = Some(Conditions {
                    tags: vec![(Some("a".into()), None), (Some("a".into()), None)],
                    ..Default::default()
                })
            },
            "InvalidRequest",
            "Duplicate Tag Keys are not allowed.",
        ),
        (
            |d| {
                filter(d).and = Some(Conditions {
                    tags: vec![(Some("".into()), None)],
                    ..Default::default()
                })
            },
            "MalformedXML",
            "",
        ),
        (
            |d| filter(d).one.smaller_than = Some(0),
            "InvalidRequest",
            "'ObjectSizeLessThan' should be between 1 and 1099511627776000.",
        ),
        (
            |d| filter(d).one.larger_than = Some(-1),
            "InvalidRequest",
            "'ObjectSizeGreaterThan' should be between 0 and 1099511627776000.",
        ),
        (
            |d| {
                filter(d).and = Some(Conditions {
                    larger_than: Some(5),
                    smaller_than: Some(5),
                    ..Default::default()
                })
            },
            "InvalidRequest",
            "'ObjectSizeLessThan' has to be a value greater",
        ),
        (|d| d.transitions = true, "NotImplemented", "Transition"),
        (
            |d| d.noncurrent_transitions = true,
            "NotImplemented",
            "NoncurrentVersionTransition",
        ),
    ];
    for (change, code, words) in cases {
        let (said, message) = says(refused(change));
        assert_eq!(
            (said, message.starts_with(words)),
            (code, true),
            "{message}"
        );
    }
    let long = refused(|draft| filter(draft).one.prefix = Some("p".repeat(1025)));
    assert_eq!(says(long).0, "InvalidArgument");
}

#[test]
fn legacy_prefix_rules_are_accepted() {
    let old = |prefix: &str| Draft {
        filter: None,
        prefix: Some(prefix.into()),
        ..draft()
    };
    let rules = checked(vec![old("a/"), old("b/")]).unwrap().rules;
    assert_eq!(rules[0].filter.form, FilterForm::Prefix);
    assert_eq!(rules[0].filter.prefix.as_deref(), Some("a/"));
    let (code, message) = says(checked(vec![old("a/"), old("b"), old("")]).unwrap_err());
    assert_eq!(code, "InvalidRequest");
    assert_eq!(
        message,
        "Found overlapping prefixes '' and 'a/' for same action type 'Expiration'"
    );
    let mixed = says(checked(vec![old("a/"), draft()]).unwrap_err());
    assert_eq!(mixed.1, "Filter element can only be used in Lifecycle V2.");
    let mut newer = old("a");
    newer.noncurrent = Some(DraftNoncurrent {
        days: Some(1),
        keep: Some(1),
    });
    assert_eq!(
        says(checked(vec![newer]).unwrap_err()).1,
        "NewerNoncurrentVersions element can only be used in Lifecycle V2."
    );
}
