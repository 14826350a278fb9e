//! The replicated state machine.

pub mod apply {
    pub use minikv_state::apply::{
        Applied, ApplyError, Dropped, GroupContext, MAX_OPERATIONS, apply,
    };
}

pub mod apply_result {
    pub use minikv_state::apply_result::{
        ApplyResult, Completed, Done, TryAgain, bucket_of_row, versioning_of_row, versioning_to_row,
    };
}

pub mod claim {
    pub use minikv_state::claim::{ChunkMembers, MAX_COPY_RUNS};
}

pub mod cluster_version {
    pub use minikv_state::cluster_version::{
        BLOCKED_ENCRYPTION, CHANGES, ClusterVersion, DEALS, DRIVES, EXPIRE_BATCHES,
        GROUPS_AND_PROVIDERS, KEY, ORIGINS, POLICY_DIALECTS, REPLACES_TAGS, REVISIONS, TABLE,
        TENANT_DESTINATIONS, TIMERS, UNCOVERED, VersionRow, WEBSITES, needed_by,
    };
}

pub mod entry {
    pub use minikv_state::entry::{
        Body, DecodedEntry, Entry, ForwardedEntry, ForwardedEntryError, conditions, crc64, decode,
        encode, inline, new_version, staged, with_time,
    };

    #[deprecated(note = "use `ForwardedEntryError`")]
    pub use self::ForwardedEntryError as NotTaken;
    #[deprecated(note = "use `DecodedEntry`")]
    pub type Frame = DecodedEntry;
    #[deprecated(note = "use `ForwardedEntry`")]
    pub type Taken = ForwardedEntry;
}

pub mod free_list {
    pub use minikv_state::free_list::MAX_RELEASED;
}

pub mod identity {
    pub use minikv_state::identity::{
        EXTERNAL_USER_ROWS, SESSION_ROWS, TABLE, VERSION, is_sign_in,
    };
}

pub mod intent {
    pub use minikv_state::intent::{TxnRef, TxnState, txn_id, txn_name};
}

pub mod keys {
    pub use minikv_state::keys::{
        DIRECTORY_SPACE, GROUP_SPACE, KeyRange, UploadName, all_missing_copies, all_of_vshard,
        all_open_uploads, bucket, bucket_name, buckets, change, changes_from, cluster, counters,
        credential, credentials, current, currents, deal, deals, directory_bucket,
        directory_buckets, directory_tenant, directory_tenants, drive, drive_settings, drives,
        everything, extent, extents, feed, fragment, fragments_on, free, free_upload, free_uploads,
        frees_from, identity, is_of_packs, just_after, loose, loose_runs, members, missing_copies,
        missing_copies_of_stage, missing_count, missing_counts, node, nodes, object_rows, older,
        olders, olders_of_key, opaque, opaques, opaques_of, open_upload, open_uploads,
        open_uploads_of_key, pack, packing, packs, parse_bucket, parse_change, parse_credential,
        parse_current, parse_deal, parse_fragment, parse_free, parse_missing_copies,
        parse_missing_count, parse_older, parse_open_upload, parse_pack, parse_part,
        parse_placement, parse_push, parse_session, parse_stage, parse_superseded, parse_tenant,
        parse_timer, parse_vshard, part, parts, placement, placements, prepared, prepareds, push,
        pushes, result, results, session, sessions, share_of_chunks, share_of_payload,
        share_of_upload, stage, stages, successor, superseded, superseded_from, tenant,
        tenant_name, tenants, the_group, timer, timers, txn, txns, upload, vshard, vshard_home,
        vshard_homes, vshards,
    };
}

pub mod lifecycle {
    pub use minikv_state::lifecycle::{MAX_EXPIRED, fits_batch};
}

pub mod list_merge {
    pub use minikv_state::list_merge::{Merge, MergeStep, covers_all};

    #[deprecated(note = "use `MergeStep`")]
    pub use self::MergeStep as Next;
}

pub mod list_uploads {
    pub use minikv_state::list_uploads::page;
}

pub mod list_versions {
    pub use minikv_state::list_versions::page;
}

pub mod lock {
    pub use minikv_state::lock::{default_retention, retention};
}

pub mod packs {
    pub use minikv_state::packs::{MAX_ATTACHED, MAX_BACKFILLED, MAX_RELEASED_PACKED};

    pub mod tolerance {
        pub use minikv_state::packs::tolerance::{Tolerance, survivable};
    }
}

pub mod placement_policy {
    pub use minikv_state::placement_policy::PlacementPolicy;
}

pub mod quota_allocation {
    pub use minikv_state::quota_allocation::{ClosedGroupUsage, Shares, share_out};
}

pub mod read {
    pub use minikv_state::read::{
        BucketFacts, Decisions, FeedPage, FeedRead, FileVerdict, FreeItem, LifecyclePage,
        LifecyclePosition, Lookup, OpenStage, OpenUpload, OwnedVshard, PackedRun, PartContent,
        PreparedPart, Reference, RunExtent, StoredContent, StoredPack, SupersededRun, TxnRecord,
        UploadState, account, bucket_by_id, bucket_by_name, bucket_usage, buckets, changes,
        chunks_missing_on, closed_accounts, closing, cluster, contents_of_row, credential,
        credentials, deal, deals, deleted_buckets_in_use, drive_settings, drives, end_of_feed,
        extent, extents, facts, facts_to_push, feed_needs_upgrade, file_verdict,
        final_content_of_row, fragments_on, free_list, has_deals, has_free_uploads,
        has_missing_copies, has_timer, holds, identity, incarnation, is_loose, is_packed,
        is_upload_open, lifecycle_page, lifecycle_uploads, loose_runs, member_since, members,
        missing_copies, missing_copies_after, missing_copies_by_node, missing_copies_of_stage,
        missing_count, next_bucket, nodes, object_of_row, opaque, opaques, open_uploads, pack,
        packed_run, packing, packs, part_contents, parts, parts_of_version, placement, placements,
        prepared, prepareds, pushes, references_of_all_vshards, references_of_free_list,
        references_of_row, references_of_vshard, session, sessions, stage, stages, superseded,
        tenant, tenant_usage, tenant_usages, tenants, timers_after, txn, txns, unreleased_bytes,
        upload, usages, version, vshard, vshard_homes, vshards,
    };

    #[deprecated(note = "use `BucketFacts`")]
    pub type Facts = BucketFacts;
}

pub mod replicas {
    pub use minikv_state::replicas::Replicas;
}

pub mod restored {
    pub use minikv_state::restored::NewCluster;
}

pub mod session {
    pub use minikv_state::session::WINDOW;
}

pub mod transact {
    pub use minikv_state::transact::MAX_ITEMS;
}

pub mod ttl {
    pub use minikv_state::ttl::{MAX_TIMED_OUT, ttl_to_wire};
}

#[deprecated(note = "use `apply_result`")]
pub mod answer {
    pub use minikv_state::apply_result::{
        ApplyResult, Completed, Done, TryAgain, bucket_of_row, versioning_of_row, versioning_to_row,
    };

    #[deprecated(note = "use `ApplyResult`")]
    pub use self::ApplyResult as Answer;
}

#[deprecated(note = "use `quota_allocation`")]
pub mod deal {
    pub use minikv_state::quota_allocation::{ClosedGroupUsage, Shares, share_out};

    #[deprecated(note = "use `ClosedGroupUsage`")]
    pub type Closed = ClosedGroupUsage;
}
