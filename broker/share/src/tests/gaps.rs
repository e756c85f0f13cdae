// SPDX-License-Identifier: Apache-2.0
//! The empty batches with which a mirror fills the gaps of its source.

use odradek_records::{Batch, BatchHeader};

use super::queue::{Queue, START};
use crate::{Demand, Offer, ReadPlan};

#[test]
fn an_offer_passes_long_empty_batches_without_opening_them() {
    const LENGTH: i32 = 1 << 30;
    let (queue, _) = Queue::new(3);
    let jobs = Batch::parse(&queue.log.batches[0].1).unwrap().header;
    let first_job = 8 * i64::from(LENGTH);
    let plan = ReadPlan {
        leader_epoch: 0,
        from: 5,
        end: first_job + 3,
        is_backlog: true,
        max_records: 3,
        due_until: START,
        delayed_from: None,
    };
    let mut offer = Offer::new(plan, &Demand::new(3, false));
    for base_offset in (0..first_job).step_by(LENGTH as usize) {
        let empty = BatchHeader { base_offset, last_offset_delta: LENGTH - 1, record_count: 0, ..jobs };
        assert!(offer.wants_more() && !offer.needs_records(&empty));
        offer.add(&empty);
    }
    offer.add(&BatchHeader { base_offset: first_job, ..jobs });
    let spans: Vec<_> = offer.spans.iter().map(|span| (span.first, span.last)).collect();
    assert_eq!((spans, offer.end), (vec![(first_job, first_job + 2)], plan.end));
}
