// SPDX-License-Identifier: Apache-2.0
//! The controller Lease as an API server stores it: one object that is changed by compare-and-set. It can also be
//! deleted, restored from a backup, and written by clients that are not brokers.

use odradek_model::{BrokerIncarnation, ClusterId, LogPosition};
use odradek_quorum::{LeaseChange, LeaseView, WriteOutcome};

#[derive(Debug)]
pub(crate) struct ControllerLease {
    object: Option<LeaseView>,
    /// Every state that was written by brokers, as backups have them.
    history: Vec<LeaseView>,
    versions: u64,
    uids: u64,
    /// The holder cannot be parsed before this time.
    malformed_until: u64,
    /// The newest state that was deleted or replaced by a backup.
    lost: Option<LeaseView>,
    /// A planted bug.
    pub(crate) without_compare_and_set: bool,
}

impl ControllerLease {
    /// The Lease as the operator creates it.
    pub(crate) fn new() -> Self {
        let mut lease = Self {
            object: None,
            history: Vec::new(),
            versions: 0,
            uids: 0,
            malformed_until: 0,
            lost: None,
            without_compare_and_set: false,
        };
        lease.write(
            None,
            &LeaseChange { epoch: 0, holder: None, voters: Vec::new(), committed: LogPosition::default() },
        );
        lease
    }

    /// What brokers find at that time.
    ///
    /// # Errors
    /// The holder is malformed.
    pub(crate) fn read(&self, now: u64) -> Result<Option<LeaseView>, String> {
        if self.malformed_until > now { Err("malformed holder".to_owned()) } else { Ok(self.object.clone()) }
    }

    /// The Lease with a holder that can be parsed.
    pub(crate) fn object(&self) -> Option<&LeaseView> {
        self.object.as_ref()
    }

    /// Whether brokers have seen a newer Lease than this one, or there is none. A repair raises epoch and sequence
    /// above all that brokers know.
    pub(crate) fn is_lost(&self) -> bool {
        let Some(object) = &self.object else { return true };
        self.lost.as_ref().is_some_and(|lost| object.epoch <= lost.epoch || object.sequence <= lost.sequence)
    }

    /// Replaces the Lease by a state that no broker has written now.
    fn replace(&mut self, object: Option<LeaseView>) -> Option<LeaseView> {
        let replaced = std::mem::replace(&mut self.object, object);
        if self.lost.as_ref().map(|lost| lost.sequence) < replaced.as_ref().map(|replaced| replaced.sequence) {
            self.lost.clone_from(&replaced);
        }
        replaced
    }

    fn next_version(&mut self) -> String {
        self.versions += 1;
        self.versions.to_string()
    }

    /// A broker's write: an update of the state in `base`, or without one the creation.
    pub(crate) fn write(&mut self, base: Option<&LeaseView>, change: &LeaseChange) -> WriteOutcome {
        let (uid, sequence) = match (&self.object, base) {
            (None, None) => {
                self.uids += 1;
                (format!("uid-{}", self.uids), 0)
            }
            (Some(object), Some(base))
                if self.without_compare_and_set || (&object.uid, &object.version) == (&base.uid, &base.version) =>
            {
                (object.uid.clone(), base.sequence + 1)
            }
            _ => return WriteOutcome::Conflict,
        };
        let object = LeaseView {
            uid,
            epoch: change.epoch,
            sequence,
            holder: change.holder.clone(),
            voters: change.voters.clone(),
            committed: change.committed,
            cluster_id: ClusterId::new("simulated").expect("an id"),
            version: self.next_version(),
        };
        self.history.push(object.clone());
        self.object = Some(object.clone());
        WriteOutcome::Written(object)
    }

    /// The sequence of the write that gave the Lease the voters of `present`.
    pub(crate) fn voters_since(&self, present: &LeaseView) -> i64 {
        let mut earlier: Vec<_> = self.history.iter().filter(|object| object.sequence <= present.sequence).collect();
        earlier.sort_by_key(|object| object.sequence);
        let unchanged = earlier.iter().rev().take_while(|object| object.voters == present.voters);
        unchanged.last().map_or(present.sequence, |object| object.sequence)
    }

    pub(crate) fn delete(&mut self) {
        self.replace(None);
    }

    /// Restores the state before the last `writes` writes; if `keeps_voters`, only writes with today's voters count.
    /// Returns what it replaces, or `None` if there is no such state.
    pub(crate) fn restore(&mut self, writes: usize, keeps_voters: bool) -> Option<LeaseView> {
        let present = self.object.as_ref()?;
        let order = |object: &LeaseView| (object.epoch, object.sequence);
        let is_candidate = |object: &&LeaseView| {
            let has_voters = object.voters == present.voters || (!keeps_voters && !object.voters.is_empty());
            has_voters && order(object) < order(present)
        };
        let restored = self.history.iter().rev().filter(is_candidate).nth(writes - 1).cloned()?;
        let version = self.next_version();
        self.replace(Some(LeaseView { version, ..restored }))
    }

    /// A client that is no broker writes a holder, as leader election by other software does. Such clients keep the
    /// annotations, so also the sequence; some raise `leaseTransitions`, the epoch.
    pub(crate) fn write_holder(&mut self, holder: Option<BrokerIncarnation>, raises_epoch: bool, malformed_until: u64) {
        let version = self.next_version();
        let Some(object) = &mut self.object else { return };
        object.version = version;
        object.holder = holder;
        object.epoch += i64::from(raises_epoch);
        self.malformed_until = malformed_until;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_lease_is_lost_until_it_is_repaired() {
        let mut lease = ControllerLease::new();
        let write = |lease: &mut ControllerLease, epoch| {
            let mut base = lease.object().expect("it is there").clone();
            base.sequence = base.sequence.max(epoch << 32); // as brokers do
            let outcome = lease.write(
                Some(&base),
                &LeaseChange { epoch, holder: None, voters: Vec::new(), committed: LogPosition::default() },
            );
            assert!(matches!(outcome, WriteOutcome::Written(_)), "{outcome:?}");
        };
        for epoch in [1, 2, 2] {
            write(&mut lease, epoch);
        }
        assert!(!lease.is_lost());
        lease.restore(1, true).expect("an earlier state");
        assert!(lease.is_lost(), "an earlier one of the same epoch");
        lease.restore(1, true).expect("an earlier state");
        write(&mut lease, 2);
        assert!(lease.is_lost(), "acquired by a broker that does not know the newest");
        lease.write_holder(None, true, 0);
        assert!(lease.is_lost(), "no broker has written it");
        write(&mut lease, 4);
        assert!(!lease.is_lost(), "repaired");
        lease.delete();
        assert!(lease.is_lost(), "there is none");
        lease.write(
            None,
            &LeaseChange { epoch: 5, holder: None, voters: Vec::new(), committed: LogPosition::default() },
        );
        assert!(lease.is_lost(), "created, but not repaired yet");
    }
}
