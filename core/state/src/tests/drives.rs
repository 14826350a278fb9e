//! The rows of drives in group 0.

use minikv_base::ids::GroupId;
use minikv_proto::{entry as wire, row};

use super::world::*;
use crate::apply_result::{ApplyResult, Done, TryAgain};
use crate::entry::Body;
use crate::read;

fn drive(id: u64) -> row::Drive {
    row::Drive {
        id,
        number: 99,
        node: 1,
        ..row::Drive::default()
    }
}

fn changing(revision: u64, drives: Vec<row::Drive>, parity: Option<u32>) -> Body {
    let choice = parity.map(|_| row::SchemeChoice {
        scheme: None,
        parity,
    });
    Body::ChangeDrives(wire::ChangeDrives {
        revision,
        drives,
        choice,
    })
}

fn directory() -> World {
    World::of(GroupId::DIRECTORY, Vec::new())
}

#[test]
fn drive_keeps_its_number_and_no_other_drive_gets_it() {
    let mut w = directory();
    assert_eq!(
        w.done(changing(0, vec![drive(70), drive(50)], None)),
        Done::Number(1)
    );
    let removed = row::Drive {
        state: row::DriveState::Removed as i32,
        ..drive(50)
    };
    let moved = row::Drive {
        node: 4,
        ..drive(70)
    };
    w.done(changing(1, vec![removed, drive(60), moved], None));
    let drives = read::drives(&w.rows).unwrap();
    let found: Vec<_> = drives
        .iter()
        .map(|row| (row.id, row.number, row.node))
        .collect();
    assert_eq!(found, [(50, 2, 1), (60, 3, 1), (70, 1, 4)]);
}

#[test]
fn change_that_was_planned_on_older_rows_is_rejected() {
    let mut w = directory();
    w.done(changing(0, vec![drive(1)], None));
    let stale = w.answer(changing(0, vec![drive(2)], None));
    assert_eq!(stale, ApplyResult::TryAgain(TryAgain::StaleEpoch(1)));

    // The entries that a recovery has discarded may have used the next revisions.
    w.done(Body::RaiseIncarnation(wire::RaiseIncarnation {
        incarnation: 2,
    }));
    assert!(read::drive_settings(&w.rows).unwrap().revision > 1000);
}

#[test]
fn choice_of_scheme_stays_until_it_is_replaced() {
    let mut w = directory();
    for (revision, (set, expected)) in (0..).zip([(Some(2), 2), (None, 2), (Some(0), 0)]) {
        w.done(changing(revision, Vec::new(), set));
        let choice = read::drive_settings(&w.rows).unwrap().choice;
        assert_eq!(choice.unwrap().parity, Some(expected));
    }
}

#[test]
fn invalid_change_is_rejected_as_a_whole() {
    let unknown_state = row::Drive {
        state: 9,
        ..drive(2)
    };
    let cases = [
        (directory(), vec![drive(1), drive(0)]),
        (directory(), vec![drive(1), unknown_state]),
        (directory(), (1..=301).map(drive).collect()),
        (World::new(), vec![drive(1)]),
    ];
    for (mut w, drives) in cases {
        let result = w.answer(changing(0, drives, None));
        assert!(matches!(result, ApplyResult::Refused(_)), "{result:?}");
        assert_eq!(read::drives(&w.rows).unwrap(), []);
    }
    directory().done(changing(0, (1..=300).map(drive).collect(), None));
}
