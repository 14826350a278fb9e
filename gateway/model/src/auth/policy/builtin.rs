//! The built-in policies (roles).
//!
//! Always true: each allows what its description says within a tenant, and nothing in other tenants
//! (`auth::permit`).

use std::sync::LazyLock;

use super::{Policy, PolicyKind};

pub struct Builtin {
    pub name: &'static str,
    /// For listings.
    pub about: &'static str,
    pub policy: Policy,
}

/// Name, description, actions, resources.
type Row = (
    &'static str,
    &'static str,
    &'static [&'static str],
    &'static str,
);

const ALL_BUCKETS: &str = "arn:aws:s3:::*";

const ROWS: [Row; 7] = [
    (
        "readonly",
        "List buckets and objects; read objects, versions and all settings",
        &["s3:Get*", "s3:List*"],
        ALL_BUCKETS,
    ),
    (
        "readwrite",
        "Full access to buckets, objects and bucket policies",
        &["s3:*"],
        ALL_BUCKETS,
    ),
    (
        "writeonly",
        "Upload objects, including multipart uploads; no listing or reading",
        &[
            "s3:PutObject",
            "s3:AbortMultipartUpload",
            "s3:ListMultipartUploadParts",
            "s3:GetBucketLocation",
        ],
        ALL_BUCKETS,
    ),
    (
        "tenant-admin",
        "As readwrite; also manage the tenant's users, keys and policies, and read its usage and audit trail",
        &[
            "s3:*",
            "minikv:ManageUsers",
            "minikv:ManagePolicies",
            "minikv:ReadUsage",
            "minikv:ReadAudit",
        ],
        "*",
    ),
    (
        "operator",
        "Manage the cluster and quotas; no access to buckets or objects",
        &[
            "minikv:ReadStatus",
            "minikv:ManageCluster",
            "minikv:ManageQuotas",
            "minikv:ReadUsage",
        ],
        "*",
    ),
    (
        "diagnostics",
        "Read the cluster's status",
        &["minikv:ReadStatus"],
        "*",
    ),
    ("admin", "Full access", &["*"], "*"),
];

pub static ALL: LazyLock<Vec<Builtin>> = LazyLock::new(|| {
    let rows = ROWS.iter();
    rows.map(|(name, about, actions, resource)| Builtin {
        name,
        about,
        policy: policy(actions, resource),
    })
    .collect()
});

fn policy(actions: &[&str], resource: &str) -> Policy {
    let actions: Vec<String> = actions.iter().map(|action| format!("{action:?}")).collect();
    let text = format!(
        "{{\n  \"Version\": \"2012-10-17\",\n  \"Statement\": [\n    {{\n      \"Effect\": \"Allow\",\n      \"Action\": [{}],\n      \
         \"Resource\": \"{resource}\"\n    }}\n  ]\n}}\n",
        actions.join(", ")
    );
    Policy::parse(text.as_bytes(), PolicyKind::User)
        .expect("built-in policies are valid, as a test checks")
}

/// Finds a built-in policy by its name or its MinIO alias.
pub fn find(name: &str) -> Option<&'static Builtin> {
    let name = if name == "consoleAdmin" {
        "admin"
    } else {
        name
    };
    ALL.iter().find(|builtin| builtin.name == name)
}

/// The names that are built into MinIO too, although not all with the same permissions.
pub const ALSO_IN_MINIO: [&str; 5] = [
    "consoleAdmin",
    "diagnostics",
    "readonly",
    "readwrite",
    "writeonly",
];

/// The name under which a policy from MinIO is stored.
pub fn imported_name(name: &str) -> String {
    find(name).map_or_else(|| name.to_owned(), |_| format!("minio-{name}"))
}
