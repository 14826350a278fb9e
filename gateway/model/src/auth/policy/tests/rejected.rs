//! Policies that are rejected, with the position and advice in each error.

use super::*;

#[track_caller]
fn error(text: &[u8], kind: PolicyKind<'_>) -> String {
    Policy::parse(text, kind).unwrap_err().to_string()
}

/// A policy of bucket `photos` whose statement differs in one element, on line 2.
fn with(element: &str, value: &str) -> String {
    let mut elements = vec![
        ("Effect", r#""Allow""#),
        ("Principal", r#""*""#),
        ("Action", r#""s3:GetObject""#),
        ("Resource", r#""arn:aws:s3:::photos/*""#),
    ];
    elements.retain(|(name, _)| *name != element);
    if !value.is_empty() {
        elements.insert(0, (element, value));
    }
    let elements: Vec<String> = elements
        .iter()
        .map(|(name, value)| format!("\"{name}\": {value}"))
        .collect();
    format!(
        "{{\"Version\": \"2012-10-17\", \"Statement\": [\n{{{}}}]}}",
        elements.join(", ")
    )
}

#[test]
fn invalid_statement_is_rejected_with_its_position() {
    let table = [
        (
            "Effect",
            "",
            "Missing required field Effect: line 2, column 1: add \"Effect\" to this statement",
        ),
        (
            "Effect",
            r#""allow""#,
            "Invalid effect: allow: line 2, column 12: write \"Allow\" or \"Deny\"",
        ),
        (
            "Action",
            "",
            "Missing required field Action: line 2, column 1: ",
        ),
        (
            "Action",
            r#""s3:GetObjekt""#,
            "Policy has invalid action: line 2, column 12: \"s3:GetObjekt\" is unknown; did you mean s3:GetObject?",
        ),
        (
            "Action",
            r#"["s3:GetObject", "s3:Fetch*"]"#,
            "Policy has invalid action: line 2, column 29: \"s3:Fetch*\" is unknown; ",
        ),
        (
            "Action",
            r#""s3:GetEverythingThereIs""#,
            "Policy has invalid action: ",
        ),
        (
            "Action",
            r#""ec2:RunInstances""#,
            "Policy has invalid action: line 2, column 12: \"ec2:RunInstances\" belongs to a service that minikv does not have",
        ),
        (
            "Action",
            r#""minikv:ManageUsers""#,
            "Policy has invalid action: line 2, column 12: \"minikv:ManageUsers\" does not apply to buckets",
        ),
        (
            "Action",
            "[]",
            "Policy has invalid action: line 2, column 12: ",
        ),
        (
            "Action",
            "7",
            "Policy has invalid action: line 2, column 12: ",
        ),
        (
            "Action",
            r#""s3:ListBucket""#,
            "Action does not apply to any resource(s) in statement: line 2, column 12: this action applies to the bucket: add \"arn:aws:s3:::photos\" to Resource",
        ),
        ("Resource", "", "Missing required field Resource: "),
        (
            "Resource",
            r#""arn:aws:s3:::other/*""#,
            "Policy has invalid resource: line 2, column 14: \"arn:aws:s3:::other/*\" is not in this bucket; write \"arn:aws:s3:::photos\"",
        ),
        (
            "Resource",
            r#""arn:aws:s3:::photos2""#,
            "Policy has invalid resource: ",
        ),
        (
            "Resource",
            r#""photos/*""#,
            "Policy has invalid resource: line 2, column 14: \"photos/*\" is not an S3 resource; write \"arn:aws:s3:::BUCKET\"",
        ),
        (
            "Resource",
            r#""arn:aws:s3:::photos""#,
            "Action does not apply to any resource(s) in statement: line 2, column 84: this action applies to objects: ",
        ),
        (
            "Resource",
            r#""arn:aws:s3:::photos/${aws:usrname}""#,
            "Policy has an invalid variable: line 2, column 14: \"aws:usrname\" is unknown; did you mean aws:username?",
        ),
        (
            "Resource",
            r#""arn:aws:s3:::photos/${aws:username""#,
            "Policy has an invalid variable: ",
        ),
        (
            "Resource",
            r#""arn:aws:s3:::photos/${aws:username, x}""#,
            "Policy has an invalid variable: line 2, column 14: write the default value in single quotes: ${aws:username, 'value'}",
        ),
        ("Principal", "", "Missing required field Principal: "),
        (
            "Principal",
            r#""ann""#,
            "Invalid principal in policy: line 2, column 15: write \"*\"",
        ),
        (
            "Principal",
            r#"{"Service": "cloudtrail.amazonaws.com"}"#,
            "Invalid principal in policy: line 2, column 16: minikv does not support Service principals",
        ),
        (
            "Principal",
            r#"{"Federated": "graph.facebook.com"}"#,
            "Invalid principal in policy: line 2, column 16: minikv does not support Federated principals",
        ),
        (
            "Principal",
            r#"{"AWS": "arn:aws:iam::000000000007:user/*"}"#,
            "Invalid principal in policy: line 2, column 23: \"arn:aws:iam::000000000007:user/*\" has a wildcard",
        ),
        (
            "Principal",
            r#"{"AWS": "arn:aws:iam::000000000007:role/x"}"#,
            "Invalid principal in policy: line 2, column 23: minikv does not support roles or groups",
        ),
        (
            "Principal",
            r#"{"AWS": "arn:aws:iam::7:root"}"#,
            "Invalid principal in policy: ",
        ),
        (
            "NotPrincipal",
            r#""*""#,
            "Invalid policy syntax: line 2, column 18: a statement has Principal or NotPrincipal, not both",
        ),
        ("NotAction", r#""s3:*""#, "Invalid policy syntax: "),
        (
            "Conditions",
            "{}",
            "Unknown field \"Conditions\": line 2, column 2: did you mean Condition?",
        ),
        (
            "Condition",
            r#"{"StringEqual": {"s3:prefix": "a"}}"#,
            "Invalid Condition type : StringEqual: line 2, column 16: \"StringEqual\" is unknown; did you mean StringEquals?",
        ),
        (
            "Condition",
            r#"{"NullIfExists": {"s3:prefix": "true"}}"#,
            "Invalid Condition type : NullIfExists: ",
        ),
        (
            "Condition",
            r#"{"StringEquals": {"aws:SourceIP4": "a"}}"#,
            "Policy has an invalid condition key: line 2, column 33: \"aws:SourceIP4\" is unknown; did you mean aws:SourceIp?",
        ),
        (
            "Condition",
            r#"{"StringEquals": {"s3:ExistingObjectTag/": "a"}}"#,
            "Policy has an invalid condition key: ",
        ),
        (
            "Condition",
            r#"{"IpAddress": {"aws:SourceIp": "10.0.0/8"}}"#,
            "Invalid IP address in Conditions: line 2, column 46: \"10.0.0/8\" is not an address",
        ),
        (
            "Condition",
            r#"{"IpAddress": {"aws:SourceIp": "10.0.0.0/33"}}"#,
            "Invalid IP address in Conditions: ",
        ),
        (
            "Condition",
            r#"{"NumericEquals": {"s3:max-keys": "ten"}}"#,
            "Invalid value in Conditions: ",
        ),
        (
            "Condition",
            r#"{"DateLessThan": {"aws:CurrentTime": "2026-13-01"}}"#,
            "Invalid value in Conditions: ",
        ),
        (
            "Condition",
            r#"{"Bool": {"aws:SecureTransport": "yes"}}"#,
            "Invalid value in Conditions: ",
        ),
        (
            "Condition",
            r#"{"ArnLike": {"aws:PrincipalArn": "ann"}}"#,
            "Invalid value in Conditions: ",
        ),
        (
            "Condition",
            r#"{"StringEquals": {"s3:prefix": null}}"#,
            "Invalid value in Conditions: ",
        ),
        (
            "Condition",
            r#"{"StringEquals": {"s3:prefix": []}}"#,
            "Invalid value in Conditions: ",
        ),
        (
            "Condition",
            r#"{"StringEquals": "s3:prefix"}"#,
            "Invalid Condition: ",
        ),
        (
            "Condition",
            r#"{"StringLike": {"s3:prefix": "a/*"}}"#,
            "Conditions do not apply to combination of actions and resources in statement: line 2, column 100: only listings have s3:prefix",
        ),
        (
            "Sid",
            "1",
            "Invalid policy syntax: line 2, column 9: write Sid as a string",
        ),
    ];
    for (element, value, start) in table {
        let error = error(
            with(element, value).as_bytes(),
            PolicyKind::Bucket("photos"),
        );
        assert!(
            error.starts_with(start),
            "{element} {value}\n{error}\n{start}"
        );
    }
}

#[test]
fn invalid_document_is_rejected_with_its_position() {
    let table = [
        (
            "",
            "Policies must be valid JSON and the first byte must be '{'",
        ),
        (
            "[]",
            "Policies must be valid JSON and the first byte must be '{'",
        ),
        (
            "{",
            "This policy contains invalid Json: line 1, column 1: EOF while parsing an object",
        ),
        ("{}", "Missing required field Statement: line 1, column 1: "),
        (
            "{\"Statement\": []}",
            "Could not parse the policy: Statement is empty!: line 1, column 15: ",
        ),
        (
            "{\"Statement\": 7}",
            "Invalid policy syntax: line 1, column 15: ",
        ),
        (
            "{\n  \"Version\": \"2012-10-18\"}",
            "The policy must contain a valid version string: line 2, column 14: ",
        ),
        (
            "{\"Id\": \"a\",\n\"Id\": \"b\"}",
            "This policy contains invalid Json: line 2, column 1: \"Id\" appears more than once",
        ),
        (
            "{\"Statment\": []}",
            "Unknown field \"Statment\": line 1, column 2: did you mean Statement?",
        ),
        (
            "{\"Id\": [[[[[[[[[[[]]]]]]]]]]]}",
            "This policy contains invalid Json: line 1, column 16: it is nested deeper",
        ),
        (
            "{\"Id\": \"\\ud800\"}",
            "This policy contains invalid Json: ",
        ),
        (
            "{\"Id\": \"a\",}",
            "This policy contains invalid Json: line 1, column 11: remove this trailing comma",
        ),
        (
            "{\"Statement\": [1,\n ]}",
            "This policy contains invalid Json: line 1, column 17: remove this trailing comma",
        ),
    ];
    for (text, start) in table {
        let error = error(text.as_bytes(), PolicyKind::User);
        assert!(error.starts_with(start), "{text}\n{error}\n{start}");
    }
}

#[test]
fn policy_is_limited_to_20_kb() {
    let mut text = with("Sid", r#""a""#).into_bytes();
    text.resize(LONGEST, b' ');
    assert!(Policy::parse(&text, PolicyKind::Bucket("photos")).is_ok());
    text.push(b' ');
    assert!(
        error(&text, PolicyKind::Bucket("photos"))
            .starts_with("Policy exceeds the maximum allowed document size")
    );
}

#[test]
fn allow_with_not_principal_is_rejected() {
    let text = with("Principal", "").replace(
        "\"Action\"",
        "\"NotPrincipal\": {\"AWS\": \"000000000007\"}, \"Action\"",
    );
    let error = error(text.as_bytes(), PolicyKind::Bucket("photos"));
    assert!(
        error.starts_with("Allow with NotPrincipal is not allowed: "),
        "{error}"
    );
}

#[test]
fn user_policy_with_a_principal_is_rejected() {
    let error = error(with("Sid", r#""a""#).as_bytes(), PolicyKind::User);
    assert!(
        error.starts_with("Policy document should not specify a principal: "),
        "{error}"
    );
}

/// Notepad writes a byte-order mark and CRLF line endings.
#[test]
fn policy_saved_on_windows_is_accepted() {
    let text = format!("\u{feff}{}", with("Sid", r#""a""#).replace('\n', "\r\n"));
    let policy = Policy::parse(text.as_bytes(), PolicyKind::Bucket("photos")).unwrap();
    assert_eq!(
        ask(&policy, ann(), Action::GetObject, key("a"), &[]),
        PolicyVerdict::Allow(0)
    );
    assert!(policy.text().starts_with('{'));
}

/// AWS has more actions and keys than minikv uses.
#[test]
fn policies_written_for_aws_are_accepted() {
    for action in [
        "s3:GetObjectTorrent",
        "s3:ReplicateObject",
        "s3:GetObjectVersionForReplication",
    ] {
        let text = with("Action", &format!("{action:?}"));
        Policy::parse(text.as_bytes(), PolicyKind::Bucket("photos")).unwrap();
    }
    let condition = r#"{"Bool": {"aws:SecureTransport": false}, "StringNotEquals": {"aws:SourceVpce": "vpce-1"},
                        "NumericLessThan": {"s3:TlsVersion": 1.2}}"#;
    Policy::parse(
        with("Condition", condition).as_bytes(),
        PolicyKind::Bucket("photos"),
    )
    .unwrap();
}
