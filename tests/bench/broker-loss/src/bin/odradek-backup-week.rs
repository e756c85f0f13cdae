// SPDX-License-Identifier: Apache-2.0
//! Gives each empty partition of a backup the objects that a week of slow writes would leave, for the row `restore-week` of the
//! benchmark. Brokers would need two million uploads for 1,000 partitions. This program builds and merges the objects with the
//! brokers' code on a simulated clock, and prints only the objects that no merge has replaced.
//!
//! The arguments are the number of intervals and the size of a value. The standard input is a snapshot with a cut. The standard
//! output contains each object, and finally the changed snapshot, as a line `KEY SIZE` that is followed by the bytes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{Read, Write};
use std::sync::Arc;

use anyhow::{Context, Error, Result, bail, ensure};
use bytes::Bytes;
use odradek_log::{EpochEntry, ProducerSnapshot};
use odradek_metadata::records::TieredPartitionRecord;
use odradek_metadata::{BrokerSettings, Image, Record};
use odradek_model::{BucketState, LogStart, ObjectName, TieredObjects, Timestamp, TopicIdPartition, TopicSettings};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_tiering::bucket_manager::{Cut, decode_cut, decode_snapshot_header, encode_snapshot};
use odradek_tiering::keys::{object_key, snapshot_key};
use odradek_tiering::merge::{MergeInput, MergeRules, merge_objects};
use odradek_tiering::{Footer, FooterState, ObjectBuilder, ObjectList, rebind_object};

/// The objects of a partition, oldest first.
type Chain = Vec<(Bytes, Footer)>;

/// One record in each snapshot interval, until `end_ms`.
struct Writes {
    intervals: i64,
    value: Vec<u8>,
    end_ms: Timestamp,
}

impl Writes {
    /// Uploads each record as a leader with the default settings does, and returns the objects that remain.
    fn build_chain(&self, topic: &str, key: TopicIdPartition, generation: u32) -> Result<Chain> {
        let settings = BrokerSettings::default();
        let interval_ms = settings.number("remote.log.snapshot.interval.ms");
        let block_bytes = settings.number("remote.log.block.bytes") as usize;
        let min_inputs = settings.number("remote.log.merge.min.objects") as usize;
        let object_bytes = settings.number("remote.log.object.bytes") as u64;
        let rules = MergeRules::new(min_inputs, object_bytes, &TopicSettings::default());
        let state = FooterState {
            topic_name: topic.to_owned(),
            log_start: LogStart(0),
            end_epoch: 0,
            producers: ProducerSnapshot::default().encode().into(),
            epochs: vec![EpochEntry { epoch: 0, start_offset: 0 }],
            aborted: Vec::new(),
        };
        let (mut chain, mut list) = (Chain::new(), ObjectList::with_default_groups());
        for base in 0..self.intervals {
            let now_ms = self.end_ms - (self.intervals - base) * interval_ms;
            let options = BatchOptions { base_offset: base, partition_leader_epoch: 0, ..BatchOptions::default() };
            let mut batch = BatchBuilder::new(options);
            batch.append(now_ms, None, Some(self.value.as_slice()), &[]);
            let mut builder = ObjectBuilder::new(block_bytes, 0).for_backup(true);
            builder.push(&batch.build())?;
            let previous = base as u64;
            let name = ObjectName { generation, base, end: base + 1, leader_epoch: 0, id: previous + 1, previous };
            let built = builder.finish(key, name, &list, state.clone(), now_ms)?;

            let selected = rules.select(&list, LogStart(0), built.1.entry.record_bytes, now_ms).len();
            let mut inputs = Vec::new();
            for (object, footer) in &chain[chain.len() - selected..] {
                inputs.push(MergeInput::decode(key, &footer.entry, object)?.context("a footer is too large")?);
            }
            let (object, footer) = merge_objects(key, &inputs, (&built.0, &built.1), block_bytes)?.unwrap_or(built);
            chain.retain(|(_, earlier)| earlier.entry.name.end <= footer.entry.name.base);
            list = footer.list.clone();
            chain.push((object, footer));
        }
        Ok(chain)
    }
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [intervals, value_bytes] = arguments.as_slice() else {
        bail!("usage: odradek-backup-week INTERVALS VALUE_BYTES <SNAPSHOT");
    };
    let mut snapshot = Vec::new();
    std::io::stdin().read_to_end(&mut snapshot)?;
    let header = decode_snapshot_header(&snapshot).map_err(Error::msg)?;
    let cut = decode_cut(&snapshot).map_err(Error::msg)?.context("the snapshot has no cut")?;
    let writes = Writes { intervals: intervals.parse()?, value: vec![b'v'; value_bytes.parse()?], end_ms: cut.time_ms };
    ensure!(writes.intervals > 0, "a chain needs at least one interval");

    let image = Arc::new(print_chains(&cut.image, &writes)?);
    let cut = Cut { image: Arc::clone(&image), ..cut };
    print_object(
        &snapshot_key(header.name),
        &encode_snapshot(&image, header.name, header.created_ms, true, Some(&cut), None),
    )
}

/// Prints the objects of all empty partitions, and returns the metadata in which they are committed.
fn print_chains(source: &Image, writes: &Writes) -> Result<Image> {
    // Building takes most of the time, so all topics get copies of the first topic's chains. Their footers keep that topic's name.
    let (mut image, mut chains) = (source.clone(), BTreeMap::new());
    for topic in source.topics().filter(|topic| !topic.name.as_str().starts_with('_')) {
        for (key, state) in topic.bucket_states().filter(|(_, state)| state.tiered_end() == 0) {
            let (built_for, chain) = &*match chains.entry((key.partition, state.generation)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert((key, writes.build_chain(topic.name.as_str(), key, state.generation)?))
                }
            };
            for (object, footer) in chain {
                let name = &footer.entry.name;
                print_object(&object_key(key, name), &rebind_object(*built_for, name, object, key.topic)?.0)?;
            }
            let (oldest, head) = (chain[0].1.entry, chain[chain.len() - 1].1.entry);
            let objects =
                TieredObjects { head, oldest, end_epoch: 0, max_timestamp: head.max_timestamp, is_adopted: false };
            let state = BucketState { objects: Some(objects), version: state.version + 1, ..**state };
            image.apply_mut(source.epoch(), &Record::from(TieredPartitionRecord::new(key, &state)))?;
        }
    }
    Ok(image)
}

fn print_object(key: &str, object: &[u8]) -> Result<()> {
    let mut output = std::io::stdout().lock();
    writeln!(output, "{key} {}", object.len())?;
    output.write_all(object)?;
    Ok(output.flush()?)
}
