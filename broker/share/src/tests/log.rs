// SPDX-License-Identifier: Apache-2.0
//! A log of real batches, read as a broker reads it.

use odradek_model::{Offset, Timestamp};
use odradek_records::{Batch, BatchBuilder, BatchOptions};

use crate::{Demand, Offer, ReadPlan, is_aborted};

#[derive(Default)]
pub(super) struct Log {
    /// With their last offsets.
    pub(super) batches: Vec<(Offset, Vec<u8>)>,
    pub(super) aborted: Vec<(i64, Offset, Offset)>,
    pub(super) end: Offset,
}

impl Log {
    pub(super) fn append(&mut self, timestamps: &[Timestamp]) {
        self.append_with(timestamps, BatchOptions::default());
    }

    pub(super) fn append_with(&mut self, timestamps: &[Timestamp], options: BatchOptions) {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset: self.end, ..options });
        for timestamp in timestamps {
            builder.append(*timestamp, None, None, &[]);
        }
        self.end += timestamps.len() as i64;
        self.batches.push((self.end - 1, builder.build().to_vec()));
    }

    pub(super) fn read(&self, plan: ReadPlan, demand: &Demand) -> Offer {
        let mut offer = Offer::new(plan, demand);
        let mut batches = self.batches[self.batches.partition_point(|(last, _)| *last < plan.from)..].iter();
        while offer.wants_more() {
            match batches.next().map(|(_, bytes)| Batch::parse(bytes).unwrap()) {
                None => offer.reach_end(),
                Some(batch) if is_aborted(&batch.header, self.aborted.iter().copied()) => offer.skip(&batch.header),
                Some(batch) if offer.needs_records(&batch.header) => {
                    let records = batch.records().ok();
                    offer.add_records(&batch.header, records.as_ref().map(|records| (records, records.size_bytes())));
                }
                Some(batch) => offer.add(&batch.header),
            }
        }
        offer
    }
}
