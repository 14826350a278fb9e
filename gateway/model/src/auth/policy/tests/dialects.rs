//! MinIO's dialect. The expected results for S3 actions are those of a MinIO server of January 2025.

use std::borrow::Cow;

use crate::auth::action::Action::{self, *};
use crate::auth::policy::{
    ConditionValues, Dialect, MinioAction, NoConditionValues, Policy, PolicyCaller, PolicyKind,
    PolicyQuery, PolicyVerdict, Resource,
};

const APP: Resource<'static> = Resource::Bucket("app");
const OBJECT: Resource<'static> = Resource::Object {
    bucket: "app",
    key: "alice/k",
};

fn document(statements: &str) -> String {
    let statements = statements.replace('\'', "\"");
    format!(r#"{{"Version":"2012-10-17","Statement":[{statements}]}}"#)
}

fn statement(effect: &str, action: &str, resource: &str) -> String {
    format!("{{'Effect':'{effect}','Action':'{action}','Resource':'arn:aws:s3:::{resource}'}}")
}

fn parse(statements: &str, dialect: Dialect) -> Policy {
    Policy::parse_user(document(statements).as_bytes(), dialect).unwrap()
}

fn allows(policy: &Policy, action: Action, resource: Resource<'_>) -> bool {
    let question = PolicyQuery {
        who: PolicyCaller::Somebody {
            account: "000000000001",
            user: Some("alice"),
            canonical_id: "id",
        },
        action,
        resource,
        facts: &NoConditionValues,
    };
    matches!(policy.says(&question), PolicyVerdict::Allow(_))
}

#[test]
fn object_pattern_covers_its_bucket_only_in_minios_dialect() {
    for (pattern, in_aws, in_minio) in [
        ("app/*", false, true),
        ("app/", false, true),
        ("*/*", false, true),
        ("app", true, true),
        ("app*", true, true),
        ("*", true, true),
        ("*pp", true, false),
        ("app/alice/*", false, false),
        ("app/${aws:username}*", false, false),
    ] {
        let allow = statement("Allow", "s3:*", pattern);
        let deny = statement("Deny", "s3:*", pattern);
        let deny = format!("{},{deny}", statement("Allow", "s3:*", "*"));
        for (dialect, covers) in [(Dialect::Aws, in_aws), (Dialect::Minio, in_minio)] {
            let (allow, deny) = (parse(&allow, dialect), parse(&deny, dialect));
            assert_eq!(allows(&allow, ListBucket, APP), covers, "{pattern}");
            assert_eq!(allows(&deny, PutBucketPolicy, APP), !covers, "{pattern}");
            let differs = allow.dialect_difference().is_some();
            assert_eq!(differs, in_aws != in_minio, "{pattern}");
        }
    }
}

#[test]
fn policy_listing_bucket_and_objects_is_the_same_in_both_dialects() {
    let both =
        "{'Effect':'Allow','Action':'s3:*','Resource':['arn:aws:s3:::app','arn:aws:s3:::app/*']}";
    for same in [both, &statement("Allow", "s3:GetObject", "app/*")] {
        assert_eq!(parse(same, Dialect::Aws).dialect_difference(), None);
    }
    let deny = parse(&statement("Deny", "s3:DeleteObject", "app/*"), Dialect::Aws);
    let difference = deny.dialect_difference().unwrap();
    assert!(
        difference.contains("s3:DeleteObjectVersion"),
        "{difference}"
    );
}

#[test]
fn object_actions_cover_versions_in_minios_dialect() {
    for (named, action, resource, is_denied_too) in [
        ("s3:GetObject", GetObjectVersion, OBJECT, true),
        ("s3:GetObjectVersion", GetObject, OBJECT, true),
        ("s3:DeleteObject", DeleteObjectVersion, OBJECT, true),
        ("s3:GetObjectTagging", GetObjectVersionTagging, OBJECT, true),
        ("s3:ListBucket", ListBucketVersions, APP, false),
    ] {
        let allow = statement("Allow", named, "*");
        assert!(allows(&parse(&allow, Dialect::Minio), action, resource));
        assert!(!allows(&parse(&allow, Dialect::Aws), action, resource));
        let deny = statement("Deny", named, "*");
        let deny = format!("{},{deny}", statement("Allow", "s3:*", "*"));
        let deny = parse(&deny, Dialect::Minio);
        assert_eq!(allows(&deny, action, resource), !is_denied_too, "{named}");
    }
}

#[test]
fn admin_actions_grant_only_equally_powerful_actions() {
    let granted = |statements: &str| -> Vec<Action> {
        let policy = parse(statements, Dialect::Minio);
        let all = Action::ALL.iter().copied();
        let all = all.filter(|action| action.name().starts_with("minikv:"));
        all.filter(|action| allows(&policy, *action, Resource::Service))
            .collect()
    };
    let allow = |action: &str| format!("{{'Effect':'Allow','Action':['{action}']}}");
    assert_eq!(granted(&allow("admin:ServerInfo")), [ReadStatus]);
    assert_eq!(granted(&allow("admin:CreateUser")), [ManageUsers]);
    let with_resource = statement("Allow", "admin:Prometheus", "*");
    assert_eq!(granted(&with_resource), [ReadStatus]);
    for nothing in [
        allow("admin:ListUsers"),
        allow("admin:CreateServiceAccount"),
        allow("admin:Heal"),
        allow("admin:NoSuchAction"),
        allow("kms:*"),
        allow("sts:AssumeRoleWithWebIdentity"),
        statement("Allow", "*", "app/*"),
        "{'Effect':'Allow','NotAction':'admin:*','Resource':'*'}".to_owned(),
    ] {
        assert_eq!(granted(&nothing), [], "{nothing}");
    }
    let all = granted(&allow("admin:*"));
    assert!(all.contains(&ManageUsers) && !all.contains(&ManageTenants));
    for denied in ["DeleteUser", "AddUserToGroup"] {
        let deny = format!("{{'Effect':'Deny','Action':'admin:{denied}'}}");
        let rest = granted(&format!("{},{deny}", allow("admin:*")));
        assert!(rest.contains(&ManagePolicies) && !rest.contains(&ManageUsers));
    }
}

#[test]
fn extent_of_a_policy_follows_its_dialect() {
    let everything = statement("Allow", "s3:*", "*/*");
    assert!(parse(&everything, Dialect::Minio).always_allows(DeleteBucket));
    assert!(!parse(&everything, Dialect::Aws).always_allows(DeleteBucket));
    let admin = parse("{'Effect':'Allow','Action':'admin:*'}", Dialect::Minio);
    assert!(admin.can_allow(ManageCluster) && admin.always_allows(ManageUsers));
    let delete = statement("Allow", "s3:DeleteObject", "*");
    assert!(parse(&delete, Dialect::Minio).can_allow(DeleteObjectVersion));
}

#[test]
fn minios_dialect_accepts_what_minio_stores() {
    for of_minio in [
        "{'Effect':'Allow','Action':['kms:*'],'Resource':['arn:minio:kms:::key*']}",
        "{'Effect':'Allow','Principal':{'AWS':['*']},'Action':'s3:*','Resource':'*'}",
        "{'Sid':null,'Effect':'Allow','Action':'s3:*','Resource':'*','NotResource':null}",
        &statement("Allow", "s3:*", "${aws:groups}/*"),
    ] {
        parse(of_minio, Dialect::Minio);
        assert!(Policy::parse(document(of_minio).as_bytes(), PolicyKind::User).is_err());
    }
    let own = statement("Allow", "s3:*", "app/${aws:userid}/*");
    assert!(allows(&parse(&own, Dialect::Minio), GetObject, OBJECT));
    let misspelt = document(&statement("Deny", "s3:GetObjekt", "*"));
    assert!(Policy::parse_user(misspelt.as_bytes(), Dialect::Minio).is_err());
}

#[test]
fn aws_dialect_accepts_harmless_names_of_minio() {
    let plain = document(&statement("Allow", "s3:*", "*"));
    for text in [
        plain.replacen('{', r#"{"ID":"x","#, 1),
        plain.replace("s3:*", "s3:HeadBucket"),
    ] {
        Policy::parse(text.as_bytes(), PolicyKind::User).unwrap();
    }
}

fn with_everything_allowed(deny: &str) -> String {
    format!("{},{deny}", statement("Allow", "s3:*", "*"))
}

/// A new action must either exist in MinIO or follow one that does.
#[test]
fn every_s3_action_is_controlled_by_an_action_of_minio() {
    let of_minio = "AbortMultipartUpload BypassGovernanceRetention CreateBucket DeleteBucket \
        DeleteBucketPolicy DeleteObject DeleteObjectTagging DeleteObjectVersion \
        DeleteObjectVersionTagging GetBucketCors GetBucketLocation GetBucketNotification \
        GetBucketObjectLockConfiguration GetBucketPolicy GetBucketPolicyStatus GetBucketTagging \
        GetBucketVersioning GetEncryptionConfiguration GetLifecycleConfiguration GetObject \
        GetObjectAttributes GetObjectLegalHold GetObjectRetention GetObjectTagging GetObjectVersion \
        GetObjectVersionAttributes GetObjectVersionTagging GetReplicationConfiguration \
        ListAllMyBuckets ListBucket ListBucketMultipartUploads ListBucketVersions \
        ListMultipartUploadParts PutBucketCors PutBucketNotification \
        PutBucketObjectLockConfiguration PutBucketPolicy PutBucketTagging PutBucketVersioning \
        PutEncryptionConfiguration PutLifecycleConfiguration PutObject PutObjectLegalHold \
        PutObjectRetention PutObjectTagging PutObjectVersionTagging PutReplicationConfiguration \
        RestoreObject";
    let each = |effect: &str| {
        let names = of_minio.split_whitespace();
        let all = names.map(|name| statement(effect, &format!("s3:{name}"), "*"));
        all.collect::<Vec<_>>().join(",")
    };
    let allow = parse(&each("Allow"), Dialect::Minio);
    let deny = parse(&with_everything_allowed(&each("Deny")), Dialect::Minio);
    for action in Action::ALL
        .iter()
        .filter(|one| one.name().starts_with("s3:"))
    {
        assert!(allows(&allow, *action, APP), "{action:?}");
        assert!(!allows(&deny, *action, APP), "{action:?}");
    }
}

#[test]
fn publishing_needs_permission_to_put_the_bucket_policy() {
    let deny = |action, resource| with_everything_allowed(&statement("Deny", action, resource));
    let all_but =
        |effect: &str, action: &str| statement(effect, action, "*").replace("Action", "NotAction");
    for (statements, expected) in [
        (statement("Allow", "s3:PutBucketPolicy", "app"), true),
        (statement("Allow", "s3:*", "app/*"), true),
        (statement("Allow", "s3:*", "app/alice/*"), false),
        (statement("Allow", "s3:PutObject*", "*"), false),
        (statement("Allow", "s3:Delete*", "*"), false),
        (deny("s3:PutBucketPolicy", "app"), false),
        (deny("s3:PutBucketPolicy", "other"), true),
        (deny("s3:*", "app"), false),
        (all_but("Allow", "s3:PutBucketPolicy"), false),
        (all_but("Allow", "s3:GetObject"), true),
        (
            with_everything_allowed(&all_but("Deny", "s3:PutObject*")),
            false,
        ),
        (
            with_everything_allowed(&all_but("Deny", "s3:PutBucketPolicy")),
            true,
        ),
    ] {
        let policy = parse(&statements, Dialect::Minio);
        for (action, resource) in [
            (PutBucketPolicy, APP),
            (PutBucketAcl, APP),
            (PutBucketOwnershipControls, APP),
            (PutBucketPublicAccessBlock, APP),
            (PutBucketWebsite, APP),
            (DeleteBucketWebsite, APP),
            (PutObjectAcl, OBJECT),
            (PutObjectVersionAcl, OBJECT),
        ] {
            assert_eq!(
                allows(&policy, action, resource),
                expected,
                "{action:?}: {statements}"
            );
        }
    }
    let in_aws = parse(&deny("s3:PutBucketPolicy", "app"), Dialect::Aws);
    assert!(allows(&in_aws, PutObjectAcl, OBJECT));
    assert!(
        in_aws
            .dialect_difference()
            .unwrap()
            .contains("s3:PutBucketAcl")
    );
}

#[test]
fn action_that_minio_lacks_can_still_be_named() {
    let allow = parse(
        &statement("Allow", "s3:PutObjectAcl", "app/alice/*"),
        Dialect::Minio,
    );
    assert!(allows(&allow, PutObjectAcl, OBJECT) && !allows(&allow, PutBucketAcl, APP));
    for named in ["s3:PutObjectAcl", "s3:Put*"] {
        let deny = with_everything_allowed(&statement("Deny", named, "app/alice/*"));
        assert!(
            !allows(&parse(&deny, Dialect::Minio), PutObjectAcl, OBJECT),
            "{named}"
        );
    }
    let all_but = "{'Effect':'Allow','NotAction':'s3:PutObjectAcl','Resource':'*'}";
    assert!(!allows(
        &parse(all_but, Dialect::Minio),
        PutObjectAcl,
        OBJECT
    ));
}

#[test]
fn extent_of_a_policy_includes_what_follows_from_it() {
    let of = |effect, action| parse(&statement(effect, action, "*"), Dialect::Minio);
    assert!(of("Allow", "s3:GetBucketPolicy").always_allows(GetObjectAcl));
    assert!(of("Deny", "s3:PutBucketPolicy").can_deny(PutObjectAcl));
    let listen = of("Allow", "s3:ListenBucketNotification");
    assert!(listen.can_allow(ListBucket) && !listen.always_allows(ListBucket));
    assert!(!allows(&listen, ListBucket, APP));
}

#[test]
fn watching_follows_minios_action() {
    struct Watching;
    impl ConditionValues for Watching {
        fn get(&self, _: &str) -> Option<Vec<Cow<'_, str>>> {
            None
        }

        fn minio_action(&self) -> Option<MinioAction> {
            Some(MinioAction::ListenBucketNotification)
        }
    }
    let query = PolicyQuery {
        who: super::ann(),
        action: ListBucket,
        resource: APP,
        facts: &Watching,
    };
    let listen = |effect| statement(effect, "s3:ListenBucketNotification", "app");
    for (statements, may_watch, may_list) in [
        (listen("Allow"), true, false),
        (with_everything_allowed(&listen("Deny")), false, true),
        (statement("Allow", "s3:ListBucket", "app"), true, true),
    ] {
        let policy = parse(&statements, Dialect::Minio);
        let is_allowed = matches!(policy.says(&query), PolicyVerdict::Allow(_));
        assert_eq!(is_allowed, may_watch, "{statements}");
        assert_eq!(allows(&policy, ListBucket, APP), may_list, "{statements}");
    }
}
