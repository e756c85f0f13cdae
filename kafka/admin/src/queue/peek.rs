// SPDX-License-Identifier: Apache-2.0
//! Shows the jobs or the dead letters of a queue. Reads them as an ordinary consumer, so it locks no job and uses up no
//! attempt.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use odradek_client::{Client, ConsumedRecord};
use odradek_model::{TopicName, TopicPartition};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use crate::error::{Error, topic_name};
use crate::group;
use crate::records::{Cursor, Filter, Masked, Ranges, Record, RecordId, TopicMask, Unchecked, Verdict, stored_ranges};
use crate::redrive::{Backlog, HEADER_PREFIX, fingerprint, letter_header};

/// The broker's reasons are shorter. A forged one can have any length.
const MAX_REASON_CHARACTERS: usize = 100;
/// Ranges of unchecked records that are listed for a topic: half of a terminal. Further records are only counted.
const MAX_UNCHECKED_RANGES: usize = 10;

/// Which jobs or dead letters to show.
#[derive(Clone, Debug)]
pub struct PeekRequest {
    pub filter: Filter,
    /// The maximum number of results, at least 1.
    pub limit: usize,
    /// See [`Record::new`].
    pub preview_bytes: usize,
    /// For a process that others use: ends the search after this time, and leaves out the records for which the filter
    /// could take too long.
    pub search_time: Option<Duration>,
}

/// The first jobs or dead letters of some partitions, ordered by their timestamps.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Peeked {
    /// The jobs or dead letters.
    pub records: Vec<PeekedJob>,
    /// Whether some records were not examined.
    pub has_more: bool,
    /// What this result could not take into account, and why.
    pub missing: Vec<String>,
}

/// A job or a dead letter.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PeekedJob {
    #[serde(flatten)]
    pub record: Record,
    /// Why the job has failed. Present only for a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// How often the job was delivered. Present only for a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery_count: Option<i16>,
}

impl PeekedJob {
    fn new(partition: &TopicPartition, record: &Masked<'_>, preview_bytes: usize) -> Self {
        // Not `letter_header`, because a mask may hide these headers.
        let header = |name: &str| {
            let last =
                record.headers().filter(|one| one.key.strip_prefix(HEADER_PREFIX) == Some(name.as_bytes())).last()?;
            Some(str::from_utf8(last.value?).ok()?.chars().take(MAX_REASON_CHARACTERS).collect::<String>())
        };
        Self {
            record: Record::new(partition, record, preview_bytes),
            reason: header("message"),
            delivery_count: header("delivery.count").and_then(|count| count.parse().ok()),
        }
    }
}

/// Reads each partition from its first unfinished job on. Brokers do not report which of the later jobs are finished, so the
/// result says if it can contain such jobs.
///
/// # Errors
/// Fails if the group is not a share group, or if its offsets or the records cannot be read.
pub async fn peek_jobs(
    client: &mut Client,
    name: &str,
    request: &PeekRequest,
    mask_of: impl Fn(&TopicName) -> TopicMask,
) -> Result<Peeked, Error> {
    group::check_is_queue(client, name).await?;
    let (mut peeked, mut finished) = (Peeked::default(), 0_i64);
    for state in client.share_offsets(name).await? {
        let topic = topic_name(&state.topic_name)?;
        let (stored, mut ranges) = (stored_ranges(client, &topic).await?, BTreeMap::new());
        for one in &state.partitions {
            let index = one.partition_index;
            if one.error_code != 0 || one.start_offset < 0 {
                peeked.missing.push(format!("Partition {topic}-{index} is missing: its start offset is unknown."));
            } else if let Some(stored) = stored.get(&index).filter(|_| one.lag != 0) {
                let start = one.start_offset.max(stored.start);
                finished += (stored.end - start - one.lag.max(0)).max(0);
                ranges.insert(index, start..stored.end);
            }
        }
        let ranges = ranges.into_iter().collect();
        Box::pin(peeked.read(client, &topic, ranges, &mask_of(&topic), request, None)).await?;
    }
    if finished > 0 && !peeked.records.is_empty() {
        let finished = finished.min(peeked.records.len() as i64);
        peeked.missing.push(format!("Jobs finish in any order, so up to {finished} of these may be finished already."));
    }
    Ok(peeked)
}

/// Reads the group's dead letters that no redrive has sent.
///
/// # Errors
/// Fails if the dead letter topic cannot be read.
pub async fn peek_dead_letters(
    client: &Client,
    backlog: &Backlog,
    request: &PeekRequest,
    mask: &TopicMask,
) -> Result<Peeked, Error> {
    let mut peeked = Peeked { missing: backlog.missing().into_iter().collect(), ..Peeked::default() };
    Box::pin(peeked.read(client, &backlog.topic, backlog.ranges.clone(), mask, request, Some(backlog))).await?;
    Ok(peeked)
}

fn is_unsent_letter(backlog: &Backlog, partition: i32, record: &ConsumedRecord<'_>) -> bool {
    letter_header(record, b"group") == Some(backlog.group.as_str())
        && !backlog.sent.contains(RecordId { partition, offset: record.offset }, fingerprint(record))
}

impl Peeked {
    /// Adds the matching records of one topic. With a backlog, only its letters count.
    async fn read(
        &mut self,
        client: &Client,
        topic: &TopicName,
        ranges: Ranges,
        mask: &TopicMask,
        request: &PeekRequest,
        backlog: Option<&Backlog>,
    ) -> Result<(), Error> {
        let (mut cursor, begun) = (Cursor::open(client, topic, ranges).await?, Instant::now());
        let (mut unchecked, mut unlisted) = (Vec::new(), 0_u64);
        while !cursor.unread().is_empty()
            && self.records.len() < request.limit
            && request.search_time.is_none_or(|time| begun.elapsed() < time)
        {
            let mut outcome = Ok(());
            let step = cursor.step(mask, |partition, record| {
                if backlog.is_none_or(|backlog| is_unsent_letter(backlog, partition, &record)) {
                    let record = mask.apply(record);
                    let verdict = if request.search_time.is_some() && request.filter.exceeds_budget(&record) {
                        self.has_more = true;
                        Verdict::Undecodable("the regular expression could take too long".to_owned())
                    } else {
                        request.filter.evaluate(&record)
                    };
                    let (offset, name) = (record.offset, || TopicPartition { topic: topic.clone(), partition });
                    match verdict {
                        Verdict::Match => self.records.push(PeekedJob::new(&name(), &record, request.preview_bytes)),
                        Verdict::Mismatch => {}
                        Verdict::Retry(reason) => {
                            outcome = Err(Error::SchemaUnavailable { partition: name(), offset, reason });
                            return ControlFlow::Break(());
                        }
                        Verdict::Undecodable(_) if unchecked.len() == MAX_UNCHECKED_RANGES => unlisted += 1,
                        Verdict::Undecodable(reason) => {
                            Unchecked::new(partition, offset, reason).add_to(&mut unchecked);
                        }
                    }
                }
                if self.records.len() < request.limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            step.await?;
            outcome?;
        }
        self.missing.extend(unchecked.iter().map(|range| format!("Skipped {}.", range.describe(topic))));
        self.missing
            .extend((unlisted > 0).then(|| format!("Skipped {unlisted} more in {topic} that the filter cannot read.")));
        self.has_more |= !cursor.unread().is_empty();
        self.records.sort_by_key(|job| job.record.timestamp);
        Ok(())
    }
}
