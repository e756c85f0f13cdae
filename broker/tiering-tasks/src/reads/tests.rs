// SPDX-License-Identifier: Apache-2.0
//! Tests of remote reads with their task and a store in memory.

use std::cmp::Reverse;

use odradek_log::AbortedTransaction;
use odradek_objects::{StoreErrorKind, StoreFaults};
use odradek_platform::threads::spawn_detached;

use super::*;
use crate::chain::tests::{Chain, KEY, batch, timestamp};
use crate::fallback::tests::{flip, insert_substitute, key_of};

fn start(chain: &Chain, settings: &[(&str, &str)]) -> Arc<RemoteReads> {
    let settings = settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    let reads = RemoteReads::new(RemoteReadsParts {
        id: BrokerId(0),
        bucket: Arc::clone(&chain.bucket),
        settings: Arc::new(BrokerSettings::parse(settings).unwrap()),
        metadata: Arc::default(),
        clock: Arc::clone(&chain.clock),
        runtime: Handle::current(),
        memory_bytes: 1 << 20,
    });
    spawn_detached(&Handle::current(), Arc::clone(&reads).run(CancellationToken::new()));
    reads
}

fn request(chain: &Chain, offset: Offset) -> RemoteRequest {
    let state = Arc::new(chain.state(0));
    let range = RemoteRange { up_to: state.tiered_end(), state };
    let (pattern, account) = (ReadPattern::Sequential, Account::user("a"));
    RemoteRequest { key: KEY, range, offset, max_bytes: 1000, first_batch_always: true, pattern, account }
}

/// Asks again only when it is woken. Returns `Pending` after ten minutes.
async fn read(reads: &Arc<RemoteReads>, request: &RemoteRequest) -> RemoteRead {
    let wake = Arc::new(Notify::new());
    let answer = async {
        loop {
            match reads.read(request, Some(&wake)) {
                RemoteRead::Pending => wake.notified().await,
                answer => return answer,
            }
        }
    };
    timeout(Duration::from_mins(10), answer).await.unwrap_or(RemoteRead::Pending)
}

/// Reads until the first result without batches.
async fn replay(reads: &Arc<RemoteReads>, mut request: RemoteRequest) -> (Vec<u8>, RemoteRead) {
    let mut records = Vec::new();
    loop {
        let answer = read(reads, &request).await;
        let RemoteRead::Ready(batches) = answer else { return (records, answer) };
        records.extend(batches.records);
        request.offset = batches.next_offset;
    }
}

fn batches(from: Offset, to: Offset) -> Vec<u8> {
    (from..to).step_by(2).filter(|offset| offset % 1000 < 6).flat_map(batch).collect()
}

#[tokio::test(start_paused = true)]
async fn a_replay_waits_for_a_store_that_is_down_and_gets_everything_from_a_slow_one() {
    let chain = Chain::new(11);
    let reads = start(&chain, &[]);
    chain.store.set_outage(Some(StoreErrorKind::Denied));
    assert_eq!(read(&reads, &request(&chain, 0)).await, RemoteRead::Pending);
    assert!(chain.bucket.stats().get.requests <= 1201, "each retry waits for the back-off");
    chain.store.set_outage(None);
    let latency = Duration::from_secs(2);
    chain.store.set_faults(StoreFaults { latency, jitter: latency, failure_per_mille: 200, ..StoreFaults::default() });
    assert_eq!(replay(&reads, request(&chain, 0)).await, (batches(0, 11_000), RemoteRead::Gap { next_offset: 11_000 }));
    sleep(Duration::from_mins(31)).await;
    assert!(reads.cache.lock().is_idle());
}

#[tokio::test(start_paused = true)]
async fn a_missing_truncated_or_foreign_object_is_named_and_costs_only_its_own_records() {
    for (lost, damage) in (0..11).flat_map(|lost| (0..3).map(move |damage| (lost, damage))) {
        let chain = Chain::new(11);
        let (reads, key, base) = (start(&chain, &[]), chain.key(lost), lost as Offset * 1000);
        let object = chain.store.remove(&key).unwrap();
        match damage {
            0 => {}
            1 => chain.store.insert(&key, object.slice(..object.len() / 2)),
            _ => chain.store.insert(&key, chain.store.object(&chain.key((lost + 1) % 11)).unwrap()),
        }
        let (records, end) = replay(&reads, request(&chain, 0)).await;
        assert_eq!(records, batches(0, base));
        assert!(matches!(&end, RemoteRead::Failed(error) if error.to_string().contains(&key)), "{end:?}");
        if lost < 10 {
            assert_eq!(replay(&reads, request(&chain, base + 1000)).await.0, batches(base + 1000, 11_000));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_blocks_around_a_damaged_one_are_served() {
    let chain = Chain::new(1);
    let (reads, mut object) = (start(&chain, &[]), chain.store.object(&chain.key(0)).unwrap().to_vec());
    // The batch's own checksum does not cover its leader epoch.
    object[batch(0).len() + 15] ^= 1;
    chain.store.insert(&chain.key(0), object.into());
    let (records, end) = replay(&reads, request(&chain, 0)).await;
    assert_eq!(records, batches(0, 2));
    assert!(matches!(end, RemoteRead::Failed(RemoteError::Damaged { .. })), "{end:?}");
    assert_eq!(replay(&reads, request(&chain, 4)).await.0, batches(4, 6));
}

#[tokio::test(start_paused = true)]
async fn a_batch_across_the_visible_end_is_neither_returned_nor_skipped() {
    let chain = Chain::new(1);
    let (reads, mut request) = (start(&chain, &[]), request(&chain, 0));
    request.range.up_to = 3;
    assert_eq!(replay(&reads, request).await, (batches(0, 2), RemoteRead::Pending));
}

#[tokio::test(start_paused = true)]
async fn a_large_index_takes_a_second_request_and_a_single_block_no_read_ahead() {
    let mut chain = Chain::new(0);
    let aborted =
        |producer_id| AbortedTransaction { producer_id, first_offset: 0, last_offset: 9, last_stable_offset: 0 };
    let aborted: Vec<_> = (0..3000).map(aborted).collect();
    chain.append(aborted.clone());
    let request = RemoteRequest { pattern: ReadPattern::SingleBlock, ..request(&chain, 0) };
    let expected = RemoteBatches { records: batch(0), next_offset: 2, aborted };
    assert_eq!(read(&start(&chain, &[]), &request).await, RemoteRead::Ready(expected));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(chain.bucket.stats().get.requests, 3);
}

#[tokio::test(start_paused = true)]
async fn the_quota_delays_reads() {
    let (chain, began) = (Chain::new(5), Instant::now());
    let (records, _) = replay(&start(&chain, &[(QUOTA_SETTING, "100")]), request(&chain, 0)).await;
    assert_eq!(records, batches(0, 5000));
    // The last load, which is at most one object, delays only later ones.
    assert!(began.elapsed().as_secs() >= batches(0, 4000).len() as u64 / 100 - 1);
}

#[tokio::test(start_paused = true)]
async fn the_quota_counts_blocks_that_no_reader_takes_and_accounts_take_turns() {
    let chain = Chain::new(11);
    let reads = start(&chain, &[(QUOTA_SETTING, "100")]);
    let single_block = |offset| RemoteRequest { pattern: ReadPattern::SingleBlock, ..request(&chain, offset) };
    // Fills the cache with the first index, and uses up the burst.
    for offset in [0, 2] {
        assert!(matches!(read(&reads, &single_block(offset)).await, RemoteRead::Ready(_)));
    }
    let flood: Vec<_> = (1000..11_000).step_by(2).filter(|offset| offset % 1000 < 6).map(single_block).collect();
    let count_ready = || flood.iter().filter(|one| reads.read(one, None) != RemoteRead::Pending).count();
    assert_eq!(count_ready(), 0);
    let other = RemoteRequest { account: Account::user("b"), ..single_block(4) };
    assert!(matches!(read(&reads, &other).await, RemoteRead::Ready(_)));
    sleep(Duration::from_secs(3)).await;
    assert!((1..10).contains(&count_ready()));
}

#[tokio::test(start_paused = true)]
async fn a_reader_takes_each_block_from_a_substitute_in_which_it_is_intact() {
    let chain = Chain::new(3);
    chain.store.remove(&chain.key(1));
    for block in 0..3 {
        flip(&chain, &insert_substitute(&chain, chain.name(1), block as u64 + 1), 2 - block);
    }
    let expected = (batches(0, 3000), RemoteRead::Gap { next_offset: 3000 });
    assert_eq!(replay(&start(&chain, &[]), request(&chain, 0)).await, expected);
}

#[tokio::test(start_paused = true)]
async fn the_inputs_of_a_lost_merged_object_are_read_until_it_is_restored() {
    let mut chain = Chain::of_uploaders(&[1, 2, 2, 2]);
    let inputs = chain.merge_from(1);
    let (reads, merged) = (start(&chain, &[]), chain.store.remove(&chain.key(1)).unwrap());
    let missing = RemoteRead::Failed(RemoteError::Missing { key: chain.key(1) });
    assert_eq!(replay(&reads, request(&chain, 0)).await, (batches(0, 3000), missing));

    chain.store.insert(&chain.key(1), merged);
    for input in &inputs {
        chain.store.remove(&key_of(input));
    }
    sleep(Duration::from_mins(31)).await;
    assert_eq!(replay(&reads, request(&chain, 0)).await, (batches(0, 4000), RemoteRead::Gap { next_offset: 4000 }));
    assert_eq!(chain.bucket.stats().unreadable, Vec::<String>::new());
}

/// Uses the real clock, since a paused one would run ahead while another thread searches.
#[tokio::test]
async fn searches_agree_with_a_scan_of_the_visible_records() {
    let (chain, account) = (Chain::new(11), Account::COMMON);
    for (log_start, up_to) in [(0, 11_000), (1, 2), (3, 4003), (2005, 9001), (5500, 5900), (8003, 11_000)] {
        for deleted in 0..log_start / 1000 {
            chain.store.remove(&chain.key(deleted as usize));
        }
        let (reads, range) = (start(&chain, &[]), RemoteRange { state: Arc::new(chain.state(log_start)), up_to });
        let offsets = (log_start..up_to).filter(|offset| offset % 1000 < 6);
        for query in [0, 20, 45, 50, 52, 53].map(TimeQuery::AtOrAfter).into_iter().chain([TimeQuery::Largest]) {
            let expected = match query {
                TimeQuery::AtOrAfter(wanted) => offsets.clone().find(|offset| timestamp(*offset) >= wanted),
                TimeQuery::Largest => offsets.clone().min_by_key(|offset| Reverse(timestamp(*offset))),
            };
            let found = reads.search(KEY, &range, query, &account).await.unwrap();
            let found = found.map(|found| (found.offset, found.timestamp));
            assert_eq!(found, expected.map(|offset| (offset, timestamp(offset))), "{query:?} from {log_start}");
        }
    }
    chain.store.remove(&chain.key(10));
    let range = RemoteRange { state: Arc::new(chain.state(10_000)), up_to: 11_000 };
    let found = start(&chain, &[]).search(KEY, &range, TimeQuery::Largest, &account).await;
    assert_eq!(found, Err(RemoteError::Missing { key: chain.key(10) }));
}
