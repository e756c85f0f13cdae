// SPDX-License-Identifier: Apache-2.0
//! The search for a moment in a long history.
use super::*;

const MINUTE_MS: i64 = 60_000;

/// The source, whose snapshot 1 is replaced by these. Snapshot `n` has its cut at minute `n`, and was created a second later.
fn source_with_history(numbers: impl IntoIterator<Item = u64>) -> (Source, Vec<String>) {
    let source = Source::new("t", BucketPhase::Backup(BackupPhase::Uploading));
    source.store.set_faults(StoreFaults::default());
    source.store.remove(source.store.objects().keys().find(|key| key.contains("/snapshots/")).unwrap());
    let keys = numbers.into_iter().map(|number| upload(&source, number, Some(number as i64))).collect();
    (source, keys)
}

fn upload(source: &Source, number: u64, cut_minute: Option<i64>) -> String {
    let (name, image) = (SnapshotName { number, id: 1 }, Arc::new(source.image.clone()));
    let cut = cut_minute.map(|minute| Cut::new(minute * MINUTE_MS, image));
    let (key, created_ms) = (format!("old/{}", snapshot_key(name)), number as i64 * MINUTE_MS + 1000);
    source.store.insert(&key, encode_snapshot(&source.image, name, created_ms, true, cut.as_ref(), None));
    key
}

/// The number of the chosen snapshot and its warnings, or the error.
async fn choose(source: &Source, at_ms: Option<Timestamp>, takes_newest: bool) -> Result<(u64, String), String> {
    let choice = RestoreChoice { at_ms, takes_newest, ..RestoreChoice::default() };
    let (_, info, _) = source.backups().describe(&choice).await.map_err(|error| error.to_string())?;
    Ok((info.number, info.warnings.join("; ")))
}

#[tokio::test(start_paused = true)]
async fn a_range_of_a_long_history_is_listed_with_few_requests() {
    let (source, keys) = source_with_history(1..=5000);
    source.store.insert(&keys[1997], Bytes::from("damaged"));
    let list = async |filter: SnapshotFilter| {
        let requests = || source.store.requests(Operation::Get) + source.store.requests(Operation::List);
        let before = requests();
        let listed = source.backups().snapshots(&ClusterId::new("old").unwrap(), &filter).await.unwrap();
        let numbers: Vec<_> = listed.snapshots.iter().map(|info| info.number).collect();
        assert!(requests() - before <= numbers.len() as u64 + 55, "{} requests", requests() - before);
        (numbers, listed.has_more)
    };
    let (all, created) = (SnapshotFilter::default(), |number: i64| Some(number * MINUTE_MS + 1000));
    assert_eq!(list(SnapshotFilter { max_count: Some(2), ..all }).await, (vec![5000, 4999], true));
    assert_eq!(list(SnapshotFilter { number: Some(7), ..all }).await, (vec![7], false));
    let range = SnapshotFilter { since_ms: created(1997), until_ms: created(2000), max_count: Some(4), ..all };
    assert_eq!(list(range).await, (vec![2000, 1999, 1998, 1997], false));
    assert_eq!(list(SnapshotFilter { max_count: Some(3), ..range }).await, (vec![2000, 1999, 1998], true));
    assert_eq!(list(SnapshotFilter { until_ms: Some(0), ..all }).await, (vec![], false));
    assert_eq!(list(all).await.0.len(), 5000);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_snapshot_that_may_contain_the_moment_is_never_skipped() {
    // The damage is in the magic number, in the recovery point, in the flags, and in the records.
    for position in [0, 65, 79, 200] {
        let (source, keys) = source_with_history(1..=4);
        let mut bytes = source.store.object(&keys[1]).unwrap().to_vec();
        bytes[position] ^= 4;
        source.store.insert(&keys[1], bytes.into());
        let error = choose(&source, Some(2 * MINUTE_MS + 5), false).await.unwrap_err();
        let (named, advised) = error.split_once("specify snapshot 1, or the time ").unwrap();
        assert!(named.contains(&keys[1]), "{error}");
        assert_eq!(choose(&source, parse_time(advised), false).await, Ok((1, String::new())));
        assert_eq!(choose(&source, Some(3 * MINUTE_MS + 5), false).await, Ok((3, String::new())));
    }
    let (source, keys) = source_with_history(1..=2);
    source.flip(&keys[0], 0);
    assert!(choose(&source, Some(MINUTE_MS), false).await.unwrap_err().contains(&keys[0]));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_snapshot_that_may_contain_the_last_cut_is_never_skipped() {
    let (source, keys) = source_with_history(1..=2);
    upload(&source, 3, None);
    source.flip(&keys[1], 0);
    let error = choose(&source, None, false).await.unwrap_err();
    assert!(error.contains(&keys[1]) && error.contains("specify snapshot 1,"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_choice_that_may_surprise_has_a_warning() {
    let (source, _) = source_with_history([1, 30]);
    let expect = async |at_minute: Option<i64>, takes_newest, number, part: &str| {
        let chosen = choose(&source, at_minute.map(|minute| minute * MINUTE_MS), takes_newest).await.unwrap();
        assert!(chosen.0 == number && chosen.1.contains(part) && chosen.1.is_empty() == part.is_empty(), "{chosen:?}");
    };
    expect(None, false, 30, "").await;
    expect(Some(16), false, 1, "").await;
    expect(Some(29), false, 1, "28 minutes before the requested time").await;
    expect(None, true, 30, "not a consistent cut").await;
    upload(&source, 50, Some(30));
    expect(None, false, 50, "20 minutes older than the snapshot's newest data").await;
    upload(&source, 51, None);
    expect(None, false, 50, "the newest snapshots have no consistent cut").await;
}

#[tokio::test(start_paused = true)]
async fn a_cut_that_has_given_up_records_of_a_topic_has_a_warning() {
    let (source, keys) = source_with_history([1]);
    let incomplete = source.image.topics().map(|topic| topic.id).collect();
    let cut = Cut { incomplete, ..Cut::new(MINUTE_MS, Arc::new(source.image.clone())) };
    let name = SnapshotName { number: 1, id: 1 };
    source.store.insert(&keys[0], encode_snapshot(&source.image, name, MINUTE_MS, true, Some(&cut), None));
    let (_, warning) = choose(&source, None, false).await.unwrap();
    assert!(warning.contains("lack records of this moment (1 in total), such as t;"), "{warning}");
}

#[tokio::test(start_paused = true)]
async fn newest_data_that_ends_below_the_last_cut_has_a_warning() {
    let (mut source, _) = source_with_history([1]);
    let (key, state) = source.image.topics().flat_map(|topic| topic.bucket_states()).next().unwrap();
    let record = TieredPartitionRecord::new(key, &BucketState { objects: None, version: state.version + 1, ..**state });
    upload(&source, 2, None);
    assert!(!choose(&source, None, true).await.unwrap().1.contains("lack records"));
    source.image.apply_mut(source.image.epoch(), &record.into()).unwrap();
    upload(&source, 3, None);
    assert!(choose(&source, None, true).await.unwrap().1.contains("lack records"));
}
