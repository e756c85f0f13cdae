// SPDX-License-Identifier: Apache-2.0
//! Decides where a writer begins to read, given the table's position and the topic that has its name now.

use std::ops::Range;

use odradek_capture_iceberg::{Error, PartitionPosition, Position};
use odradek_model::Offset;

use crate::divergence::behind_last_record;
use crate::errors::stopped;
use crate::options::{Restart, RestartFrom, TableOptions};
use crate::ports::{Ports, Topic};
use crate::probe::{Comparison, Probe, bounds};

/// The restarts that a position remembers. A Capture can name as many, and each takes 35 bytes in every snapshot.
const MAX_RESTARTS: usize = 100;

/// Where a writer begins.
pub(crate) struct Start {
    pub(crate) position: Position,
    /// Describes the change, if the table continues with another topic. That has to be committed even without new rows.
    pub(crate) replacement: Option<String>,
}

pub(crate) async fn find_start(
    stored: Option<Position>,
    last_restart: Option<Position>,
    topic: Topic,
    options: &TableOptions,
    ports: &mut Ports,
) -> Result<Start, Error> {
    if let Some(position) = stored.as_ref().filter(|stored| stored.topic_id == topic.id) {
        return Ok(Start { position: position.clone(), replacement: None });
    }
    // The option may stay in place for years, and a failback can return to its topic after the table has followed a copy.
    let mut restarts = stored.as_ref().map_or_default(|stored| stored.restarts.clone());
    let describe = |restart: &Restart| {
        format!("{}={}", restart.topic_id, if restart.from == RestartFrom::End { "end" } else { "beginning" })
    };
    let is_new = |restart: &&Restart| {
        restart.topic_id == topic.id
            && (restart.from == RestartFrom::Position || !restarts.contains(&describe(restart)))
    };
    let restart = options.restarts.iter().find(is_new).filter(|_| stored.is_some());
    // A restart at the position neither repeats nor skips records.
    restarts.extend(restart.filter(|restart| restart.from != RestartFrom::Position).map(describe));
    restarts.drain(..restarts.len().saturating_sub(MAX_RESTARTS));
    let at = |(partition, log): (i32, Range<Offset>)| {
        let offset = match (restart.map(|restart| restart.from), &last_restart) {
            // After a rollback, the end is where the topic ended at the first restart. A partition may be newer than that.
            (Some(RestartFrom::End), Some(first)) if first.topic_id == topic.id => {
                first.partitions.get(&partition).map_or(0, |position| position.start.unwrap_or(log.end))
            }
            (Some(RestartFrom::End), _) => log.end,
            (Some(RestartFrom::Beginning | RestartFrom::Position) | None, _) => log.start,
        };
        (partition, PartitionPosition::at(offset))
    };
    let all: Vec<i32> = (0..topic.partitions).collect();
    let partitions = bounds(&mut *ports.source, topic.id, &all).await?.into_iter().map(at).collect();
    let mut scan = stored.as_ref().map_or_default(|stored| stored.scan.clone());
    // The topic may have got more partitions since its first records were written.
    scan.is_due |= options.mode.is_latest() && topic.partitions > 1;
    let mut position = Position { topic_id: topic.id, partitions, restarts, scan };
    let Some(stored) = stored else { return Ok(Start { position, replacement: None }) };
    let replacement = Some(format!("{} is replaced by {}", stored.topic_id, topic.id));
    if restart.is_some_and(|restart| restart.from == RestartFrom::Position) {
        // The session checks each of these positions before it reads any record.
        position
            .partitions
            .extend(stored.partitions.into_iter().filter(|(partition, _)| *partition < topic.partitions));
        return Ok(Start { position, replacement });
    }
    if restart.is_some() {
        for (partition, old) in stored.partitions.iter().filter(|_| options.mode.is_latest()) {
            position.scan.exempt(*partition, 0..old.next_offset);
        }
        return Ok(Start { position, replacement });
    }
    for (&partition, old) in &stored.partitions {
        let comparison = match old.last_record {
            None if old.divergences == 0 => continue,
            Some(last) if partition < topic.partitions => {
                Probe { ports, topic_id: topic.id, partition }.compare(last).await?
            }
            // The last record was lost in a divergence, or the partition is missing.
            _ => Comparison::Missing,
        };
        let Comparison::Same(last) = comparison else {
            return Err(stopped(format!(
                "topic {} has the id {new}, but the table was written from {}, and partition {partition} does not contain \
                 the table's last record before offset {}; if it is a restored copy, pass --restart={new}=position; to add \
                 the records of another topic to this table, pass --restart={new}=beginning or --restart={new}=end, each of which applies only once",
                options.topic,
                stored.topic_id,
                old.next_offset,
                new = topic.id,
            )));
        };
        // The copy has its own leader epochs, and may have records where the original had markers.
        let mut without_epochs = old.clone();
        without_epochs.keep_epochs(0);
        position.partitions.insert(partition, behind_last_record(&without_epochs, last));
    }
    Ok(Start { position, replacement })
}
