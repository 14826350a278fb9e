use super::*;

fn is_public(principal: &str, condition: &str) -> bool {
    of_bucket(&format!(
        r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "Allow", "Principal": {principal}, "Action": "s3:PutObject",
            "Resource": "*", "Condition": {{{condition}}}}}}}"#
    ))
    .is_public()
}

#[test]
fn policy_is_public_as_aws_defines_it() {
    assert!(is_public(r#""*""#, ""));
    assert!(is_public(r#"{"AWS": ["000000000007", "*"]}"#, ""));
    assert!(!is_public(r#"{"AWS": "000000000007"}"#, ""));
    let table = [
        (r#""StringLike": {"aws:SourceVpc": "vpc-*"}"#, true),
        (
            r#""StringEquals": {"aws:SourceVpc": "vpc-91237329"}"#,
            false,
        ),
        (
            r#""StringEqualsIfExists": {"aws:SourceVpc": "vpc-91237329"}"#,
            true,
        ),
        (
            r#""StringNotEquals": {"aws:SourceVpc": "vpc-91237329"}"#,
            true,
        ),
        (
            r#""ForAllValues:StringEquals": {"aws:PrincipalOrgID": "o-1"}"#,
            true,
        ),
        (r#""StringEquals": {"aws:userid": "${aws:userid}"}"#, true),
        (r#""StringEquals": {"aws:userid": "anonymous"}"#, true),
        (
            r#""StringLike": {"aws:Referer": "https://example.com/"}"#,
            true,
        ),
        (
            r#""ArnEquals": {"aws:PrincipalArn": "arn:aws:iam::000000000007:user/ann"}"#,
            false,
        ),
        (
            r#""ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/ann"}"#,
            true,
        ),
        (r#""IpAddress": {"aws:SourceIp": "10.0.0.0/32"}"#, false),
        (r#""IpAddress": {"aws:SourceIp": "54.0.0.0/8"}"#, false),
        (r#""IpAddress": {"aws:SourceIp": "0.0.0.0/1"}"#, true),
        (
            r#""IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "2000::/31"]}"#,
            true,
        ),
        (r#""IpAddress": {"aws:SourceIp": "2001:db8::/32"}"#, false),
        (r#""NotIpAddress": {"aws:SourceIp": "54.0.0.0/8"}"#, true),
        // One narrow condition is enough.
        (
            r#""Bool": {"aws:SecureTransport": "true"}, "IpAddress": {"aws:SourceIp": "54.0.0.0/8"}"#,
            false,
        ),
    ];
    for (condition, expected) in table {
        assert_eq!(is_public(r#""*""#, condition), expected, "{condition}");
    }
}

#[test]
fn deny_makes_nothing_public() {
    let policy = of_bucket(
        r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "*"}}"#,
    );
    assert!(!policy.is_public());
}

/// If a tenant has its own bucket namespace, other accounts could not use the access that a policy
/// grants.
#[test]
fn bucket_in_a_tenant_namespace_grants_only_to_its_own_account() {
    let stays = |effect: &str, principal: &str| {
        let text = format!(
            "{{\"Version\":\"2012-10-17\",\"Statement\":\n{{\"Effect\":\"{effect}\",\"Principal\":{principal},\
             \"Action\":\"s3:GetObject\",\"Resource\":\"arn:aws:s3:::b/*\"}}}}"
        );
        let policy = Policy::parse(text.as_bytes(), PolicyKind::Bucket("b")).unwrap();
        policy.stays_within("000000000007")
    };
    let ann = |account: &str| format!("{{\"AWS\":\"arn:aws:iam::{account}:user/ann\"}}");
    assert_eq!(stays("Allow", &ann("000000000007")), Ok(()));
    assert_eq!(stays("Deny", "\"*\""), Ok(()));
    for others in [&ann("000000000008"), "\"*\"", "{\"AWS\":\"000000000008\"}"] {
        assert_eq!(stays("Allow", others).unwrap_err().line, 2, "{others}");
    }
}
