// SPDX-License-Identifier: Apache-2.0
//! Brings lost objects into the histories that end with an adoption or with the restore of a backup.
//!
//! The checks after either event expect all records. So a person first puts back the objects that substitutes do not replace. What a
//! restore would lose without that person shows in the verifications of the backup, which run during the faults.

use std::ops::Range;

use odradek_model::{ObjectName, Offset, TopicIdPartition};
use odradek_tiering::decode_object;
use odradek_tiering::keys::ParsedKey;
use odradek_tiering::uploader::Uploader;
use odradek_tiering_tasks::backups::{Loss, RestoreChoice, Verified};

use crate::cluster::store::{describe_key, describe_object, parse_full_key};
use crate::cluster::verifier::verify;
use crate::cluster::world::World;
use crate::cluster::world::tiered::adoption::DELETION_ROUND_MS;
use crate::{Happening, Violation, ViolationKind};

fn overlaps(name: &ObjectName, offsets: &Range<Offset>) -> bool {
    name.base < offsets.end && offsets.start < name.end
}

/// The end of a partition in the verified snapshot.
fn restored_end(verified: &Verified, topic: &str, partition: i32) -> Offset {
    let topic = verified.topics.iter().find(|listed| listed.name == topic);
    topic.and_then(|topic| topic.offsets.get(partition as usize)).map_or(0, |offsets| offsets.end)
}

impl World {
    /// Loses further objects once the uploads have ended, since only then can the last head be among them.
    pub(in crate::cluster) fn lose_objects_before_adoption(&mut self) {
        self.lose_objects();
        // The bucket manager notices the loss, and its broker uploads what it has.
        self.run_until(self.sim.now + 2 * DELETION_ROUND_MS);
        self.outlast_lost_objects();
    }

    /// Checks that each loss comes from the fault, and that the bucket has no usable copy of its records.
    pub(in crate::cluster) fn check_reported_losses(&mut self, verified: &Verified) -> Result<(), Violation> {
        for loss in &verified.losses {
            let topic = self.newest_image.topic(&loss.topic).filter(|_| !self.backup.has_had_disaster);
            let key = topic.map(|topic| TopicIdPartition { topic: topic.id, partition: loss.partition });
            let problem = match key.filter(|key| self.tiered.lost.objects.values().any(|lost| lost.key == *key)) {
                // This loss also covers intact records, whose open transactions cannot be aborted without the named object.
                Some(_) if loss.reason.starts_with("the partition cannot end at the cut") => {
                    let names_lost = self.tiered.lost.objects.keys().any(|full_key| loss.reason.contains(full_key));
                    (!names_lost).then(|| "the store has not lost that object".to_owned())
                }
                Some(key) => self
                    .find_usable_copy(key, loss, restored_end(verified, &loss.topic, loss.partition))
                    .map(|name| format!("the bucket contains {}", describe_object(&name))),
                None => Some("the store lacks no object of that partition".to_owned()),
            };
            if let Some(problem) = problem {
                let reason = format!("the verification reports {loss}, but {problem}");
                return Err(Violation::new(ViolationKind::VerificationFailed, reason));
            }
            self.sim.tally.note(Happening::ReportedLossChecked);
        }
        Ok(())
    }

    /// An intact object or a substitute with records of the loss. The head of the chain that ends at `end` proves the ones of its
    /// own uploader, even if that head is lost or was merged since.
    fn find_usable_copy(&self, key: TopicIdPartition, loss: &Loss, end: Offset) -> Option<ObjectName> {
        let live = self.oracle.tiered.partitions[&key].live_objects();
        let head = live.iter().find_map(|(full_key, _)| match parse_full_key(full_key) {
            ParsedKey::Object(_, name) if overlaps(&name, &(end - 1..end)) => Some(name),
            _ => None,
        })?;
        self.tiered.bucket.objects().into_iter().find_map(|(full_key, content)| {
            let (ParsedKey::Object(owner, name) | ParsedKey::Substitute(owner, name)) = parse_full_key(&full_key)
            else {
                return None;
            };
            let is_usable = owner == key
                && Uploader::of(name.id) == Uploader::of(head.id)
                && name.end <= end
                && overlaps(&name, &loss.offsets)
                && decode_object(key, &name, &content).is_ok_and(|(batches, _)| !batches.is_empty());
            is_usable.then_some(name)
        })
    }

    /// Runs at the moment of the first disaster. A snapshot that is still on its way may need any object above the newest one's end.
    pub(in crate::cluster) fn put_back_unreplaced_objects(&mut self, choice: &RestoreChoice) -> Result<(), Violation> {
        let mut remaining: Vec<_> = self.tiered.lost.objects.keys().cloned().collect();
        while !remaining.is_empty() {
            let verified = verify(&self.tiered.bucket, self.cluster_id(), choice)?;
            self.check_reported_losses(&verified)?;
            // A restore copies no approval of unproven objects.
            let has_approval = self.tiered.bucket.objects().values().any(|content| content.starts_with(b"trusted"));
            let may_stay_lost = |full_key: &String| {
                let lost = &self.tiered.lost.objects[full_key];
                let Some(topic) = self.newest_image.topic_by_id(lost.key.topic) else { return true };
                let (partition, offsets) = (&self.oracle.tiered.partitions[&lost.key], lost.name.base..lost.name.end);
                !has_approval
                    && lost.name.end <= restored_end(&verified, topic.name.as_str(), lost.key.partition)
                    && partition.is_live(lost.name.id)
                    && partition.records_without_substitute(&self.tiered.bucket, offsets).is_empty()
            };
            let (mut staying, mut returning): (Vec<_>, Vec<_>) = remaining.into_iter().partition(may_stay_lost);
            if returning.is_empty() && verified.loss_count == 0 {
                self.sim.tally.add(Happening::SubstituteRestored, staying.len() as u64);
                break;
            }
            if returning.is_empty() {
                returning.append(&mut staying);
            }
            for full_key in returning {
                self.sim.trace(|| format!("store: a person restores {}", describe_key(&full_key)));
                self.tiered.bucket.insert(&full_key, self.tiered.lost.objects[&full_key].content.clone());
            }
            remaining = staying;
        }
        Ok(())
    }
}
