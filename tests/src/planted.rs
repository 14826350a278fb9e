//! The planted bugs: mistakes that can be switched on in the core, to see whether a test notices them.
//!
//! ```text
//!   simulate --planted       prints this table
//!   planted-bugs [BUG...]    checks that each test passes without its bug and fails with it
//! ```
//! Always true: the table has exactly the bugs that `core` names or that have an edit, and the tests that it names exist (`tests/planted.rs`).
//!
//! Elsewhere: the switch (`core/base/src/planted.rs`), applying edits (`planted_edits`), what counts as caught (`planted_check`).

use std::fmt;

use crate::planted_edits::Edit;

#[derive(Debug)]
pub struct PlantedBug {
    pub name: &'static str,
    /// What the core does wrong while the bug is on.
    pub effect: &'static str,
    pub caught_by: CaughtBy,
    edits: [Option<Edit>; 2],
}

/// Prefer a test: it takes a fraction of the time, and does not depend on a lucky seed.
#[derive(Debug)]
pub enum CaughtBy {
    /// A unit test: the name of its crate without `minikv-`, and its full path.
    Unit(&'static str, &'static str),
    /// An integration test of minikv-tests, by its full path.
    Integration(&'static str),
    /// The flags with which some seed of `simulate --mix fixed` fails.
    Simulation(&'static str),
}

use CaughtBy::{Integration, Simulation, Unit};

/// The directory of a unit test's crate, relative to this package.
pub fn crate_dir(name: &str) -> String {
    let parent = if name == "service" { "gateway" } else { "core" };
    format!("../{parent}/{name}")
}

/// The bug of this name.
pub fn find(name: &str) -> Result<&'static PlantedBug, String> {
    let bug = ALL.iter().find(|bug| bug.name == name);
    bug.ok_or_else(|| format!("unknown bug {name}; `simulate --planted` lists all"))
}

const fn bug(name: &'static str, effect: &'static str, caught_by: CaughtBy) -> PlantedBug {
    PlantedBug {
        name,
        effect,
        caught_by,
        edits: [None, None],
    }
}

impl PlantedBug {
    /// Empty if the switch is in the source.
    pub fn edits(&self) -> impl Iterator<Item = &Edit> {
        self.edits.iter().flatten()
    }

    const fn edit(
        mut self,
        file: &'static str,
        original: &'static str,
        replacement: &'static str,
    ) -> Self {
        assert!(self.edits[1].is_none(), "a bug has at most two edits");
        let free = self.edits[0].is_some() as usize;
        self.edits[free] = Some(Edit {
            file,
            original,
            replacement,
        });
        self
    }
}

#[rustfmt::skip]
pub static ALL: &[PlantedBug] = &[
    // Raft
    bug("append-failure-is-success", "an append without a response counts as stored, so an entry is committed without a majority", Integration("members::consensus::isolated_leader_acknowledges_no_write"))
        .edit("core/cluster/src/raft/network.rs", "«»let appended = self.ask(append,", "return Ok(self.ask(append, timeout, decode).await.unwrap_or(Ok(end)))"),
    bug("append-not-fsynced", "entries are acknowledged before their fsync", Integration("members::consensus::write_waits_for_the_fsync_of_a_follower"))
        .edit("core/cluster/src/raft/log.rs", "map(to_log).collect();«»", "{ let queued = self.log().append(self.group, entries, Box::new(drop)); callback.io_completed(Ok(())); return queued.map_err(failed) }"),
    bug("apply-before-local-fsync", "an entry is applied before its record is durable on this node", Integration("members::consensus::follower_applies_an_entry_only_after_its_own_fsync"))
        .edit("core/cluster/src/raft/log.rs", "«durable.await?»;", "()"),
    bug("leader-restored-at-start", "a leader that restarts campaigns although it may not", Integration("members::consensus::restarted_leader_does_not_campaign_before_its_boot_is_confirmed"))
        .edit("core/cluster/src/raft/handle.rs", "enable_leader_restore: Some(«false»)", "true"),
    bug("pre-vote-granted-on-failure", "a pre-vote without a response counts as granted", Integration("members::consensus::isolated_follower_keeps_its_term"))
        .edit("core/cluster/src/raft/network.rs", "«»let request = vote_request_out(request, true);", "{ let granted = VoteResponse::new(request.vote, None, true); return Ok(self.ask(vote_request_out(request, true), option.hard_ttl(), voted_in).await.unwrap_or(granted)) }"),
    bug("read-before-applied", "a member serves a read before it has applied the read index", Integration("members::reads::read_on_a_lagging_follower_sees_the_acknowledged_write")),
    bug("read-gives-up-with-another", "a read fails with the round of another read that it had joined", Unit("node", "tests::read::read_is_retried_when_the_round_that_it_joined_fails")),
    bug("read-without-round", "the leader returns its index without confirming that it leads", Integration("members::reads::isolated_leader_serves_no_read"))
        .edit("core/cluster/src/raft/handle.rs", "«»let read = self.raft.get_read_linearizer", "return Ok(self.raft.metrics().borrow_watched().last_applied.map_or(0, |at| at.index))"),
    bug("joined-read-round", "a read joins a round that began before it", Unit("cluster", "group::read::tests::read_waits_for_a_round_that_starts_after_it")),
    bug("read-joins-a-sent-request", "a read uses the response to a request that was sent before it", Unit("cluster", "group::term_requests::tests::read_waits_for_a_message_that_is_sent_after_it")),
    bug("term-of-another-group", "a read uses the vote of another group in the same response", Unit("cluster", "group::term_requests::tests::groups_share_a_message_and_get_their_own_terms")),
    bug("vote-of-another-term-confirms", "any response confirms a read, whichever leader it follows", Unit("cluster", "group::confirm::tests::only_votes_for_the_leader_and_its_term_confirm_a_read")),
    bug("cached-bucket-not-confirmed", "a cached bucket is used although group 0 has changed", Unit("node", "tests::read::cached_bucket_shows_a_change_at_once_on_every_node")),
    bug("early-read-meets-a-later-policy", "a key that was read early is authorized with a later policy", Unit("node", "tests::read::early_read_is_not_used_with_a_later_policy")),
    bug("error-sent-before-confirmation", "a missing key is reported before the caller is authorized", Unit("service", "ops::confirmation_tests::missing_key_is_not_reported_after_access_is_revoked")),
    bug("write-proposed-before-confirmation", "a write is authorized with a cached bucket", Unit("service", "ops::confirmation_tests::write_is_not_proposed_after_access_is_revoked")),
    bug("follower-sleeps-through-silence", "a sleeping follower does not notice that its leader is silent", Unit("node", "tests::sleep::silent_leader_of_sleeping_groups_is_replaced"))
        .edit("core/cluster/src/raft/sleep.rs", "among.sleep.silence() >= among.pace.slowdown.stretched(LEADER_SILENCE)", "false"),
    bug("list-without-round", "listings read this node's replicas without requesting a read index", Integration("members::reads::isolated_node_serves_no_listing")),
    bug("vote-for-a-shorter-log", "a node votes for a candidate with an older log", Integration("members::consensus::follower_that_missed_a_write_is_not_elected"))
        .edit("core/cluster/src/raft/wire.rs", "id_in(vote.last)", "vote.vote.map(|asks| log_id(asks.term, u64::MAX / 2))"),
    bug("vote-not-fsynced", "a vote is sent before its fsync", Integration("members::consensus::vote_is_granted_only_after_its_fsync"))
        .edit("core/cluster/src/raft/log.rs", "«»saved.await", "return Ok(())"),
    bug("term-not-adopted-during-lease", "a term counts as adopted although the lease of a leader prevented the vote", Unit("node", "tests::raft::follower_adopts_a_term_despite_the_lease_of_its_leader"))
        .edit("core/cluster/src/raft/restart.rs", "own.leader_id.term >= term", "true"),
    bug("candidate-has-stepped-down", "a transfer counts as done when it has expired and the leader campaigns again", Unit("node", "tests::raft::transfer_fails_if_it_expires_and_the_leader_is_elected_again"))
        .edit("core/cluster/src/raft/transfer.rs", "matches!(state, ServerState::Leader | ServerState::Candidate)", "matches!(state, ServerState::Leader)"),
    bug("transfer-to-an-offline-voter", "a leader with a wrong clock keeps stepping down for a node that is offline", Integration("members::clocks::leader_with_a_wrong_clock_stays_if_no_better_voter_is_online"))
        .edit("core/cluster/src/leader/leadership_transfer.rs", "BTreeSet::from_iter(raft.caught_up())", "other_voters(group, &raft, wrong_clocks)"),
    bug("backlog-held-in-memory", "all committed entries stay in memory until they are applied", Unit("cluster", "raft::storage_suite::backlog_is_read_again_instead_of_being_held_in_memory"))
        .edit("core/cluster/src/raft/read_ahead.rs", "memory::scaled(MAX_BYTES)", "usize::MAX"),
    bug("backlog-not-read-again", "a command that was unloaded is applied as it is", Unit("node", "tests::raft::long_backlog_is_applied_in_full_after_a_crash"))
        .edit("core/cluster/src/raft/state_machine.rs", "is_unloaded(entry)", "false"),
    bug("lost-transfer-not-repeated", "a leader requests a transfer only once", Unit("node", "tests::raft::leader_that_must_not_campaign_repeats_a_lost_transfer"))
        .edit("core/cluster/src/raft/transfer.rs", "asked.elapsed() > self.attempt_timeout()", "false"),
    bug("full-leader-stays", "a leader with a full disk keeps leading once its transfer has expired", Unit("node", "tests::raft::full_leader_retries_the_transfer_after_it_is_elected_again"))
        .edit("core/cluster/src/leader/leadership_transfer.rs", "failed.elapsed() < ASK_AGAIN_AFTER", "true"),
    // Slow links
    bug("timeout-runs-in-transit", "a request times out while the link is still carrying it", Unit("node", "tests::slow_link::returning_node_receives_its_backlog_once"))
        .edit("core/node/src/transport/deadline.rs", "transit.delay_since(self.at_start)", "Duration::ZERO"),
    bug("transfer-times-out-in-transit", "a frame times out while the link is still carrying it", Unit("node", "tests::slow_link::concurrent_uploads_succeed_and_send_each_frame_once"))
        .edit("core/node/src/transport/window.rs", "transit().delay_since(at_start)", "Duration::ZERO"),
    bug("late-frame-rejected", "a frame that arrives after its claim is rejected, and fetched again", Integration("slow_links::uploads"))
        .edit("core/cluster/src/chunk/receive.rs", "watched.is_claimed(&chunk)", "false"),
    bug("starting-replica-counts", "a node that has not opened its replicas counts toward the tolerance", Integration("slow_links::status"))
        .edit("core/node/src/cluster/overview.rs", "!reports.contains_key(node)", "false"),
    bug("overloaded-link-admits-uploads", "an upload is admitted although it would wait for minutes", Unit("node", "tests::slow_link::upload_is_rejected_before_its_body_while_the_links_are_occupied_for_minutes"))
        .edit("core/cluster/src/chunk/replicate.rs", "peers.backlog(*node) > MAX_BACKLOG", "false"),
    bug("slow-leader-stays", "a leader keeps its groups however slowly it commits", Unit("node", "tests::balance::node_with_a_slow_disk_leads_no_group"))
        .edit("core/node/src/cluster/leader_balance.rs", "checks >= MIN_CHECKS", "false"),
    bug("quiet-leader-ignores-quorum", "a leader stays quiet although its quorum has returned", Integration("members::consensus::leader_resumes_as_soon_as_its_quorum_returns"))
        .edit("core/cluster/src/raft/quorum_return.rs", "raft.quorum_responds(group).await", "false"),
    bug("deferred-frame-not-fsynced", "a frame is acknowledged before its deferred fsync", Unit("storage", "log::tests::writing::deferred_frame_waits_for_an_fsync_only_if_the_policy_requires_one"))
        .edit("core/storage/src/log/writer.rs", "if «self.unsynced_since.is_some()»\n                        && self.shared.options.fsync", "false"),
    bug("stale-purge-point-required", "a replica must reach the purge point of an earlier replica", Integration("members::rejoining::member_that_rejoined_starts_although_its_log_lost_the_removal"))
        .edit("core/node/src/storage.rs", "self.log.group_damage(id).tail_lost && Some(purged.index) <= joined_at", "false"),
    bug("lagging-replica-counts", "a replica that is far behind counts toward the tolerance", Unit("node", "tests::slow_link::replica_counts_toward_the_tolerance_only_once_it_has_caught_up"))
        .edit("core/node/src/cluster/tolerance.rs", "self.lag.contains_key(&(group.id, *node))", "false"),
    // Lost files
    bug("lost-segment-not-noticed", "a member that lost its newest meta segment votes", Integration("lost_files::cluster::lost_meta_segment_cannot_elect_a_leader_that_lacks_writes")),
    bug("new-segment-not-in-manifest", "the manifest keeps naming the segment that the start found", Integration("lost_files::single_node::lost_meta_segment_can_be_restored")),
    bug("unreferenced-item-stays-lost", "an item that no row needs keeps its lost segment reported", Unit("node", "tests::copies::unreferenced_item_does_not_keep_a_lost_segment_reported"))
        .edit("core/node/src/background/segment_repair.rs", "self.forget_if_unreferenced(&pass.batch)", "()"),
    // Snapshots
    bug("applied-mark-behind", "the state's applied index is one lower than it should be", Unit("node", "tests::changes::feed_token_survives_a_crash")),
    bug("half-installed-snapshot", "a member switches to a snapshot before it has all payloads", Integration("scrub::payload_missing_from_a_snapshot_is_read_from_another_member")),
    bug("install-keeps-old-overlay", "rows that no checkpoint held yet stay above an installed snapshot", Unit("storage", "engine::conformance::behavior::on_native::installed_checkpoint_replaces_everything")),
    bug("refused-state-is-installed", "a snapshot that openraft rejected is remembered as installed", Unit("node", "tests::copies::rejected_snapshot_leaves_no_files"))
        .edit("core/cluster/src/raft/incoming.rs", "now != from", "false"),
    bug("receive-directory-not-recreated", "the parent of the receive directories is reused after the fsync of its name failed", Unit("node", "tests::copies::cleanup_survives_a_power_cut_after_a_failed_fsync_of_the_data_directory"))
        .edit("core/cluster/src/replica/snapshot_receiver.rs", "disk.remove(parent)", "Ok(())"),
    bug("receive-directories-created-together", "one group's failed fsync can lose the receive directory of another", Unit("node", "tests::copies::cleanup_survives_a_failed_fsync_while_two_groups_receive_snapshots"))
        .edit("core/cluster/src/replica/snapshot_receiver.rs", "replica.store.creating_snapshot_dir.lock()", "Box::leak(Box::new(tokio::sync::Mutex::new(()))).lock()"),
    bug("dropped-checkpoint-requested-again", "a member is not notified that the checkpoint that it fetches is gone", Integration("scrub::repair_restarts_immediately_if_its_checkpoint_is_gone"))
        .edit("core/node/src/peer_requests.rs", "SnapshotError::Gone(_) => «reply::What::CheckpointGone(peer::CheckpointGone {})»", "failed(\"gone\")"),
    bug("cancelled-snapshot-not-held", "a leader that steps down drops the snapshot that a member is fetching", Unit("node", "tests::snapshot_resume::transfer_continues_under_the_new_leader"))
        .edit("core/cluster/src/raft/network.rs", "held.hold().await", "drop(held)"),
    // Boots
    bug("boot-lineage-ignored", "a higher boot number is enough, so an old copy of a disk is accepted after a few starts", Unit("node", "boot::known::tests::disk_restored_from_an_old_copy_is_rejected")),
    bug("boot-not-confirmed-before-vote", "a node votes and acknowledges entries before its boot is confirmed", Unit("node", "boot::exchange::tests::rejoining_replica_does_not_wait_for_removed_founders")),
    bug("boot-number-ignored", "every boot is confirmed", Unit("node", "boot::known::tests::disk_restored_from_an_old_copy_is_rejected")),
    bug("restored-node-supports-anyone", "a node restored from a snapshot helps elect a leader that lacks its forgotten entries", Integration("members::restores::restored_node_and_stale_node_elect_no_leader")),
    bug("reply-to-another-run", "a node accepts responses meant for its earlier run", Unit("node", "transport::tests::response_to_another_boot_is_ignored")),
    // Sessions
    bug("conditions-checked-by-the-gateway", "conditions are checked by a read before the write, not by apply", Integration("members::retries::only_one_of_two_racing_creates_succeeds")),
    bug("retry-without-session", "a repeated command carries no session", Integration("members::retries::create_succeeds_although_its_first_response_is_lost")),
    bug("session-result-not-looked-up", "apply executes a repeated command again", Unit("state", "tests::sessions::second_delivery_returns_the_first_result"))
        .edit("core/state/src/session.rs", "command.sequence <= session.highest", "false"),
    bug("unknown-is-not-done", "a command without a response counts as not executed", Integration("members::retries::write_without_any_response_has_an_unknown_outcome")),
    // State
    bug("apply-by-its-own-clock", "apply uses the clock of its node", Unit("state", "tests::objects::last_modified_never_goes_back_within_a_key"))
        .edit("core/state/src/apply_context.rs", "entry.now_ms", "minikv_base::env::clock::wall_ms()"),
    bug("bucket-delete-without-prepare-check", "a bucket that has objects can be deleted", Unit("state", "tests::delete_bucket::non_empty_bucket_is_not_deleted"))
        .edit("core/state/src/prepare.rs", "usage.versions + usage.markers + uploads == 0", "true"),
    bug("stale-bucket-epoch", "a group ignores that a command was planned with newer settings of the bucket", Unit("state", "tests::objects::command_planned_with_another_bucket_state_is_retryable"))
        .edit("core/state/src/apply_context.rs", "«»if epoch < facts.epoch", "return Ok(facts)"),
    bug("version-order-by-clock", "the version with the later clock is the newest", Integration("members::reads::overwrite_wins_although_the_clocks_went_back"))
        .edit("core/state/src/version.rs", "«»if new.null && current.null_seq != 0", "if let Some(former) = &current.version && self.now_ms < former.modified_ms { return self.drop_version(write_target, new); }"),
    bug("unreadable-row-stops-replica", "a replica that cannot read a row during apply stays stopped", Unit("cluster", "replica::apply::tests::unreadable_row_does_not_stop_a_replica_permanently"))
        .edit("core/cluster/src/replica/apply.rs", "fn may_pass(&self) -> bool {«»", "if matches!(self, EntryError::Apply(_)) { return false; }"),
    // Transactions
    bug("answer-before-the-commit", "the client receives \"done\" before the commit entry is committed", Unit("cluster", "txn::model::search::one_transaction_survives_every_single_fault")),
    bug("commit-before-every-yes", "the coordinator commits once its own group has prepared", Unit("cluster", "txn::model::search::one_transaction_survives_every_single_fault")),
    bug("commit-over-aborted", "a transaction commits after its abort was committed", Unit("state", "tests::transactions::decision_is_final_and_a_late_pending_changes_nothing"))
        .edit("core/state/src/txn_decision.rs", "match «state» {", "if state == TxnState::Aborted { TxnState::Pending } else { state }"),
    bug("no-record-is-aborted", "an intent without a transaction record is removed without committing the abort", Unit("cluster", "txn::recovery::tests::only_a_record_decides")),
    bug("participant-not-told", "the coordinator drops its record although a participant has not received the outcome", Unit("node", "tests::single_node::transaction_across_groups_is_atomic")),
    bug("pending-over-aborted", "a late `pending` is accepted after the abort was committed", Unit("state", "tests::transactions::decision_is_final_and_a_late_pending_changes_nothing"))
        .edit("core/state/src/txn_decision.rs", "Some(known) = «found»", "found.filter(|record| record.state != row::TxnState::Aborted as i32)"),
    bug("reader-takes-the-old-value", "a reader that meets an intent returns the old value, whatever was decided", Unit("node", "tests::single_node::transaction_across_groups_is_atomic")),
    bug("record-dropped-unconfirmed", "a transaction record is dropped before all participants have confirmed the outcome", Unit("state", "tests::transactions::decision_is_final_and_a_late_pending_changes_nothing"))
        .edit("core/state/src/txn_decision.rs", "!all_confirmed", "false"),
    bug("silence-is-an-abort", "a commit without a response counts as aborted", Unit("cluster", "txn::coordinator::tests::commit_with_unknown_outcome_is_never_proposed_again")),
    bug("written-over-an-intent", "a write ignores the intent on its key", Unit("state", "tests::transactions::intent_blocks_other_writes_until_it_is_decided"))
        .edit("core/state/src/apply_context.rs", "intent_of(write_target, &current)?", "None"),
    // Receipts
    bug("repeat-applied-again", "a request is applied although it has a receipt", Simulation("--clients repeats"))
        .edit("core/state/src/receipts.rs", "self.ledger.get(&key)?.is_some()", "false"),
    bug("failure-leaves-no-receipt", "a request whose condition has failed can succeed when it is repeated", Unit("state", "tests::receipts::late_attempt_cannot_succeed_after_its_condition_has_failed"))
        .edit("core/state/src/apply.rs", "applying.keep_failure(body, &refusal)?", "()"),
    bug("commit-ignores-a-receipt", "a transaction commits although another attempt has recorded a failure", Unit("state", "tests::receipts::commit_is_aborted_if_another_attempt_has_left_a_receipt"))
        .edit("core/state/src/txn_decision.rs", "self.has_receipt(receipt)?", "false"),
    bug("receipt-expires-early", "a receipt expires after five minutes", Unit("state", "tests::receipts::receipt_lasts_ten_whole_minutes_and_then_frees_its_space"))
        .edit("core/state/src/receipts.rs", "saturating_sub(«PERIODS_KEPT»)", "1"),
    bug("views-are-not-compared", "a multi-key read combines views of its groups without comparing their stamps", Unit("node", "tests::transactions::readers_see_whole_transactions_and_finish_under_constant_load")),
    bug("late-commit-is-shown", "a multi-key read shows a transaction although one of its views precedes the prepare", Unit("node", "tests::transactions::readers_see_whole_transactions_and_finish_under_constant_load")),
    bug("contender-never-reserves", "a request that transactions keep overtaking makes no reservation", Unit("node", "tests::transactions::constantly_checked_key_can_be_written_and_expires")),
    // Change feed
    bug("entries-are-not-held", "a page of the feed counts as whole although part of a transaction has not been read", Unit("node", "tests::transactions::whole_pages_keep_coming_under_constant_load_and_after_resuming_elsewhere")),
    bug("settled-before-finish", "a watch's first mark ignores committed transactions that a group has not applied", Unit("node", "tests::transactions::settled_token_follows_every_part_of_an_acknowledged_transaction")),
    bug("change-position-by-sequence", "a change is positioned in the feed where its version got its sequence, not where it became visible", Unit("state", "tests::changes::transaction_appears_in_the_feed_when_it_becomes_visible"))
        .edit("core/state/src/changes.rs", "keys::change(«self.group.index», ordinal)", "change.revision >> 12"),
    bug("token-skips-a-group", "a token skips a group's changes that did not fit in the page", Integration("members::reads::small_pages_of_the_change_feed_skip_no_change")),
    // Limits
    bug("debt-not-paid-first", "groups get shares although more is stored than the limit allows, so deletes pay for writes", Unit("state", "quota_allocation::tests::quota_below_the_usage_allocates_nothing"))
        .edit("core/state/src/quota_allocation.rs", "shares: «Vec::new()»", "empty(closed)")
        .edit("core/state/src/quota_share.rs", "let dealt = «!deal.shares.is_empty()»", "false"),
    bug("freed-room-counts-twice", "a group may use quota freed during an allocation, which also counts it", Unit("state", "tests::quota_shares::quota_freed_during_an_allocation_waits_for_the_next_one"))
        .edit("core/state/src/quota_share.rs", "taken > 0 || account.open", "true"),
    bug("refused-while-room-moves", "a write is rejected based on group usage measured at different times", Integration("quotas::write_fits_although_an_object_moves_during_allocation")),
    // TTL
    bug("time-out-by-sequence", "a time-out removes the version that it has waited for, although that was renewed", Unit("state", "tests::ttl::renewal_always_wins_over_the_earlier_timeout"))
        .edit("core/state/src/ttl.rs", "«»self.replace_timer(&write_target, &mut current, renew.ttl_ms)", "current.timer = None")
        .edit("core/state/src/ttl.rs", "named != Some(name)", "false"),
    bug("timers-by-the-wall-clock", "a leader counts short TTLs by its wall clock", Unit("cluster", "leader::timers::tests::short_ttl_ignores_the_wall_clock")),
    // Chunks
    bug("claim-below-majority", "a claim needs one copy only", Unit("state", "tests::members::claim_needs_a_majority_and_lists_the_missing_copies"))
        .edit("core/state/src/claim.rs", "members.len() / 2", "0"),
    bug("claims-not-looked-for", "a member fetches only copies that are on the list of missing ones", Unit("cluster", "store::repair_queue::tests::full_queue_triggers_a_search_of_all_rows")),
    bug("copies-told-before-they-are-stored", "a claim names every member as a holder", Integration("members::copies::missing_copy_stays_listed_until_it_is_fetched")),
    bug("copy-confirmed-unfetched", "a member confirms a missing copy without fetching it", Integration("members::copies::missing_copy_stays_listed_until_it_is_fetched")),
    bug("frame-acknowledged-before-fsync", "a frame is acknowledged before its fsync", Integration("members::consensus::upload_waits_for_the_fsync_of_its_frames")),
    bug("frames-of-closed-stages-taken", "a member stores frames of stages that have ended", Integration("members::copies::frame_that_arrives_after_its_object_was_released_is_not_kept")),
    bug("late-claim-applies", "a claim of a closed stage is applied", Unit("state", "tests::objects::late_claim_of_an_abandoned_stage_is_rejected"))
        .edit("core/state/src/claim.rs", "«»let stage = stage.ok_or(Refusal::StageGone)?;", "if stage.is_none() { return Ok((id, row::Stage { upload: \"gone\".into(), ..row::Stage::default() })); }"),
    bug("no-second-look-at-the-stage", "a frame is kept although its stage ended while it was written", Unit("cluster", "store::stage_watch::tests::snapshot_ends_only_the_watches_that_began_before_it")),
    bug("pins-ignored", "chunks are released although they are still being read", Integration("members::moving::download_completes_although_its_node_drops_the_group")),
    bug("reads-ask-nobody", "a GET does not ask other members for missing or damaged bytes", Integration("chunks::damaged_chunks_are_read_from_another_member_and_repaired")),
    bug("recovered-frames-not-judged", "frames that recovery found stay, even if nothing refers to them", Unit("node", "tests::simulated::unreferenced_payload_copy_is_not_kept")),
    bug("released-at-once", "the next sweep releases freed chunks even if they are being read", Integration("chunks::clock_jump_does_not_release_chunks_being_read")),
    bug("released-by-the-wall-clock", "a leader trusts the wall clock of the node that freed a chunk", Integration("chunks::clock_jump_does_not_release_chunks_being_read")),
    bug("short-list-not-kept", "a claim does not list missing copies", Unit("state", "tests::members::claim_needs_a_majority_and_lists_the_missing_copies"))
        .edit("core/state/src/claim.rs", "all.filter(|node| !have.contains(node)).collect()", "Vec::new()"),
    bug("silent-node-forgotten-between-groups", "a reader waits for a silent node once in each group", Unit("node", "tests::copies::silent_node_costs_a_reader_one_timeout_for_all_groups"))
        .edit("core/cluster/src/chunk/fetch.rs", "&group.pressure.unresponsive", "&group.unresponsive"),
    // Membership changes
    bug("acknowledged-as-earlier-member", "copies count that a node acknowledged before it left the group and came back", Unit("state", "tests::members::acknowledgments_from_before_a_node_left_do_not_count"))
        .edit("core/state/src/claim.rs", "self.all.get(node) == Some(*life)", "self.all.contains_key(node)"),
    bug("admit-without-confirmation", "a learner counts as a member before it has everything", Unit("state", "tests::members::replacement_counts_only_once_it_has_every_chunk"))
        .edit("core/state/src/members.rs", "admit.confirmed_index < candidate.since_index", "false"),
    bug("change-over-in-any-term", "what a leader saw of a membership change counts in later terms", Unit("state", "tests::members::leader_view_of_the_membership_counts_only_in_its_term"))
        .edit("core/state/src/members.rs", "seen_in != self.group.term", "false"),
    bug("claim-counts-strangers", "a claim counts copies on nodes that are not members", Unit("state", "tests::members::claim_needs_a_majority_and_lists_the_missing_copies"))
        .edit("core/state/src/claim.rs", "self.holding(holders)", "holders.keys().copied().collect()")
        .edit("core/state/src/claim.rs", "members.intersection(nodes).count()", "nodes.len()"),
    bug("data-removed-without-asking", "a node deletes its member once the directory names other nodes, without asking the group", Integration("members::leaving::drained_node_keeps_its_copy_while_the_group_counts_on_it")),
    bug("learner-counts-as-member", "a claim counts the copy of a learner", Unit("state", "tests::members::replacement_counts_only_once_it_has_every_chunk"))
        .edit("core/state/src/claim.rs", "&[Member, Retiring]", "&[Member, Retiring, Learner]")
        .edit("core/state/src/claim.rs", "&[Member, Admitted]", "&[Member, Admitted, Learner]"),
    bug("openraft-before-the-state", "openraft changes the voters before the state has", Unit("cluster", "leader::membership::tests::change_that_is_no_longer_wanted_is_undone")),
    bug("rehosted-votes-at-once", "a member that came back empty votes at once", Integration("members::rejoining::member_that_rejoins_empty_does_not_elect_a_stale_candidate")),
    bug("silent-peer-queried-again", "a node that does not know the groups waits four times for each dead peer", Integration("members::gateways::node_without_groups_waits_for_each_silent_peer_only_once"))
        .edit("core/node/src/cluster/follow_directory.rs", "let turn = if «knows_groups» {", "true"),
    // Drives and packs
    bug("backup-hold-ignored", "packed runs are released while a backup still needs them", Unit("node", "tests::backup_drives::backup_completes_although_its_pack_is_deleted")),
    bug("cloned-drive-used", "a node uses a drive that group 0 assigns to another node", Integration("drives::cluster::clone_on_another_node_is_not_used")),
    bug("drives-stay-with-replaced-node", "the drives of a removed node are not bound to the node that has them now", Integration("drives::cluster::replacement_node_takes_over_the_drives_without_a_rebuild")),
    bug("fragments-not-scrubbed", "a scrub reads no fragment", Integration("drives::packs::scrub_finds_and_rebuilds_a_corrupt_fragment")),
    bug("no-degraded-reads", "a read fails with the drive of its data fragment", Integration("drives::packs::any_m_drives_may_fail")),
    bug("no-slow-down-while-packing", "a data directory is reported as full although packing is freeing it", Integration("drives::packs::client_that_retries_stores_three_times_the_capacity_of_the_data_directory")),
    bug("old-data-directory-accepted", "a node starts although its drives are newer than its data directory", Integration("drives::recovery::old_data_directory_does_not_start")),
    bug("orphans-not-reattached", "fragments that a recovery lost track of are not used", Integration("drives::recovery::recovery_reattaches_repacked_data_and_keeps_other_files_until_the_purge")),
    bug("reader-keeps-old-location", "a reader that misses its bytes does not read the extent again", Integration("drives::packs::download_follows_its_data_to_a_new_pack")),
    bug("same-label-used-twice", "two paths with the same label are both used", Integration("drives::identity::clone_of_a_drive_is_rejected")),
    bug("stale-packs-kept", "a pack that a crash left open is never dropped", Integration("drives::packs::power_cut_at_any_step_of_packing_loses_nothing_and_leaves_no_file")),
    bug("unmounted-drive-formatted", "the empty mount point of a drive is formatted", Integration("drives::identity::unmounted_drive_is_not_formatted_and_returns_with_its_data"))
        .edit("core/drives/src/local/identify.rs", "one.expected.or(missing.copied())", "None")
        .edit("core/drives/src/local/open.rs", "«»let formats = ", "return Ok(())"),
    bug("verdict-from-a-lagging-replica", "a drive's files are judged by a replica that has not applied their entries", Integration("drives::cluster::lagging_node_deletes_no_fragment")),
    bug("drive-io-without-deadline", "a request waits forever for a hanging drive", Unit("storage", "drive::tests::reads::hanging_drive_fails_at_its_deadline_and_delays_no_other")),
    bug("existing-fragment-not-fsynced", "a retry acknowledges an existing fragment without an fsync of its directory", Unit("storage", "drive::tests::writes::last_piece_that_is_retried_after_a_kill_is_durable_or_rejected")),
    bug("fragment-blocks-not-verified", "blocks of a fragment are returned without verifying their checksums", Unit("storage", "drive::tests::reads::corrupt_block_is_never_returned_and_its_file_becomes_suspect")),
    bug("fragment-name-not-fsynced", "a fragment is acknowledged before the fsync of its directory", Unit("storage", "drive::tests::writes::acknowledged_fragment_survives_a_power_cut")),
    bug("fragment-name-reused", "all placements of a fragment have the same file name", Unit("storage", "drive::tests::packs::every_placement_of_a_fragment_has_its_own_name")),
    bug("fragment-not-fsynced", "a fragment is acknowledged without an fsync of its bytes", Unit("storage", "drive::tests::writes::acknowledged_fragment_survives_a_power_cut")),
    bug("parity-not-checked", "wrong parity is stored without being decoded first", Unit("storage", "drive::tests::packs::any_k_fragments_rebuild_the_others_exactly")),
    bug("wrong-parity", "the codec computes wrong parity", Unit("storage", "drive::tests::packs::any_k_fragments_rebuild_the_others_exactly")),
    bug("attach-to-open-pack", "runs are attached to a pack that is not sealed", Unit("state", "tests::packed_runs::runs_are_attached_only_to_a_sealed_pack"))
        .edit("core/state/src/packs/mod.rs", "|pack| «pack.row.sealed»", "true"),
    bug("attach-without-compare", "a run is attached although it was deleted or has moved", Unit("state", "tests::packed_runs::run_that_was_deleted_while_it_was_packed_does_not_come_back"))
        .edit("core/state/src/packs/extents.rs", "!was_there", "false"),
    bug("frames-needed-only-if-loose", "members do not keep the frames of a run that has no loose row yet", Unit("state", "tests::packed_runs::run_without_a_loose_row_still_needs_its_frames"))
        .edit("core/state/src/read/packs.rs", "fn is_packed(view: &dyn View, run: &ChunkRun) -> Result<bool, EngineError> {«»", "if packing(view, run.vshard)?.is_some() { return Ok(!is_loose(view, run)?); }"),
    bug("frames-released-like-a-deleted-run", "releasing the frames of a packed run also removes its extent", Unit("state", "tests::packed_runs::frames_stay_until_their_release_and_the_extent_outlives_them"))
        .edit("core/state/src/packs/extents.rs", "if old.pack.is_none() {«»", "self.release_extent(&run)?"),
    bug("live-pack-dropped", "a pack with live bytes is dropped", Unit("state", "tests::packs::pack_is_dropped_only_after_its_last_byte_is_released"))
        .edit("core/state/src/packs/lifecycle.rs", "pack.row.live > 0", "false"),
    bug("move-worsens-spread", "a move puts more fragments on one node than the pack can lose", Unit("state", "tests::packs::move_does_not_take_a_pack_below_the_tolerance_of_its_group"))
        .edit("core/state/src/packs/moves.rs", "!is_spread", "false"),
    bug("narrow-pack-cannot-move", "the packs of a single node cannot spread when it becomes a cluster", Unit("state", "tests::packs::pack_of_a_single_node_spreads_step_by_step_when_it_becomes_a_cluster"))
        .edit("core/state/src/packs/moves.rs", "«»let is_spread", "if !before.covers(needed) { return Err(TryAgain::StalePlacement.into()); }"),
    bug("orphans-deleted-after-recovery", "files whose rows a recovery discarded count as garbage", Unit("state", "tests::packs::files_from_before_a_recovery_are_kept_until_they_are_purged"))
        .edit("core/state/src/read/packs.rs", "if «is_judged»", "true"),
    bug("pack-on-any-drives", "a new pack need not survive as many failures as its group", Unit("state", "tests::packs::new_pack_survives_as_many_node_failures_as_its_group"))
        .edit("core/state/src/packs/lifecycle.rs", "!is_spread", "false"),
    bug("packed-copies-still-missing", "a packed run stays on the list of missing copies", Unit("state", "tests::packed_runs::packed_run_has_no_missing_copies"))
        .edit("core/state/src/packs/extents.rs", "if «was_loose»", "false"),
    bug("packed-frames-fetched-back", "members fetch the frames of packed runs", Unit("state", "tests::packed_runs::frames_of_a_packed_run_are_kept_but_not_fetched"))
        .edit("core/state/src/read/packs.rs", "view.get(&keys::extent(run.vshard, run.stage))?.is_some()", "false"),
    bug("pending-fragment-is-garbage", "a fragment that is being written counts as garbage", Unit("state", "tests::packs::file_is_live_from_the_entry_that_names_it"))
        .edit("core/state/src/read/packs.rs", "if «is_pending»", "false"),
    bug("rebuilt-fragment-not-compared", "a slot switches to a rebuilt fragment that differs from the original", Unit("state", "tests::packs::slot_switches_only_to_a_file_with_the_original_checksum"))
        .edit("core/state/src/packs/moves.rs", "done.acks.iter().all(is_original)", "true"),
    bug("sealed-without-all-fragments", "a pack is sealed before all its fragments are durable", Unit("state", "tests::packs::pack_is_sealed_only_when_every_placement_is_acknowledged"))
        .edit("core/state/src/packs/lifecycle.rs", "!is_complete", "false"),
    bug("drives-on-one-device-counted-twice", "drives on one device count as independent failures", Unit("drives", "plan::tests::health::drives_on_one_device_count_as_one_failure")),
    bug("no-space-reserved", "new data uses the space that rebuilds and repacks need", Unit("drives", "plan::tests::space::loose_data_counts_as_free_space_only_for_its_own_packing")),
    bug("packs-need-the-second-node", "packs are spread over a node that has no replica of their group", Integration("drives::growth::second_node_joins_and_leaves_without_lowering_the_tolerance")),
    bug("offline-drive-is-lost", "fragments are rebuilt as soon as their drive is offline", Unit("drives", "plan::tests::health::offline_drive_lowers_the_margin_but_is_not_rebuilt")),
    bug("wiped-drive-gets-directories", "directories are created on a drive that was wiped while it was attached", Unit("storage", "drive::tests::labels::drive_wiped_while_it_is_attached_can_be_replaced"))
        .edit("core/storage/src/drive/write.rs", "drive.probe().map_err(io::Error::other)?", "()"),
    bug("wiped-drive-gets-a-label", "the second copy of a label is written to a drive that was wiped after the first", Unit("storage", "drive::tests::labels::drive_wiped_between_the_copies_of_its_label_stays_empty"))
        .edit("core/storage/src/drive/label.rs", "Err(io::Error::other(\"the path no longer holds this drive\"))", "Ok(())"),
    // Direct writes, by the rules of docs/internals/decisions/direct-writes.md
    bug("w1-pack-for-each-run", "an idle pack is never used again", Integration("drives::direct::packs_are_reused_after_a_restart_until_they_are_full"))
        .edit("core/drives/src/plan/appends.rs", "usable.max_by_key(|pack| pack.committed_blocks())", "None"),
    bug("w1-leases-not-limited", "a shard has any number of leases", Unit("drives", "plan::tests::appends::leases_of_a_shard_are_limited"))
        .edit("core/drives/src/plan/appends.rs", "packs.iter().filter(is_taken).count() >= MAX_LEASES", "false"),
    bug("w2-memory-not-limited", "a run takes no share of the memory", Integration("drives::direct::stalled_uploads_cannot_take_unbounded_memory_or_block_others"))
        .edit("core/cluster/src/pack/direct.rs", "stripe.min(len)", "0"),
    bug("w2-busy-node-uses-the-log", "a run goes to the log although that only adds work", Integration("drives::direct::uploads_wait_for_busy_drives_instead_of_going_to_the_log"))
        .edit("core/cluster/src/pack/stripe_memory.rs", "!self.is_saturated()", "true"),
    bug("w3-run-begins-anywhere", "a run may begin before the end of its file", Unit("storage", "drive::tests::appends::repeated_and_late_pieces_are_never_written"))
        .edit("core/storage/src/drive/append.rs", "len != piece.start", "false"),
    bug("w3-failed-lease-keeps-pack-open", "a pack accepts runs after a lease without a claim", Unit("state", "tests::appends::lease_that_ends_without_its_claim_closes_the_pack"))
        .edit("core/state/src/packs/appends.rs", "(None, true)", "(None, false)"),
    bug("w4-any-drives-will-do", "a claim does not need every drive", Unit("state", "tests::appends::claim_needs_the_lease_every_drive_and_the_right_end"))
        .edit("core/state/src/packs/appends.rs", "acknowledged.ok_or(stale.clone())?", "acknowledged.unwrap_or(&0)"),
    bug("w4-run-not-fsynced", "a drive acknowledges a run before its fsync", Unit("storage", "drive::tests::appends::acknowledged_run_survives_a_power_cut_at_any_step_of_the_next"))
        .edit("core/storage/src/drive/append.rs", "file.sync_data().await.map_err(failed)?", "()"),
    bug("w5-failed-drive-fails-upload", "a run is not read back into the log", Integration("drives::direct::upload_survives_m_drives_that_fail_hang_or_fill_up"))
        .edit("core/cluster/src/chunk/route.rs", "self.copy_to_log(appender.stop().await).await", "Err(KvError::Unavailable(String::new()))"),
    bug("w5-read-misses-queued-pieces", "pieces that a drive has accepted but not written cannot be read", Integration("drives::direct::upload_survives_if_all_drives_reject_pieces_that_they_have_accepted"))
        .edit("core/storage/src/drive/read.rs", "self.state.appends.read(&name, &range)", "None::<Bytes>"),
    bug("w6-open-pack-is-moved", "a fragment is copied while its pack accepts runs", Unit("state", "tests::appends::pack_is_moved_only_after_it_is_closed_and_dropped_only_without_a_lease"))
        .edit("core/state/src/packs/appends.rs", "row.is_some_and(|row| !row.closed)", "false"),
    bug("w7-checksum-not-extended", "a claim keeps the old checksums of the files", Integration("drives::direct::scrub_finds_and_rebuilds_a_corrupt_fragment_of_an_appendable_pack"))
        .edit("core/state/src/packs/appends.rs", "row::Slot { crc64, ..before }", "before"),
    bug("w7-pack-not-sealed", "a pack is not checked while it accepts runs", Integration("drives::direct::scrub_finds_and_rebuilds_a_corrupt_fragment_of_an_appendable_pack"))
        .edit("core/state/src/packs/appends.rs", "(Some(layout.to_row()), true)", "(Some(layout.to_row()), false)"),
    bug("w8-no-footer", "a run ends with zeros", Integration("drives::direct::deletes_free_the_space_of_an_appendable_pack"))
        .edit("core/cluster/src/pack/append.rs", "appended.suffix(run)", "vec![0; appended.suffix(run).len()].into()"),
    bug("w9-drive-ignores-longer-file", "a node starts although an idle pack is longer than its row", Integration("drives::direct_recovery::old_data_directory_is_detected_although_no_file_is_new"))
        .edit("core/drives/src/local/rollback.rs", "len > Some(committed)", "false"),
    bug("w9-leader-checks-no-file", "a leader leases, closes or drops a pack whose files may be longer than its row", Integration("drives::direct_recovery::pack_that_looks_empty_is_not_dropped_before_its_files_are_checked"))
        .edit("core/drives/src/leader/lost_runs.rs", "self.has_placed(pack)", "true"),
    bug("w9-lease-not-fsynced", "a run is appended before its lease is durable", Integration("drives::direct_recovery::power_cut_with_a_relaxed_fsync_is_not_taken_for_an_old_data_directory"))
        .edit("core/cluster/src/pack/append.rs", "drives.direct.service()?.sync_log().await?", "()"),
    bug("w10-gateway-needs-no-lease", "a gateway may append to any file", Integration("drives::direct_cluster::gateway_cannot_append_without_the_lease"))
        .edit("core/drives/src/manager/appends.rs", "is_from_gateway && piece.offset == piece.start", "false"),
    // Downloads
    bug("small-last-part-read-late", "a download reads an inline part only when it reaches it", Integration("drives::packs::download_ends_with_its_small_last_part_although_the_object_is_overwritten"))
        .edit("core/cluster/src/kv/get.rs", "pieces.pop()", "None::<BoxStream<'static, Result<Bytes, ReadItemError>>>"),
    // Mirrored data directory
    bug("mirror-damage-not-retried", "a checksum error is not retried on another leg", Unit("storage", "mirror::tests::damage::log_is_read_from_another_leg_and_repaired")),
    bug("mirror-leg-counts-before-its-copy", "a new leg is in sync before its files are copied", Unit("storage", "mirror::tests::changes::new_leg_is_equal_although_files_change_during_the_copy")),
    bug("mirror-leg-not-struck-out", "an fsync returns while the labels still list a failed leg", Unit("storage", "mirror::tests::faults::failed_leg_that_returns_alone_does_not_look_current")),
    bug("mirror-legs-not-compared", "legs are not made equal after a crash", Unit("storage", "mirror::tests::crashes::crash_during_writes_leaves_equal_legs_with_all_synced_data")),
    bug("mirror-starts-with-half", "half of the labels suffice for a start", Unit("storage", "mirror::tests::starts::half_of_the_drives_start_only_with_confirmation")),
    // Disks and damage
    bug("brought-back-to-any-checkpoint", "a repaired member gets a state that may be older than what it had acknowledged", Integration("scrub::member_with_a_damaged_log_is_repaired_and_votes_again")),
    bug("brought-back-with-the-old-vote", "a repaired member keeps the vote that it remembers", Integration("scrub::member_that_lost_its_vote_continues_in_an_unused_term")),
    bug("damaged-voter-votes", "a member that lost its newest entries votes before it is repaired", Integration("damage::only_damage_to_the_latest_vote_makes_a_group_read_only")),
    bug("enospc-is-success", "a write to a full disk counts as done", Unit("storage", "engine::conformance::behavior::on_native::failed_checkpoint_loses_nothing")),
    bug("failed-fsync-is-tried-again", "a failed fsync is retried, and the retry is trusted", Unit("storage", "log::tests::writing::nothing_is_acknowledged_after_a_failed_write_or_fsync")),
    bug("misdirected-read-not-noticed", "checksums do not cover the position of a record", Integration("members::copies::misdirected_read_does_not_return_another_chunk")),
    bug("records-behind-a-torn-one-believed", "recovery keeps records after a torn one", Unit("storage", "log::tests::crashes::torn_tail_spanning_a_segment_roll_leaves_a_prefix")),
    bug("recovered-tail-not-fsynced", "recovery uses the end of the log without another fsync", Unit("storage", "log::tests::crashes::power_cut_at_any_point_of_recovery_loses_nothing")),
    bug("repair-writes-back-the-bad-copy", "a repair writes this node's own damaged bytes", Integration("members::copies::repaired_copy_has_the_original_bytes")),
    bug("repaired-bytes-not-verified", "a member sends bytes for a repair without verifying them", Integration("members::copies::object_that_is_damaged_on_every_member_is_not_served")),
    bug("scrubber-believes-without-looking", "the scrubber counts items that it did not read", Integration("scrub::single_node_reports_damage_and_never_serves_it")),
    bug("segment-unlinked-too-early", "a log segment is deleted before a checkpoint of the location index", Unit("node", "tests::unlink::segment_is_deleted_only_after_no_durable_location_refers_to_it")),
    bug("snapshot-ignores-intents", "a group takes the cuts of a bucket snapshot while a transaction is undecided", Unit("state", "tests::bucket_snapshots::group_takes_its_cuts_only_once_no_intent_remains")),
    bug("snapshot-protects-nothing", "a version that a bucket snapshot shows can be removed", Unit("state", "tests::bucket_snapshots_model::snapshots_never_change_and_protect_only_what_they_show")),
    bug("standby-frees-despite-damage", "a standby frees data while the primary cannot read an object", Integration("standby::damage::nothing_is_freed_while_the_primary_cannot_read_an_object"))
        .edit("core/node/src/standby/round.rs", "if «self.marker.missing_items == 0» {", "true"),
    bug("standby-frees-shared-data", "a standby frees an item that another row needs", Integration("standby::rounds::shared_payload_is_freed_with_its_last_value"))
        .edit("core/node/src/standby/references.rs", "self.references.row_of(&item)?.is_none()", "true"),
    bug("standby-journal-not-fsynced", "a standby changes rows before its journal is durable", Integration("standby::crashes::committed_journal_survives_a_power_cut_and_damage_to_one_copy"))
        .edit("core/node/src/standby/journal.rs", "file.sync_data().await?", "()"),
    bug("truncation-not-recorded", "a truncation is not written to the log", Unit("storage", "log::tests::damaging::purge_or_truncation_clears_a_damaged_entry")),
];

impl fmt::Display for PlantedBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.name)?;
        writeln!(f, "    {}", self.effect)?;
        write!(f, "    caught by {}", self.caught_by)
    }
}

impl fmt::Display for CaughtBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unit(name, test) => write!(f, "-p minikv-{name} --lib {test}"),
            Integration(test) => write!(f, "-p minikv-tests --test simulation {test}"),
            Simulation(flags) => write!(f, "simulate --mix fixed {flags}"),
        }
    }
}
