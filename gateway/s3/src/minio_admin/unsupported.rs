//! MinIO admin API calls that minikv does not support, and their minikv equivalents.

use super::port::MinioAdminError;

/// Keyed by the start of the path after `/minio/admin/v3/`. The first match wins.
const INSTEAD: &[(&[&str], &str)] = &[
    (
        &[
            "add-canned-policy",
            "info-canned-policy",
            "list-canned-policies",
            "remove-canned-policy",
            "set-user-or-group-policy",
            "idp/builtin/policy",
        ],
        "`minikv policy` writes policies and attaches them to users",
    ),
    (
        &[
            "group",
            "groups",
            "set-group-status",
            "update-group-members",
        ],
        "`minikv group` creates groups and changes their members",
    ),
    (
        &["idp/ldap", "idp/openid", "idp-config"],
        "`minikv idp` configures identity providers, and `minikv group` gives their groups policies",
    ),
    (
        &[
            "add-user",
            "remove-user",
            "list-users",
            "user-info",
            "set-user-status",
            "add-service-account",
            "update-service-account",
            "info-service-account",
            "list-service-accounts",
            "delete-service-account",
            "list-access-keys",
            "info-access-key",
            "temporary-account-info",
            "revoke-tokens",
        ],
        "`minikv user` and `minikv access-key` create, disable and delete users and their keys",
    ),
    (
        &["set-bucket-quota", "get-bucket-quota"],
        "`minikv quota set --bucket BUCKET --bytes 1GiB` sets a quota, and `minikv usage` shows what is stored",
    ),
    (&["accountinfo"], "`minikv bucket ls` lists the buckets"),
    (
        &[
            "set-remote-target",
            "list-remote-targets",
            "remove-remote-target",
            "replication",
            "site-replication",
            "bandwidth",
        ],
        "Root defines remote stores with `minikv site add`, and PutBucketReplication selects what is replicated to them; `minikv import --from URL` copies buckets from another server",
    ),
    (
        &[
            "start-job",
            "list-jobs",
            "status-job",
            "describe-job",
            "cancel-job",
            "generate-job",
            "list-supported-job-types",
            "list-batch-jobs",
        ],
        "There are no batch jobs: `minikv import --from URL` copies buckets, and lifecycle rules delete old objects",
    ),
    (
        &["tier"],
        "There are no tiers: lifecycle rules delete objects but do not move them to other stores",
    ),
    (
        &[
            "config",
            "get-config-kv",
            "set-config-kv",
            "del-config-kv",
            "help-config-kv",
            "list-config-history-kv",
            "clear-config-history-kv",
            "restore-config-history-kv",
        ],
        "`minikv config show` prints the settings, and `minikv config example` explains them",
    ),
    (
        &["service"],
        "Stop and restart the server with whatever started it, such as `systemctl restart minikv`",
    ),
    (
        &["update"],
        "Replace the binary with the new version and restart the server",
    ),
    (
        &["heal", "background-heal", "scanner"],
        "The servers check and repair all data automatically; `minikv status` lists damaged data, and `minikv verify` starts a check now",
    ),
    (
        &["pools", "rebalance"],
        "`minikv cluster` adds, drains and removes nodes, and data moves automatically",
    ),
    (
        &["kms", "key"],
        "`minikv key` lists, adds and rotates the keys of server-side encryption",
    ),
    (
        &["log", "trace"],
        "The server logs to standard error, in more detail with --log debug; `minikv audit tail --follow` shows who changes what",
    ),
    (
        &[
            "export-bucket-metadata",
            "import-bucket-metadata",
            "export-iam",
            "import-iam",
        ],
        "`minikv import --from URL` copies buckets with their settings; `minikv user` creates users",
    ),
    (
        &[
            "speedtest",
            "profile",
            "profiling",
            "top",
            "force-unlock",
            "inspect-data",
            "license-info",
        ],
        "minikv has no equivalent; /metrics on the HTTP port shows request latencies",
    ),
];

/// For all other calls.
const STATUS: &str =
    "`minikv status` shows disk, usage and damage, and /metrics on the HTTP port has the counters";

/// Returns a sentence that describes the minikv equivalent of a call.
pub fn instead_of(call: &str) -> &'static str {
    let begins = |name: &&str| {
        call.strip_prefix(*name)
            .is_some_and(|rest| !rest.starts_with(|c: char| c.is_ascii_alphanumeric()))
    };
    let known = INSTEAD.iter().find(|(names, _)| names.iter().any(begins));
    known.map_or(STATUS, |(_, instead)| instead)
}

pub fn refusal(call: &str) -> MinioAdminError {
    MinioAdminError::not_implemented(format!(
        "minikv does not have this call of MinIO's admin API. {}",
        instead_of(call)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_unsupported_call_names_its_equivalent() {
        for (call, instead) in [
            ("info", "minikv status"),
            ("add-user", "minikv user"),
            ("idp/ldap/policy/attach", "minikv idp"),
            ("idp/builtin/policy/attach", "minikv policy"),
            ("groups", "minikv group"),
            ("list-access-keys-bulk", "minikv access-key"),
            ("set-bucket-quota", "minikv quota"),
            ("site-replication/add", "minikv import"),
            ("heal/photos/2026", "minikv status"),
            ("service", "systemctl"),
            ("pools/decommission", "minikv cluster"),
            ("kms/key/create", "minikv key"),
            ("get-config-kv", "minikv config"),
            ("something-new", "minikv status"),
        ] {
            assert!(
                instead_of(call).contains(instead),
                "{call}: {}",
                instead_of(call)
            );
        }
    }
}
