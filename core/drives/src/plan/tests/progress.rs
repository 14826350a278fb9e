//! The progress of a rebuild, from invented surveys.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_proto::control::RebuildProgress;
use minikv_proto::drive::{DriveUse, GroupSurvey};

use crate::plan::progress::{RebuildHistory, estimate};

fn survey(group: u32, left: u64) -> GroupSurvey {
    let used = DriveUse {
        rebuild_bytes: left,
        ..DriveUse::default()
    };
    GroupSurvey {
        group,
        rebuilding_bytes: 4 * left,
        drives: vec![used],
        ..GroupSurvey::default()
    }
}

/// The progress of a leader that has seen these surveys at these seconds. The last ones are current.
fn leader(seen: &[(u64, &[GroupSurvey])]) -> RebuildProgress {
    let (start, mut history) = (clock::now(), RebuildHistory::default());
    let at = |seconds: u64| start + Duration::from_secs(seconds);
    let ((now, current), earlier) = seen.split_last().unwrap();
    for (seconds, surveys) in earlier {
        history.observe(surveys, at(*seconds));
    }
    history.progress(current, at(*now))
}

#[test]
fn rate_follows_the_last_minutes() {
    let progress = leader(&[
        (0, &[survey(1, 100_000)]),
        (300, &[survey(1, 40_000)]),
        (600, &[survey(1, 37_000)]),
        (700, &[survey(1, 36_000)]),
    ]);
    let found = estimate(&[survey(1, 36_000)], &[progress], true).unwrap();
    assert_eq!((found.done_bytes, found.bytes_per_second), (64_000, 10));
    assert_eq!(found.seconds_left, Some(3600));
}

#[test]
fn lost_leadership_and_second_failure_are_not_progress() {
    let progress = leader(&[
        (0, &[survey(1, 500), survey(2, 500)]),
        (10, &[survey(1, 400)]),
        (20, &[survey(1, 900)]),
        (30, &[survey(1, 700)]),
    ]);
    assert_eq!(progress.done_bytes, 300);
}

#[test]
fn finished_leader_counts_only_toward_its_own_rebuild() {
    let (full, none) = ([survey(1, 500)], [survey(1, 0)]);
    let finished = leader(&[(0, &full), (10, &none), (100, &none)]);
    let surveys = [survey(1, 0), survey(2, 100)];
    for (age, done_bytes) in [(100, 600), (50, 100)] {
        let running = leader(&[(0, &[survey(2, 200)]), (age, &[survey(2, 100)])]);
        let found = estimate(&surveys, &[finished, running], true).unwrap();
        assert_eq!(
            (found.done_bytes, found.seconds_left),
            (done_bytes, Some(age))
        );
    }
    assert_eq!(estimate(&none, &[finished], true), None);
    assert_eq!(
        leader(&[(0, &full), (10, &none), (20, &full)]).done_bytes,
        0
    );
}

#[test]
fn no_end_is_promised_without_a_rate_or_with_a_stalled_or_missing_group() {
    let running = leader(&[(0, &[survey(1, 200)]), (10, &[survey(1, 100)])]);
    let mut surveys = [survey(1, 100), survey(2, 100)];
    let end = |surveys: &[GroupSurvey], progress: RebuildProgress, has_all_groups: bool| {
        estimate(surveys, &[progress], has_all_groups)
            .unwrap()
            .seconds_left
    };
    assert_eq!(end(&surveys, running, true), Some(20));
    assert_eq!(end(&surveys, running, false), None);
    assert_eq!(end(&surveys, RebuildProgress::default(), true), None);
    surveys[1].rebuilding_bytes = 0;
    assert_eq!(end(&surveys, running, true), None);
}
