// SPDX-License-Identifier: Apache-2.0
//! Prints what a restore has lost or repeated, and fails if the recovery point does not allow it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::jiff::Timestamp;

use super::applications::{Acknowledgement, Deliveries, Logs, Record};

/// Each restored partition has to be a prefix of the original that reaches the recovery point.
pub(super) fn report_records(acknowledged: &[Acknowledgement], restored: &Logs, point: Timestamp) -> Result<()> {
    let mut partitions = BTreeMap::<(&str, i32), Vec<&Acknowledgement>>::new();
    for written in acknowledged {
        partitions.entry((written.topic.as_str(), written.record.partition)).or_default().push(written);
    }
    for ((topic, partition), mut lost) in partitions {
        let last_restored = restored.0[topic].iter().rfind(|record| record.partition == partition);
        let end = last_restored.map_or(0, |record| record.offset + 1);
        lost.retain(|written| !restored.contains(written));
        let (Some(first), Some(last)) = (lost.first(), lost.last()) else {
            println!("  {topic}-{partition}: restored {end} records, and lost none");
            continue;
        };
        let [from_ms, to_ms] = [first, last].map(|written| written.time_ms - point.as_millisecond());
        println!(
            "  {topic}-{partition}: restored {end} records, and lost the offsets {} to {}, which were acknowledged \
             {from_ms} to {to_ms} ms after the recovery point",
            first.record.offset, last.record.offset
        );
        for written in lost {
            ensure!(written.record.offset >= end, "{written:?} is missing or differs below the restored end {end}");
            ensure!(written.time_ms >= point.as_millisecond(), "{written:?} is older than the recovery point {point}");
        }
    }
    Ok(())
}

/// The producer registers one schema after the other, so the registry has lost all schemas after the first `restored` ones.
pub(super) fn report_schemas(acknowledged: &[Acknowledgement], restored: usize, point: Timestamp) -> Result<()> {
    let mut first_uses: Vec<(u32, i64)> =
        acknowledged.iter().filter_map(|written| Some((written.schema_id?, written.time_ms))).collect();
    first_uses.dedup_by_key(|(id, _)| *id);
    let mut lost = Vec::new();
    for (id, time_ms) in first_uses.into_iter().skip(restored) {
        ensure!(time_ms >= point.as_millisecond(), "the lost schema {id} was used before the recovery point {point}");
        lost.push(id);
    }
    println!("  restored {restored} schemas, and lost the ids {lost:?}");
    Ok(())
}

/// Clients may still know the id of a lost schema, so no later schema may get it.
pub(super) fn check_schema_ids(acknowledged: &[Acknowledgement]) -> Result<()> {
    let mut fields = BTreeMap::new();
    for written in acknowledged {
        let Some(id) = written.schema_id else { continue };
        let field = written.record.value.split('"').nth(1).context("an order has no field")?;
        let known = *fields.entry(id).or_insert(field);
        ensure!(known == field, "the id {id} stands for a schema with {known}, and for one with {field}");
    }
    Ok(())
}

/// The consumers had processed the records in `committed`, and had stored their positions, before the recovery point.
pub(super) fn report_repetitions(deliveries: &[Deliveries], committed: &Logs) -> Result<()> {
    for Deliveries { consumer, topic, by_key } in deliveries {
        let repeated = by_key.values().filter(|count| **count > 1).count();
        println!("  {consumer} has processed {} records, {repeated} of them more than once", by_key.len());
        for record in &committed.0[topic] {
            let count = by_key.get(&record.key).copied().unwrap_or_default();
            ensure!(count == 1, "{consumer} has processed {record:?} from before the recovery point {count} times");
        }
    }
    Ok(())
}

/// Exactly-once processing has to survive the restore: the nth order of a partition has one result, which is n, and a lost order has
/// none. The application was killed when it had counted the orders in `processed`, and possibly some later ones in `all`.
pub(super) fn report_counts(counts: &BTreeSet<Record>, processed: &Logs, all: &Logs) -> Result<()> {
    let mut results = BTreeMap::<&str, Vec<&str>>::new();
    for output in counts {
        results.entry(&output.key).or_default().push(&output.value);
    }
    let mut counted = BTreeMap::new();
    for order in &all.0["orders"] {
        let found = results.remove(order.key.as_str()).unwrap_or_default();
        if found.is_empty() && !processed.0["orders"].contains(order) {
            continue;
        }
        // The producer uses no transactions, so the offsets have no gaps.
        let expected = (order.offset + 1).to_string();
        ensure!(
            found == [expected.as_str()],
            "{order:?} is order {expected} of its partition, but has the results {found:?}"
        );
        counted.insert(order.partition, expected);
    }
    ensure!(results.is_empty(), "the Streams application has results for orders that were not restored: {results:?}");
    for (partition, count) in counted {
        println!("  orders-{partition}: the Streams application has counted {count} for {count} orders");
    }
    Ok(())
}
