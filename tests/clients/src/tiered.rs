// SPDX-License-Identifier: Apache-2.0
//! Finds out where the records of a tiered partition are, from the keys in the bucket and the names of the local segments.
//! Must not depend on the content of objects.

use anyhow::{Context, Result, ensure};
use odradek_harness::BrokerProcesses;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The metric of the alert for a missing or damaged object.
pub const UNREADABLE_OBJECTS: &str = "odradek_tiered_unreadable_objects_total";

/// An object with records, whose key ends with `TOPIC_ID/PARTITION/GENERATION/BASE-END-EPOCH-ID-PREVIOUS`.
#[derive(Clone, Debug)]
pub struct Object {
    /// The whole key.
    pub key: String,
    /// The id of the topic.
    pub topic_id: u128,
    /// The index of the partition.
    pub partition: i32,
    /// The offsets that the object covers.
    pub offsets: Range<i64>,
    leader_epoch: i32,
    id: String,
    previous: String,
}

impl Object {
    /// Returns `None` for any other key, such as a snapshot's or a probe's.
    pub fn parse(key: &str) -> Option<Self> {
        let parts: Vec<&str> = key.split('/').collect();
        let [topic_id, partition, _generation, name] = *parts.last_chunk::<4>()?;
        let fields: Vec<&str> = name.split('-').collect();
        let [base, end, leader_epoch, id, previous] = fields[..] else { return None };
        Some(Self {
            key: key.to_owned(),
            topic_id: u128::from_str_radix(topic_id, 16).ok()?,
            partition: partition.parse().ok()?,
            offsets: base.parse().ok()?..end.parse().ok()?,
            leader_epoch: leader_epoch.parse().ok()?,
            id: id.to_owned(),
            previous: previous.to_owned(),
        })
    }
}

/// Selects the objects of one partition that lead from its log start to its tiered end, oldest first. Fails if one is missing.
pub fn live_objects(objects: &[Object], log_start: i64, tiered_end: i64) -> Result<Vec<Object>> {
    let (mut live, mut end) = (Vec::<Object>::new(), tiered_end);
    while end > log_start {
        let fitting = objects.iter().filter(|object| {
            object.offsets.start < end
                && object.offsets.end == end
                && live.last().is_none_or(|next| next.previous == object.id)
        });
        // A leader uploads the same offsets again only if the object of the earlier leader was not committed.
        let object = fitting.max_by_key(|object| object.leader_epoch);
        let object = object.with_context(|| format!("the bucket lacks the object that ends at offset {end}"))?;
        end = object.offsets.start;
        live.push(object.clone());
    }
    live.reverse();
    Ok(live)
}

/// The segments of a partition in a data directory, by their base offsets.
pub fn local_segments(data: &Path, topic: &str, partition: i32) -> Result<BTreeMap<i64, PathBuf>> {
    let (directory, mut segments) = (data.join(format!("{topic}-{partition}")), BTreeMap::new());
    for entry in std::fs::read_dir(&directory).with_context(|| directory.display().to_string())? {
        let entry = entry?;
        if let Some(base) = entry.file_name().to_string_lossy().strip_suffix(".log") {
            segments.insert(base.parse::<i64>()?, entry.path());
        }
    }
    Ok(segments)
}

/// Fails if any broker still has a segment with offsets below `end`. Each broker must have a replica of the partition.
pub fn check_only_in_bucket(brokers: &BrokerProcesses, topic: &str, partition: i32, end: i64) -> Result<()> {
    for id in brokers.ids() {
        let segments = local_segments(&brokers.data_dir(id), topic, partition)?;
        let start = segments.into_keys().next().context("a log has no segment")?;
        ensure!(
            start >= end,
            "the segments of {topic}-{partition} on broker {id} start at {start}, which is below {end}"
        );
    }
    Ok(())
}

/// Fails if a broker reports an unreadable object, a gap in its uploads, or a bucket conflict.
pub fn check_no_alerts(brokers: &BrokerProcesses) -> Result<()> {
    for id in brokers.running() {
        for name in [UNREADABLE_OBJECTS, "odradek_tiered_gaps_total", "odradek_tiered_bucket_conflict"] {
            let value = brokers.metric(id, name)?;
            ensure!(value == Some(0), "{name} of broker {id} is {value:?}");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_and_uncommitted_objects_are_not_live_and_a_hole_is_an_error() {
        let names = ["0-5-0-a-0", "5-9-0-b-a", "5-9-1-c-a", "9-12-2-d-c", "9-12-1-e-c"];
        let objects = names.map(|name| Object::parse(&format!("cluster/ff/0/1/{name}")).unwrap());
        let ids: Vec<_> = live_objects(&objects, 6, 12).unwrap().into_iter().map(|object| object.id).collect();
        assert_eq!(ids, ["c", "d"]);
        assert!(live_objects(&objects[1..], 4, 12).is_err());
    }
}
