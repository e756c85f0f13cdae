// SPDX-License-Identifier: Apache-2.0
//! Carries out what the copiers ask for on the leaders' logs.

use std::sync::Arc;
use std::time::Duration;

use odradek_mirroring::CopierAction;
use odradek_model::{MonotonicTime, Offset, TopicIdPartition};
use odradek_records::MirroredBatches;
use odradek_replication_tasks::Replica;

use super::links::Question;
use super::{Event, MAX_RUNNING_READS, RETRY_MS, Target, Worker};
use crate::context::Context;

/// Twice the default of `replica.lag.time.max.ms`, after which a slow follower has left the ISR.
const COMMIT_TIMEOUT: Duration = Duration::from_mins(1);
/// A segment holds at most 2^31 offsets, so a source could make a broker create thousands of files with each small response. The
/// partitions of one mirror on one broker may therefore span at most 16,384 such segments together.
const MAX_SPANNED_OFFSETS: Offset = 1 << 45;
/// Only a response with more offsets than this is checked against that limit.
const LARGE_SPAN: Offset = 1 << 24;

impl Worker {
    /// Starts the partition's next actions, and tells its link what to fetch.
    pub(super) fn visit(&mut self, key: TopicIdPartition, now: MonotonicTime) {
        let Some((replica, log)) = self.log_of(key) else {
            // A write that was waiting has failed, or the metadata is about to change.
            self.set_wanted(key, None);
            return self.set_wake_up(key, Some(MonotonicTime(now.0 + RETRY_MS)));
        };
        let mut must_retry = false;
        while let Some(led) = self.partitions.get_mut(&key) {
            let may_read = self.running_reads < MAX_RUNNING_READS;
            let Some(action) = led.copier.next_action(&log, led.route.is_some() && may_read, now) else {
                must_retry = !may_read && led.copier.needs_read();
                break;
            };
            let target = led.target(key);
            self.start(action, target, Arc::clone(&replica), now);
        }
        let Some(led) = self.partitions.get(&key) else { return };
        let (plan, wake_up) = (led.copier.fetch_plan(), led.copier.next_wake_up());
        self.set_wanted(key, plan);
        self.set_wake_up(key, wake_up);
        if must_retry {
            self.waiting_for_reads.insert(key);
        }
    }

    fn start(&mut self, action: CopierAction, target: Target, replica: Arc<Replica>, now: MonotonicTime) {
        let context = Arc::clone(&self.context);
        match action {
            CopierAction::ReadLastBatch(end) => {
                self.running_reads += 1;
                self.jobs.spawn(async move {
                    Event::LastBatch(target, context.parts.logs.last_batch(&replica, target.leader_epoch, end).await)
                });
            }
            CopierAction::AskForLogStart => self.ask(Question::LogStart, target, now),
            CopierAction::AskForHighWatermark => self.ask(Question::HighWatermark, target, now),
            CopierAction::DeleteBelow(offset) => self.jobs.spawn(async move {
                Event::Deleted(
                    target,
                    context.parts.logs.delete_below(&replica, target.leader_epoch, offset).await.is_ok(),
                )
            }),
            CopierAction::Append(_) | CopierAction::Skip(_) if self.spans_too_much(&action) => {
                let reason = "the gaps in the source's offsets would need more than 16,384 segments on one broker";
                self.with_copier(target, |copier| copier.on_written(Err(reason.to_owned()), now));
            }
            CopierAction::Append(batches) => {
                let (bytes, led) = (batches.bytes().len(), &self.partitions[&target.key]);
                if led.counts_as_load {
                    replica.count_write(bytes);
                }
                let address = led.route.as_ref().map(|route| Arc::clone(&route.address));
                if let Some(link) = address.as_ref().and_then(|address| self.links.get_mut(address)) {
                    link.begin_write();
                }
                let size = (bytes, span(&batches));
                self.uncommitted_bytes += bytes;
                self.uncommitted_offsets += size.1;
                self.context.counters.lock().entry(self.mirror.id).and_modify(|sums| sums.copied_bytes += bytes as u64);
                self.jobs.spawn(async move { Event::Written(target, address, size, append(&replica, batches).await) });
            }
            CopierAction::Skip(batches) => {
                let (mirror, offsets) = (Arc::clone(&self.mirror), batches.offsets());
                let size = (0, span(&batches));
                self.uncommitted_offsets += size.1;
                self.jobs.spawn(async move {
                    let outcome = skip(&context, &replica, batches).await;
                    let skipped = if outcome.is_ok() { (offsets.end - offsets.start) as u64 } else { 0 };
                    context.counters.lock().entry(mirror.id).and_modify(|sums| sums.skipped_offsets += skipped);
                    if skipped > 0 && offsets.start > 0 {
                        tracing::warn!(
                            mirror = mirror.name, topic = %replica.topic, partition = replica.index, ?offsets,
                            "the source has deleted records before they were copied; continuing at its log start"
                        );
                    }
                    Event::Written(target, None, size, outcome)
                });
            }
        }
    }

    fn spans_too_much(&self, action: &CopierAction) -> bool {
        let spans =
            self.partitions.keys().filter_map(|key| self.log_of(*key)).map(|(_, log)| log.log_end - log.log_start);
        match action {
            CopierAction::Append(batches) => exceeds_span(span(batches), self.uncommitted_offsets, spans),
            // A skipped gap is deleted at once, so only the running writes count.
            CopierAction::Skip(batches) => exceeds_span(span(batches), self.uncommitted_offsets, []),
            _ => false,
        }
    }
}

fn span(batches: &MirroredBatches) -> Offset {
    batches.offsets().end - batches.offsets().start
}

/// The running writes count too, since one response begins a write for each of its partitions before any log has grown.
fn exceeds_span(added: Offset, running: Offset, logs: impl IntoIterator<Item = Offset>) -> bool {
    added > LARGE_SPAN && logs.into_iter().fold(added + running, Offset::saturating_add) > MAX_SPANNED_OFFSETS
}

/// Returns the new log end once the batches are committed.
async fn append(replica: &Arc<Replica>, batches: MirroredBatches) -> Result<Offset, String> {
    let (end, failed) =
        (batches.offsets().end, |cause: String| format!("the copied records are not stored yet: {cause}"));
    let mut pending = replica.append_mirrored(batches).map_err(|error| failed(error.to_string()))?;
    let outcome = tokio::time::timeout(COMMIT_TIMEOUT, pending.result()).await;
    let outcome = outcome.map_err(|_| failed("the followers have not fetched them".to_owned()))?;
    outcome.map(|_| end).map_err(|error| failed(error.to_string()))
}

/// The old records are deleted first, because the clearing record would make the records of open transactions look committed.
async fn skip(context: &Context, replica: &Arc<Replica>, batches: MirroredBatches) -> Result<Offset, String> {
    let (logs, offsets, leader_epoch) = (&context.parts.logs, batches.offsets(), batches.leader_epoch());
    if offsets.start > 0 {
        logs.delete_below(replica, leader_epoch, offsets.start).await?;
    }
    append(replica, batches).await?;
    logs.delete_below(replica, leader_epoch, offsets.end).await?;
    Ok(offsets.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_on_gaps_includes_the_running_writes() {
        let gap = 1 << 42;
        assert!(!exceeds_span(gap, 3 * gap, [4 * gap]));
        assert!(exceeds_span(gap, 4 * gap, [4 * gap]) && exceeds_span(gap, 8 * gap, []));
        assert!(!exceeds_span(100, 8 * gap, [Offset::MAX]), "ordinary batches are always copied");
    }
}
