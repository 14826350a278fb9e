//! Examples and rules from the AWS documentation.

use super::PolicyVerdict::{Allow, AllowAccount, Deny, Nothing};
use super::*;

const PUBLIC_READ: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [{
    "Sid": "PublicRead",
    "Effect": "Allow",
    "Principal": "*",
    "Action": ["s3:GetObject", "s3:GetObjectVersion"],
    "Resource": "arn:aws:s3:::photos/*"
  }]
}"#;

#[test]
fn public_read_policy_allows_reads_but_not_writes() {
    let policy = of_bucket(PUBLIC_READ);
    for who in [PolicyCaller::Nobody, ann()] {
        assert_eq!(
            ask(&policy, who, Action::GetObject, key("a/b.jpg"), &[]),
            Allow(0)
        );
        assert_eq!(
            ask(&policy, who, Action::PutObject, key("a/b.jpg"), &[]),
            Nothing
        );
        assert_eq!(ask(&policy, who, Action::ListBucket, PHOTOS, &[]), Nothing);
    }
    assert_eq!(policy.text(), PUBLIC_READ);
    assert_eq!(policy.describe(0), r#"statement 1, "PublicRead", line 3"#);
}

/// The manual's example of a home directory for each user.
#[test]
fn each_user_has_a_folder() {
    let policy = of_user(
        r#"{
  "Version": "2012-10-17",
  "Statement": [
    {"Effect": "Allow", "Action": ["s3:ListAllMyBuckets", "s3:GetBucketLocation"], "Resource": "arn:aws:s3:::*"},
    {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::photos",
     "Condition": {"StringLike": {"s3:prefix": ["", "home/", "home/${aws:username}/*"]}}},
    {"Effect": "Allow", "Action": "s3:*",
     "Resource": ["arn:aws:s3:::photos/home/${aws:username}", "arn:aws:s3:::photos/home/${aws:username}/*"]}
  ]
}"#,
    );
    let list = |who, prefix| {
        ask(
            &policy,
            who,
            Action::ListBucket,
            PHOTOS,
            &[("s3:prefix", prefix)],
        )
    };
    assert_eq!(list(ann(), "home/"), Allow(1));
    assert_eq!(list(ann(), "home/ann/2026"), Allow(1));
    assert_eq!(list(ann(), "home/bob/"), Nothing);
    assert_eq!(
        ask(&policy, ann(), Action::ListBucket, PHOTOS, &[]),
        Nothing
    );

    let put = |who, path| ask(&policy, who, Action::PutObject, key(path), &[]);
    assert_eq!(put(ann(), "home/ann/x/y"), Allow(2));
    assert_eq!(put(ann(), "home/anna/x"), Nothing);
    assert_eq!(
        put(user("*"), "home/ann/x"),
        Nothing,
        "a user name is not a wildcard"
    );
    assert_eq!(
        put(PolicyCaller::Nobody, "home//x"),
        Nothing,
        "anonymous users have no user name"
    );
    assert_eq!(
        ask(
            &policy,
            ann(),
            Action::ListAllMyBuckets,
            Resource::Service,
            &[]
        ),
        Allow(0)
    );
}

#[test]
fn only_the_office_network_has_access() {
    let policy = of_bucket(
        r#"{"Version": "2012-10-17", "Statement": [
  {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"],
   "Condition": {"NotIpAddress": {"aws:SourceIp": ["203.0.113.0/24", "2001:DB8:1234:5678::/64"]}}},
  {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/*"}
]}"#,
    );
    let get = |address| {
        ask(
            &policy,
            ann(),
            Action::GetObject,
            key("a"),
            &[("aws:sourceip", address)],
        )
    };
    assert_eq!(get("203.0.113.200"), Allow(1));
    assert_eq!(get("::ffff:203.0.113.200"), Allow(1));
    assert_eq!(get("2001:db8:1234:5678::9"), Allow(1));
    assert_eq!(get("203.0.114.1"), Deny(0));
    // Without an address, the negated test holds.
    assert_eq!(
        ask(&policy, ann(), Action::GetObject, key("a"), &[]),
        Deny(0)
    );
}

#[test]
fn deny_wins_regardless_of_statement_order() {
    let allow = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::photos/*"}"#;
    let deny = r#"{"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::000000000007:user/ann"}, "Action": "s3:Delete*",
                   "Resource": "arn:aws:s3:::photos/*"}"#;
    for (statements, number) in [([allow, deny], 1), ([deny, allow], 0)] {
        let policy = of_bucket(&format!("{{\"Statement\": [{}]}}", statements.join(",")));
        assert_eq!(
            ask(&policy, ann(), Action::DeleteObject, key("a"), &[]),
            Deny(number)
        );
        assert_eq!(
            ask(&policy, user("bob"), Action::DeleteObject, key("a"), &[]),
            Allow(1 - number)
        );
        assert_eq!(
            ask(&policy, ann(), Action::GetObject, key("a"), &[]),
            Allow(1 - number)
        );
    }
}

/// Granting access to an account leaves it to that account to decide which of its users have
/// access.
#[test]
fn account_delegates_the_access_it_is_granted() {
    let account = |effect: &str, name: &str| {
        of_bucket(&format!(
            r#"{{"Statement": {{"Effect": "{effect}", "Principal": {{"AWS": "{name}"}}, "Action": "s3:GetObject",
                "Resource": "arn:aws:s3:::photos/*"}}}}"#
        ))
    };
    let root = PolicyCaller::Somebody {
        account: ACME,
        user: None,
        canonical_id: "acme",
    };
    let get = |policy: &Policy, who| ask(policy, who, Action::GetObject, key("a"), &[]);
    for name in [ACME, "arn:aws:iam::000000000007:root"] {
        let allow = account("Allow", name);
        assert_eq!(get(&allow, root), Allow(0));
        assert_eq!(get(&allow, ann()), AllowAccount(0));
        assert_eq!(get(&allow, PolicyCaller::Nobody), Nothing);
        let deny = account("Deny", name);
        assert_eq!(get(&deny, root), Deny(0));
        assert_eq!(get(&deny, ann()), Deny(0));
        assert_eq!(get(&deny, PolicyCaller::Nobody), Nothing);
    }
    assert_eq!(get(&account("Allow", "000000000008"), ann()), Nothing);
}

/// The manual's example: everyone but Bob is denied, including other users of his account.
#[test]
fn not_principal_exempts_only_the_listed_principals() {
    let policy = of_bucket(
        r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "NotPrincipal": {"AWS": [
             "arn:aws:iam::000000000007:user/bob", "arn:aws:iam::000000000007:root"]},
             "Action": "s3:*", "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"]}]}"#,
    );
    let get = |who| ask(&policy, who, Action::GetObject, key("a"), &[]);
    assert_eq!(get(user("bob")), Nothing);
    assert_eq!(get(ann()), Deny(0));
    assert_eq!(get(PolicyCaller::Nobody), Deny(0));
}

/// The result of each operator when the key is missing, matches, and does not match.
#[test]
fn missing_key_fails_a_test_and_satisfies_its_negation() {
    let table = [
        ("StringEquals", "public", false, true, false),
        ("StringNotEquals", "public", true, false, true),
        ("StringEqualsIfExists", "public", true, true, false),
        ("StringNotEqualsIfExists", "public", true, false, true),
        ("StringLike", "pub*", false, true, false),
        ("StringNotLike", "pub*", true, false, true),
        ("StringEqualsIgnoreCase", "PUBLIC", false, true, false),
        ("ForAllValues:StringEquals", "public", true, true, false),
        ("ForAllValues:StringNotEquals", "public", true, false, true),
        ("ForAnyValue:StringEquals", "public", false, true, false),
        ("ForAnyValue:StringNotEquals", "public", false, false, true),
        ("Null", "true", true, false, false),
        ("Null", "false", false, true, true),
    ];
    for (operator, value, missing, matching, other) in table {
        let policy = of_user(&format!(
            r#"{{"Statement": {{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*",
                "Condition": {{"{operator}": {{"s3:ExistingObjectTag/Access": "{value}"}}}}}}}}"#
        ));
        let get = |given: &[(&str, &str)]| {
            ask(&policy, ann(), Action::GetObject, key("a"), given) == Allow(0)
        };
        let tag = "s3:existingobjecttag/access";
        let found = (get(&[]), get(&[(tag, "public")]), get(&[(tag, "private")]));
        assert_eq!(found, (missing, matching, other), "{operator}");
        assert!(policy.asks_object_tags());
    }
}

/// The manual's table of `ForAllValues` and `ForAnyValue`.
#[test]
fn multivalued_keys_are_evaluated_with_all_or_any() {
    let judge = |operator: &str, tags: &[&str]| {
        let policy = of_user(&format!(
            r#"{{"Statement": {{"Effect": "Allow", "Action": "s3:PutObject", "Resource": "*",
                "Condition": {{"{operator}": {{"s3:RequestObjectTagKeys": ["PostDateTime", "Message", "Tags"]}}}}}}}}"#
        ));
        let given: Vec<_> = tags
            .iter()
            .map(|tag| ("s3:requestobjecttagkeys", *tag))
            .collect();
        ask(&policy, ann(), Action::PutObject, key("a"), &given) == Allow(0)
    };
    assert!(!judge(
        "ForAllValues:StringEquals",
        &["PostDateTime", "UserName"]
    ));
    assert!(judge(
        "ForAnyValue:StringEquals",
        &["PostDateTime", "UserName"]
    ));
    assert!(judge(
        "ForAllValues:StringEquals",
        &["PostDateTime", "Tags"]
    ));
    assert!(!judge("ForAnyValue:StringEquals", &["UserName"]));
    assert!(judge("ForAllValues:StringEquals", &[""]));
    assert!(!judge("ForAnyValue:StringEquals", &[""]));
}

#[test]
fn arn_is_compared_part_by_part() {
    let judge = |operator: &str, pattern: &str| {
        let policy = of_user(&format!(
            r#"{{"Statement": {{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*",
                "Condition": {{"{operator}": {{"aws:SourceArn": "{pattern}"}}}}}}}}"#
        ));
        let arn = "arn:aws:someservice:us-east-2:999999999999:store/abc:111122223333:finance/document.txt";
        ask(
            &policy,
            ann(),
            Action::GetObject,
            key("a"),
            &[("aws:sourcearn", arn)],
        ) == Allow(0)
    };
    let pattern = "arn:aws:someservice:*:111122223333:finance/*";
    assert!(judge("StringLike", pattern));
    assert!(!judge("ArnLike", pattern));
    assert!(judge("ArnNotLike", pattern));
    assert!(judge(
        "ArnEquals",
        "arn:aws:someservice:*:999999999999:store/*"
    ));
}

#[test]
fn variables_are_literal_text_before_version_2012() {
    let policy = |version: &str| {
        of_user(&format!(
            r#"{{{version} "Statement": {{"Effect": "Allow", "Action": "s3:GetObject",
                "Resource": "arn:aws:s3:::photos/${{aws:username}}/*"}}}}"#
        ))
    };
    let get = |policy: &Policy, path| ask(policy, ann(), Action::GetObject, key(path), &[]);
    let new = policy(r#""Version": "2012-10-17","#);
    assert_eq!(get(&new, "ann/x"), Allow(0));
    assert_eq!(get(&new, "${aws:username}/x"), Nothing);
    for old in [policy(""), policy(r#""Version": "2008-10-17","#)] {
        assert_eq!(get(&old, "ann/x"), Nothing);
        assert_eq!(get(&old, "${aws:username}/x"), Allow(0));
    }
}

#[test]
fn variables_support_special_characters_and_defaults() {
    let get = |resource: &str, who, path| {
        let policy = of_user(&format!(
            r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "Allow", "Action": "s3:GetObject",
                "Resource": "arn:aws:s3:::photos/{resource}"}}}}"#
        ));
        ask(&policy, who, Action::GetObject, key(path), &[]) == Allow(0)
    };
    assert!(get("${*}${?}${$}", ann(), "*?$"));
    assert!(!get("${*}${?}${$}", ann(), "ab$"));
    assert!(get(
        "${aws:username, 'guest'}/a",
        PolicyCaller::Nobody,
        "guest/a"
    ));
    assert!(get("${aws:username, 'guest'}/a", ann(), "ann/a"));
    assert!(!get("${aws:username, 'guest'}/a", ann(), "guest/a"));
    assert!(get("?", ann(), "ä"), "? is a character, not a byte");
}

/// A variable without a value never grants access, and a negated Deny that uses it still applies.
#[test]
fn variable_without_a_value_never_grants_access() {
    let judge = |effect: &str, resource: &str| {
        let policy = of_bucket(&format!(
            r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "{effect}", "Principal": "*", "Action": "s3:GetObject",
                "{resource}": "arn:aws:s3:::photos/${{aws:username}}/*"}}}}"#
        ));
        ask(
            &policy,
            PolicyCaller::Nobody,
            Action::GetObject,
            key("a"),
            &[],
        )
    };
    assert_eq!(judge("Allow", "Resource"), Nothing);
    assert_eq!(judge("Allow", "NotResource"), Nothing);
    assert_eq!(judge("Deny", "Resource"), Nothing);
    assert_eq!(judge("Deny", "NotResource"), Deny(0));
}

/// Readers of docs/guides/access.md copy them.
#[test]
fn examples_in_the_minikv_docs_are_accepted() {
    let page = include_str!("../../../../../../docs/guides/access.md");
    let examples = page.split("```json\n").skip(1);
    let examples: Vec<&str> = examples
        .filter_map(|rest| rest.split("```").next())
        .collect();
    assert!(!examples.is_empty());
    for example in examples {
        match example.contains("\"Principal\"") {
            true => of_bucket(example),
            false => of_user(example),
        };
    }
}

/// This pattern would take exponential time if every `*` were backtracked.
#[test]
fn pathological_pattern_matches_quickly() {
    let pattern = "*a".repeat(2_000);
    let policy = of_user(&format!(
        r#"{{"Statement": {{"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/{pattern}b"}}}}"#
    ));
    let long = "a".repeat(1_024);
    assert_eq!(
        ask(&policy, ann(), Action::GetObject, key(&long), &[]),
        Nothing
    );
}
