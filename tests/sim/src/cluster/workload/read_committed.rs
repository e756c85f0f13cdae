// SPDX-License-Identifier: Apache-2.0
//! What `read_committed` consumers do with a response (`CompletedFetch` in Kafka): they skip the records of aborted
//! transactions, which the broker lists.

use std::collections::BTreeSet;

use odradek_model::{Offset, ProducerId};
use odradek_records::{Batches, ControlRecord};

use crate::cluster::record;

/// The records from `from` on, without those of aborted transactions.
pub(in crate::cluster) fn visible_records(
    records: &[u8],
    mut aborted: Vec<(ProducerId, Offset)>,
    from: Offset,
) -> Vec<(Offset, u64)> {
    aborted.sort_by_key(|(_, first_offset)| std::cmp::Reverse(*first_offset));
    let mut aborted_producers = BTreeSet::new();
    let mut visible = Vec::new();
    for batch in Batches::new(records).map_while(Result::ok) {
        let header = batch.header;
        while let Some((producer, _)) = aborted.pop_if(|(_, first_offset)| *first_offset <= header.last_offset()) {
            aborted_producers.insert(producer);
        }
        let records = batch.records().expect("uncompressed records");
        for record in records.iter().map_while(Result::ok) {
            if header.is_control() {
                if let Ok(ControlRecord::Abort { .. }) = ControlRecord::parse(record.key, record.value) {
                    aborted_producers.remove(&header.producer_id);
                }
            } else if !(header.is_transactional() && aborted_producers.contains(&header.producer_id)) {
                visible.push((header.base_offset + i64::from(record.offset_delta), record::parse(&record)));
            }
        }
    }
    visible.retain(|(offset, _)| *offset >= from);
    visible
}
