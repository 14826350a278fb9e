use super::*;
use crate::auth::action::ActionScope;
use crate::auth::policy::builtin::{self, ALL};

/// Checks every action against the roles that may perform it.
#[test]
fn every_role_allows_what_its_description_says() {
    let may = |role: &str, action: Action| {
        let resource = match action.scope() {
            ActionScope::Service => Resource::Service,
            ActionScope::Bucket => PHOTOS,
            ActionScope::Object => key("a"),
        };
        let policy = &builtin::find(role).unwrap().policy;
        ask(policy, ann(), action, resource, &[]) != PolicyVerdict::Nothing
    };
    for action in Action::ALL {
        let name = action.name();
        let is_of_s3 = name.starts_with("s3:");
        let reads = name.starts_with("s3:Get") || name.starts_with("s3:List");
        assert_eq!(may("readonly", *action), reads, "{name}");
        assert_eq!(may("readwrite", *action), is_of_s3, "{name}");
        assert!(may("admin", *action), "{name}");
        assert!(!may("operator", *action) || !is_of_s3, "{name}");
        assert!(may("tenant-admin", *action) || !is_of_s3, "{name}");
    }
    assert!(may("writeonly", Action::PutObject));
    assert!(!may("writeonly", Action::GetObject));
    assert!(!may("writeonly", Action::ListBucket));
    assert!(!may("writeonly", Action::DeleteObject));
    assert!(may("tenant-admin", Action::ManageUsers));
    assert!(!may("tenant-admin", Action::ManageTenants));
    assert!(!may("tenant-admin", Action::ManageQuotas));
    assert!(!may("operator", Action::ManageUsers));
    assert!(!may("operator", Action::ManagePolicies));
}

#[test]
fn minio_policy_names_are_recognized() {
    for name in [
        "readonly",
        "readwrite",
        "writeonly",
        "diagnostics",
        "consoleAdmin",
    ] {
        assert!(builtin::find(name).is_some(), "{name}");
    }
    assert!(builtin::find("nothing").is_none());
    assert!(ALL.iter().all(|one| !one.about.is_empty()));
}
