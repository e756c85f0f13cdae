// SPDX-License-Identifier: Apache-2.0
//! Checks that consumers get the records of lost objects from whatever the bucket still has, before a person restores anything.

use odradek_model::{ObjectName, Offset, TopicIdPartition};
use odradek_partition::Isolation;
use odradek_tiering::keys::ParsedKey;

use super::ending::STEP_TIMEOUT_MS;
use crate::cluster::message::{ConsumerFetch, Request};
use crate::cluster::oracle::entries;
use crate::cluster::process::Input;
use crate::cluster::store::{describe_key, describe_object, parse_full_key};
use crate::cluster::world::World;
use crate::network::Endpoint;
use crate::{Happening, Violation, ViolationKind};

const FETCH_INTERVAL_MS: u64 = 100;
/// In a broker's status, the key for an approval follows this text.
const ADVICE: &str = "store the text `trusted` under the key ";
/// The key of the object that needs the approval stands between these texts.
const UNPROVEN: (&str, &str) = ("The object ", " is not read");

/// Where the records of a lost object still are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Source {
    Substitute,
    /// Only in an input of the merge.
    Input,
}

impl World {
    /// Follows the advice in each broker's status, as an administrator would. Only a change of the leader among lost objects
    /// justifies that advice, or an orphan with their records that its leader has left behind.
    pub(super) fn approve_unproven_objects(&mut self) {
        if self.tiered.lost.objects.is_empty() {
            return;
        }
        let brokers = self.machines.iter().filter_map(|machine| machine.process.as_ref()?.broker().tiering.as_deref());
        let problems: Vec<_> = brokers.flat_map(|tiering| tiering.status().problems).collect();
        for (finding, full_key) in problems.iter().filter_map(|problem| problem.split_once(ADVICE)) {
            let ParsedKey::Substitute(key, above) = parse_full_key(full_key) else { continue };
            if !self.tiered.lost.approvals.insert(full_key.to_owned()) {
                continue;
            }
            let mut lost = self.tiered.lost.objects.values().filter(|lost| lost.key == key).map(|lost| lost.name);
            if !lost.any(|name| name.end <= above.end && name.id >> 32 != name.previous >> 32)
                && !self.offers_last_orphan(key, finding)
            {
                let reason = format!("a broker asks for {}, although the leader stayed", describe_key(full_key));
                return self.sim.violate(ViolationKind::UploadedRecordUnreadable, reason);
            }
            self.sim.trace(|| format!("store: a person approves with {}", describe_key(full_key)));
            self.sim.tally.note(Happening::UnprovenObjectsApproved);
            self.tiered.bucket.insert(full_key, "trusted".into());
        }
    }

    /// Whether the advice is about an orphan with offsets of a lost object, after which its leader has committed nothing.
    fn offers_last_orphan(&self, key: TopicIdPartition, finding: &str) -> bool {
        let named = finding.split_once(UNPROVEN.0).and_then(|(_, rest)| rest.split_once(UNPROVEN.1));
        let Some(ParsedKey::Object(_, orphan)) = named.map(|(full_key, _)| parse_full_key(full_key)) else {
            return false;
        };
        let mut lost = self.tiered.lost.objects.values().filter(|lost| lost.key == key).map(|lost| lost.name);
        let mut committed = self.oracle.tiered.partitions[&key].committed_objects();
        lost.any(|name| name.base < orphan.end && orphan.base < name.end)
            && !committed.any(|(_, name)| name.id >> 32 == orphan.id >> 32 && name.end >= orphan.end)
    }

    /// Adds damaged substitutes, which must not hide the intact ones.
    pub(super) fn add_damaged_substitutes(&mut self) {
        for (key, partition) in &self.oracle.tiered.partitions {
            for (full_key, content) in partition.damaged_twins(*key, &self.tiered.bucket) {
                self.tiered.bucket.insert(&full_key, content);
                self.sim.trace(|| format!("store: {} appears, and is corrupt", describe_key(&full_key)));
                self.sim.tally.note(Happening::SubstituteDamaged);
            }
        }
    }

    /// Reads one record of a lost object from a substitute, and one from an input, as far as such records exist.
    pub(super) fn read_lost_object(&mut self, key: TopicIdPartition, name: &ObjectName) {
        for source in [Source::Substitute, Source::Input] {
            let deadline = self.sim.now + STEP_TIMEOUT_MS;
            while self.sim.violation.is_none()
                && let Some(offset) = self.first_record_in(source, key, name)
                && let Some(is_read) = self.fetch_remote_record(key, offset)
            {
                if is_read {
                    self.sim.tally.add(Happening::MergedInputRead, (source == Source::Input).into());
                    break;
                } else if self.sim.now > deadline {
                    let reason =
                        format!("no read finds offset {offset} of {} in its {source:?}", describe_object(name));
                    let violation = Violation::new(ViolationKind::UploadedRecordUnreadable, reason);
                    self.sim.check(Err(self.with_partition(key, violation)));
                }
            }
        }
    }

    fn first_record_in(&self, source: Source, key: TopicIdPartition, name: &ObjectName) -> Option<Offset> {
        let partition = self.oracle.tiered.partitions.get(&key).filter(|partition| partition.is_live(name.id))?;
        let (bucket, offsets) = (&self.tiered.bucket, name.base..name.end);
        let uncovered = partition.records_without_substitute(bucket, offsets.clone());
        match source {
            // The substitute of a formerly compacted topic may have other records than the chain.
            Source::Substitute if self.oracle.records.is_compacted(key) => None,
            Source::Substitute => partition.record_offsets(offsets).find(|offset| !uncovered.contains(offset)),
            Source::Input => uncovered.into_iter().find(|offset| partition.has_input_at(bucket, name, *offset)),
        }
    }

    /// Returns whether the leader has returned the record in time, or `None` if no leader would read it from the bucket.
    fn fetch_remote_record(&mut self, key: TopicIdPartition, offset: Offset) -> Option<bool> {
        let leader = self.leader_id(key)?;
        let facts = self.tiered_facts(leader, key).filter(|facts| offset < facts.local_start.0)?;
        let (leader_epoch, isolation) = (facts.leader_epoch?, Isolation::ReadUncommitted);
        let request =
            Request::ConsumerFetches(vec![ConsumerFetch { key, leader_epoch, offset, isolation, rack: None }]);
        self.sim.schedule_input(0, self.sim.process(leader), Input::Requested(Endpoint::Client(0), u64::MAX, request));
        self.run_until(self.sim.now + FETCH_INTERVAL_MS);
        let responses = self.tiered.slow_response.take().into_iter().flatten().flatten();
        let found: Vec<_> = responses.flat_map(|fetched| entries(&fetched.records)).collect();
        // A late response may belong to another partition.
        let mut uploaded = self.oracle.tiered.partitions[&key].entries_from(offset);
        Some(uploaded.next().is_some_and(|expected| found.contains(&expected)))
    }
}
