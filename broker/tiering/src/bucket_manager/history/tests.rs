// SPDX-License-Identifier: Apache-2.0
//! The ages of snapshots, and the choice among them.

use odradek_metadata::Record;
use odradek_metadata::records::TieredClusterRecord;

use super::*;

const INTERVAL: i64 = 10;

fn header(number: u64, created_ms: Timestamp) -> SnapshotHeader {
    SnapshotHeader {
        name: SnapshotName { number, id: 1 },
        feature_level: 1,
        created_ms,
        recovery_point_ms: Some(created_ms),
        has_conflict: false,
        kind: SnapshotKind::WithCut,
    }
}

/// The snapshots 1 to 100 of earlier controllers, one for each interval.
fn regular() -> Vec<SnapshotHeader> {
    (1..=100).map(|number| header(number, number as i64 * INTERVAL)).collect()
}

/// What a new controller keeps at the time `now_ms`. A header with the feature level 0 stands for a damaged one.
fn choose(
    headers: &[SnapshotHeader],
    now_ms: Timestamp,
    adopted_through: u64,
    settings: &[(i64, i64, i64)],
) -> Option<KeptSnapshots> {
    let mut history = History::default();
    history.note_listing(&headers.iter().map(|header| (header.name, 1)).collect(), 100);
    for header in headers {
        history.note_header(header.name, Some(*header).filter(|header| header.feature_level > 0));
    }
    let record = TieredClusterRecord { known_through: 100, adopted_through, ..TieredClusterRecord::default() };
    let image = Image::from_records([Record::from(record)], 1, 1, 1).unwrap();
    let settings = settings.iter().map(|&(length_ms, sparse_length_ms, sparse_interval_ms)| HistorySettings {
        length_ms,
        sparse_length_ms,
        sparse_interval_ms,
    });
    history.choose(&history.own_line(&image, now_ms, INTERVAL), &settings.collect::<Vec<_>>(), 1)
}

/// The numbers of the snapshots that stay below the first dense cut, and the number of that cut.
fn kept(
    headers: &[SnapshotHeader],
    now_ms: Timestamp,
    adopted_through: u64,
    settings: &[(i64, i64, i64)],
) -> Option<(Vec<u64>, u64)> {
    let KeptSnapshots { dense, expired, .. } = choose(headers, now_ms, adopted_through, settings)?;
    assert!(expired.iter().all(|name| *name < dense.name));
    let older = headers.iter().map(|header| header.name).filter(|name| *name < dense.name && !expired.contains(name));
    Some((older.map(|name| name.number).collect(), dense.name.number))
}

#[test]
fn no_jump_of_a_clock_shortens_the_history() {
    let dense = |headers: &[SnapshotHeader], wall_ms| kept(headers, wall_ms, 0, &[(300, 0, 1)]).unwrap().1;
    assert_eq!(dense(&regular(), 1000), 68);
    for jump in [-1_000_000, -15, 15, 1_000_000] {
        for first in [50, 80, 100] {
            let mut headers = regular();
            for header in &mut headers[first..] {
                header.created_ms += jump;
            }
            // The cut 70 is exactly as old as the history.
            assert!((65..=70).contains(&dense(&headers, 1000 + jump)), "{jump} ms at snapshot {first}");
        }
    }
}

#[test]
fn controllers_with_different_clocks_do_not_add_up_to_an_age() {
    let mut headers = regular();
    for header in headers[80..].iter_mut().step_by(2) {
        header.created_ms += 1_000_000;
    }
    assert_eq!(kept(&headers, 1000, 0, &[(300, 0, 1)]), Some((vec![], 48)));
}

#[test]
fn a_snapshot_that_may_be_a_sparse_one_stays_until_the_next_cut_is_too_old() {
    let oldest = |kept: Option<KeptSnapshots>| kept.unwrap().oldest().map(|cut| cut.name.number);
    let mut headers = regular();
    headers.retain(|header| header.name.number >= 68 || header.name.number % 20 == 0);
    for damaged in 0..3 {
        let mut headers = headers.clone();
        headers[damaged].feature_level = 0;
        assert_eq!(kept(&headers, 1000, 0, &[(300, 900, 200)]), Some((vec![20, 40, 60], 68)));
        let chosen = choose(&headers, 1000, 0, &[(300, 900, 200)]);
        assert_eq!(chosen.as_ref().unwrap().newest_sparse()[0].name.number, if damaged == 2 { 68 } else { 60 });
        assert_eq!(oldest(chosen), (damaged > 0).then_some(20));
        assert_eq!(kept(&headers, 1000, 0, &[(300, 0, 200)]), Some((vec![], 68)));
    }
    // The same holds for the snapshots from before the end of a bucket conflict.
    assert_eq!(kept(&headers, 1000, 45, &[(300, 400, 200)]), Some((vec![20, 40, 60], 68)));
    assert_eq!(oldest(choose(&headers, 1000, 45, &[(300, 400, 200)])), None);
    assert_eq!(oldest(choose(&headers, 1000, 45, &[(300, 350, 200)])), Some(68));
}

#[test]
fn only_an_unambiguous_cut_of_the_own_line_is_evidence() {
    let mut headers = regular();
    headers[67].has_conflict = true;
    headers[66].kind = SnapshotKind::WithoutCut;
    headers[65].kind = SnapshotKind::WithoutBackups;
    headers.push(SnapshotHeader { name: SnapshotName { number: 65, id: 2 }, ..headers[64] });
    assert_eq!(kept(&headers, 1000, 63, &[(300, 0, 1)]), Some((vec![], 64)));
    assert_eq!(kept(&headers, 1000, 64, &[(300, 0, 1)]), None);
}

#[test]
fn the_next_controller_chooses_the_same_sparse_cuts() {
    let (mut headers, expected) = (regular(), Some((vec![20, 40, 60], 68)));
    assert_eq!(kept(&headers, 1000, 0, &[(300, 900, 200)]), expected);
    headers.retain(|header| header.name.number >= 68 || header.name.number % 20 == 0);
    assert_eq!(kept(&headers, 1000, 0, &[(300, 900, 200)]), expected);
    // Settings that have not lasted for the delay remove nothing.
    assert_eq!(kept(&headers, 1000, 0, &[(1, 0, 5000), (300, 900, 200)]), expected);
}
