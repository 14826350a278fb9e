//! What cloud stores respond although a backup is intact: download caps, archived files and conflicts.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{BACKUP, PASSWORD, RESTORE, Store, VERIFY, outcome, succeeds, value};
use crate::import::relay::{Action, Relay, fail};

/// Decides on the head of a request.
type Rule = Box<dyn FnMut(&str) -> Action + Send>;

/// A store with one backup, at a provider whose behavior can be changed.
struct Provider {
    store: Store,
    vault: Store,
    relay: Relay,
    rule: Arc<Mutex<Rule>>,
}

fn path(head: &str) -> &str {
    head.split(' ').nth(1).unwrap()
}

fn is_download(head: &str) -> bool {
    head.starts_with("GET ") && !path(head).contains('?')
}

fn is_pack_download(head: &str) -> bool {
    is_download(head) && path(head).ends_with(".pack")
}

impl Provider {
    fn start(password: Option<&'static str>) -> Provider {
        let (store, mut vault) = (Store::start(), Store::start());
        vault.password = password;
        for fill in 0..3 {
            store.put(&format!("demo/{fill}"), &value(fill, 1 << 20));
        }
        let rule: Arc<Mutex<Rule>> = Arc::new(Mutex::new(Box::new(|_| Action::Forward)));
        let shared = rule.clone();
        let relay = Relay::start(&vault.server.s3, move |head| shared.lock()(head));
        let provider = Provider {
            store,
            vault,
            relay,
            rule,
        };
        provider.succeeds(BACKUP);
        provider
    }

    fn refuse(
        &self,
        status: u16,
        code: &'static str,
        mut hits: impl FnMut(&str) -> bool + Send + 'static,
    ) {
        *self.rule.lock() = Box::new(move |head| {
            if hits(head) {
                fail(status, code)
            } else {
                Action::Forward
            }
        });
    }

    /// Moves the files whose paths contain `part` to Glacier.
    fn archive(&self, part: String, extension: &'static str) {
        self.archive_in("GLACIER", part, extension);
    }

    fn archive_in(&self, class: &'static str, part: String, extension: &'static str) {
        let (key, address) = (self.vault.key.clone(), self.vault.server.s3.clone());
        let is_archived = move |text: &str| text.contains(&part) && text.contains(extension);
        *self.rule.lock() = Box::new(move |head| {
            if path(head).contains("list-type") {
                let (_, response) = key.send(&address, "s3", "GET", path(head), b"");
                let listing = &response[response.find("<ListBucketResult").unwrap()..];
                let relabel = |entry: &str| {
                    let class = if is_archived(entry) {
                        class
                    } else {
                        "STANDARD"
                    };
                    entry.replace("STANDARD", class)
                };
                Action::Respond(
                    listing
                        .split_inclusive("</Contents>")
                        .map(relabel)
                        .collect(),
                )
            } else if is_download(head) && is_archived(path(head)) {
                fail(403, "InvalidObjectState")
            } else if head.starts_with("HEAD ") && is_archived(path(head)) {
                Action::Fail(200, "", "x-amz-archive-status: ARCHIVE_ACCESS\r\n".into())
            } else {
                Action::Forward
            }
        });
    }

    #[track_caller]
    fn succeeds(&self, line: &str) -> String {
        succeeds(
            self.vault
                .as_vault(&self.relay.url(), self.store.dir(), line),
        )
    }

    #[track_caller]
    fn fails(&self, line: &str) -> String {
        let mut command = self
            .vault
            .as_vault(&self.relay.url(), self.store.dir(), line);
        command.env("MINIKV_OUTBOUND_ATTEMPTS", "1");
        let (is_ok, errors) = outcome(command);
        assert!(!is_ok, "{line}: {errors}");
        errors
    }

    /// Every command that reads the data fails with this text, and none gives the data up.
    #[track_caller]
    fn assert_unreadable(&self, expected: &str) {
        let restore = format!("{RESTORE} --data-dir restored");
        let salvage = format!("{restore} --accept-loss");
        for line in [
            VERIFY,
            &restore,
            &salvage,
            "export demo files --backup s3://demo/vault",
        ] {
            let errors = self.fails(line);
            assert!(errors.contains(expected), "{line}: {errors}");
            assert!(!errors.contains("--accept-loss"), "{line}: {errors}");
        }
        assert_eq!(self.store.history()["damaged"], false);
    }

    fn last_backup(&self) -> String {
        self.store.history()["last_backup"]["name"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    fn backups(&self) -> usize {
        self.vault
            .s3("GET", "/demo?list-type=2", "")
            .matches("backups/2")
            .count()
    }
}

#[test]
#[ignore = "slow"]
fn store_that_refuses_downloads_does_not_make_a_backup_damaged() {
    let provider = Provider::start(None);
    // Backblaze B2's cap is reached in the middle of a command, and then stays.
    let mut is_reached = false;
    provider.refuse(403, "AccessDenied", move |head| {
        is_reached |= is_pack_download(head);
        is_reached && is_download(head)
    });
    provider.assert_unreadable("may be intact");
    assert!(provider.fails(BACKUP).contains("may be intact"));
    // This one is written, but cannot prune.
    let errors = provider.fails(&format!("{BACKUP} --full"));
    assert!(!errors.contains("delete that file"), "{errors}");
    assert_eq!(provider.backups(), 2);

    // A limit on bytes still allows small requests.
    provider.refuse(403, "AccessDenied", |head| {
        is_pack_download(head) && !head.contains("bytes=0-0\r")
    });
    provider.assert_unreadable("may be intact");
    // A policy, a KMS, a failed volume server, and a proxy without a route.
    for (status, code) in [
        (403, "AccessDenied"),
        (403, "KMS.DisabledException"),
        (500, "InternalError"),
        (404, ""),
    ] {
        provider.refuse(status, code, is_pack_download);
        provider.assert_unreadable("may be intact");
    }
    provider.refuse(403, "AccessDenied", |_| false);
    provider.succeeds(VERIFY);
}

#[test]
#[ignore = "slow"]
fn archived_files_are_neither_damage_nor_reused() {
    for (password, extension) in [(None, ""), (PASSWORD, ".pack")] {
        let provider = Provider::start(password);
        provider.archive(provider.last_backup(), extension);
        provider.assert_unreadable("RestoreObject");
        let warnings = provider.succeeds("backup s3://demo/vault");
        assert!(warnings.contains("archived"), "{warnings}");
        let copy = provider.vault.restored_through(&provider.relay.url());
        assert!(copy.get("demo/2") == value(2, 1 << 20));
        if extension.is_empty() {
            assert!(
                provider
                    .fails(BACKUP)
                    .contains("retrieve or delete that file")
            );
        }
    }
}

#[test]
fn backup_that_is_archived_at_once_fails_and_prunes_nothing() {
    let provider = Provider::start(None);
    let previous = provider.last_backup();
    provider.archive(String::new(), ".pack");
    let errors = provider.fails(BACKUP);
    assert!(errors.contains("already archived"), "{errors}");
    assert_eq!((provider.backups(), provider.last_backup()), (2, previous));
}

#[test]
#[ignore = "slow"]
fn files_in_an_archive_tier_of_intelligent_tiering_are_not_reused() {
    for password in [None, PASSWORD] {
        let provider = Provider::start(password);
        provider.archive_in("INTELLIGENT_TIERING", provider.last_backup(), ".pack");
        let warnings = provider.succeeds("backup s3://demo/vault");
        assert!(warnings.contains("archived"), "{warnings}");
        provider.succeeds(VERIFY);
    }
}

#[test]
#[ignore = "slow"]
fn schedule_replaces_archived_files_that_the_listing_does_not_show() {
    let provider = Provider::start(None);
    let first = provider.last_backup();
    provider.refuse(403, "InvalidObjectState", move |head| {
        is_pack_download(head) && head.contains(&first)
    });
    provider.succeeds("backup s3://demo/vault --every 1d --once");
    provider.succeeds(VERIFY);
}

#[test]
#[ignore = "slow"]
fn conflicts_are_retried_and_a_repeated_delete_may_find_nothing() {
    let provider = Provider::start(None);
    let mut methods = BTreeSet::new();
    provider.refuse(409, "OperationAborted", move |head| {
        methods.insert(head[..3].to_owned())
    });
    assert_eq!(provider.succeeds(BACKUP), "");
    // Google Cloud Storage.
    let mut deleted = BTreeSet::new();
    *provider.rule.lock() = Box::new(move |head| {
        if !head.starts_with("DELETE ") {
            Action::Forward
        } else if deleted.insert(path(head).to_owned()) {
            Action::LoseResponse
        } else {
            fail(404, "NoSuchKey")
        }
    });
    assert_eq!(provider.succeeds(&format!("{BACKUP} --full")), "");
    assert_eq!(provider.backups(), 1);
}
