// SPDX-License-Identifier: Apache-2.0
//! A state of the model. The representation is small and flat, because a search visits tens of millions of states.

use super::{Bounds, MAX_BROKERS, MAX_EPOCH, MAX_LOG};

/// Voters, one bit for each folder: a broker's first folder, then, [`MAX_BROKERS`] bits above, its second.
pub(super) type Voters = u16;

/// A record: its epoch, and the broker that wrote it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Record(u8);

impl Record {
    pub(super) fn new(epoch: u8, writer: usize) -> Self {
        Self(epoch << 3 | writer as u8)
    }

    pub(super) fn epoch(self) -> u8 {
        self.0 >> 3
    }

    pub(super) fn writer(self) -> usize {
        usize::from(self.0 & 7)
    }
}

/// A log or a part of one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Log {
    len: u8,
    records: [Record; MAX_LOG],
}

impl Log {
    pub(super) fn len(self) -> usize {
        usize::from(self.len)
    }

    pub(super) fn records(&self) -> &[Record] {
        &self.records[..self.len()]
    }

    pub(super) fn last_epoch(self) -> u8 {
        self.records().last().map_or(0, |record| record.epoch())
    }

    /// Logs are compared by last epoch, then by length.
    pub(super) fn position(self) -> (u8, usize) {
        (self.last_epoch(), self.len())
    }

    pub(super) fn push(&mut self, record: Record) {
        self.records[self.len()] = record;
        self.len += 1;
    }

    pub(super) fn cut(&mut self, len: usize) {
        // Cleared, so that equal logs have equal hashes.
        self.records[len..].fill(Record::default());
        self.len = len as u8;
    }

    /// The length of the common beginning. Epochs suffice: an epoch has one writer, so records of one epoch at one
    /// offset have the same records before them.
    pub(super) fn matched(self, other: Self) -> usize {
        let common = self.len().min(other.len());
        (0..common).find(|at| self.records[*at].epoch() != other.records[*at].epoch()).unwrap_or(common)
    }
}

/// The Lease, or a broker's view of it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Lease {
    pub(super) uid: u8,
    pub(super) epoch: u8,
    /// The epoch that a broker has written, since other software may raise the epoch. The real sequence begins with it.
    pub(super) written_epoch: u8,
    pub(super) sequence: u8,
    pub(super) holder: Option<u8>,
    pub(super) voters: Voters,
}

/// A write that has not reached the API server: the state that it updates, and the new voters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Request {
    pub(super) uid: u8,
    pub(super) sequence: u8,
    pub(super) epoch: u8,
    pub(super) holder: u8,
    pub(super) voters: Voters,
}

/// The promises that a candidate needs.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Needs {
    PromiseQuorum,
    Majority,
    /// Those of all these voters. The Lease is written last (coordination.md, "Lease recovery").
    All(Voters),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Role {
    Follower,
    Candidate { epoch: u8, voters: Voters, needs: Needs, promised: Voters, best: Log },
    Controller { epoch: u8, commit_end: u8 },
}

/// A broker's disk and role.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Broker {
    pub(super) log: Log,
    /// The promised epoch, and the broker it was promised to.
    pub(super) promised: (u8, u8),
    /// The newest view of the Lease, of which the disk keeps what matters.
    pub(super) seen: Option<Lease>,
    /// A change of voters whose outcome is unknown: the sequence that it is based on, and the new voters.
    pub(super) pending: Option<(u8, Voters)>,
    /// Whether its first folder was lost.
    pub(super) has_second_folder: bool,
    pub(super) role: Role,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct State {
    pub(super) lease: Option<Lease>,
    /// A state of the Lease that can be restored.
    pub(super) backup: Option<Lease>,
    pub(super) uids: u8,
    pub(super) lease_losses: u8,
    pub(super) writes: u8,
    pub(super) brokers: [Broker; MAX_BROKERS],
    pub(super) requests: [Option<Request>; 2],
    /// By folder and epoch: the controller to which the folder's broker acknowledged records, and their end.
    pub(super) acknowledged: [[(u8, u8); MAX_EPOCH + 1]; 2 * MAX_BROKERS],
    pub(super) committed: Log,
}

impl Log {
    /// The same with other names for the brokers.
    fn renamed(mut self, names: Names) -> Self {
        for record in &mut self.records[..usize::from(self.len)] {
            *record = Record::new(record.epoch(), usize::from(names[record.writer()]));
        }
        self
    }
}

impl Lease {
    /// The order of what brokers have written.
    pub(super) fn order(self) -> (u8, u8) {
        (self.written_epoch, self.sequence)
    }

    fn renamed(self, names: Names) -> Self {
        let holder = self.holder.map(|holder| names[usize::from(holder)]);
        Self { holder, voters: renamed(self.voters, names), ..self }
    }
}

/// The new name of each broker.
pub(super) type Names = [u8; MAX_BROKERS];

fn renamed(voters: Voters, names: Names) -> Voters {
    let folders = (0..2 * MAX_BROKERS).filter(|folder| voters & (1 << folder) != 0);
    let new = |folder: usize| usize::from(names[folder % MAX_BROKERS]) + folder / MAX_BROKERS * MAX_BROKERS;
    folders.fold(0, |all, folder| all | (1 << new(folder)))
}

/// The new name of a broker that belongs to an epoch or an end. Of epoch or end 0 there is no broker.
fn renamed_for(epoch_or_end: u8, broker: u8, names: Names) -> u8 {
    if epoch_or_end == 0 { broker } else { names[usize::from(broker)] }
}

impl Broker {
    fn renamed(self, names: Names) -> Self {
        let role = match self.role {
            Role::Candidate { epoch, voters, needs, promised, best } => Role::Candidate {
                epoch,
                voters: renamed(voters, names),
                needs: match needs {
                    Needs::All(members) => Needs::All(renamed(members, names)),
                    other => other,
                },
                promised: renamed(promised, names),
                best: best.renamed(names),
            },
            other => other,
        };
        let (epoch, holder) = self.promised;
        Self {
            log: self.log.renamed(names),
            promised: (epoch, renamed_for(epoch, holder, names)),
            seen: self.seen.map(|seen| seen.renamed(names)),
            pending: self.pending.map(|(sequence, voters)| (sequence, renamed(voters, names))),
            has_second_folder: self.has_second_folder,
            role,
        }
    }
}

impl State {
    /// The same state with other names for the brokers. No step looks at a name, so the successors are the same too,
    /// with these names.
    pub(super) fn renamed(&self, names: Names) -> Self {
        let mut new = self.clone();
        new.lease = self.lease.map(|lease| lease.renamed(names));
        new.backup = self.backup.map(|lease| lease.renamed(names));
        new.committed = self.committed.renamed(names);
        for request in new.requests.iter_mut().flatten() {
            request.holder = names[usize::from(request.holder)];
            request.voters = renamed(request.voters, names);
        }
        new.sort_requests();
        for (old, name) in names.iter().map(|name| usize::from(*name)).enumerate() {
            new.brokers[name] = self.brokers[old].renamed(names);
            for folder in [0, MAX_BROKERS] {
                let row = self.acknowledged[old + folder];
                new.acknowledged[name + folder] = row.map(|(to, end)| (renamed_for(end, to, names), end));
            }
        }
        new
    }

    pub(super) fn new(bounds: &Bounds) -> Self {
        let voters = (1 << bounds.voters) - 1;
        let lease = Lease { uid: 0, epoch: 0, written_epoch: 0, sequence: 0, holder: None, voters };
        let seen = (voters != 0).then_some(lease);
        let broker = Broker {
            log: Log::default(),
            promised: (0, 0),
            seen,
            pending: None,
            has_second_folder: false,
            role: Role::Follower,
        };
        Self {
            lease: Some(lease),
            backup: None,
            uids: 1,
            lease_losses: 0,
            writes: 0,
            brokers: [broker; MAX_BROKERS],
            requests: [None; 2],
            acknowledged: [[(0, 0); MAX_EPOCH + 1]; 2 * MAX_BROKERS],
            committed: Log::default(),
        }
    }

    /// States with the same requests are equal.
    pub(super) fn sort_requests(&mut self) {
        self.requests.sort_by_key(|request| (request.is_none(), *request));
    }

    /// The index of a broker's present folder.
    pub(super) fn folder(&self, broker: usize) -> usize {
        broker + if self.brokers[broker].has_second_folder { MAX_BROKERS } else { 0 }
    }

    pub(super) fn bit(&self, broker: usize) -> Voters {
        1 << self.folder(broker)
    }

    /// The broker with this present folder.
    pub(super) fn broker_of(&self, folder: usize) -> Option<usize> {
        let broker = folder % MAX_BROKERS;
        (self.folder(broker) == folder).then_some(broker)
    }
}

/// How many voters must have fsynced a record (coordination.md, "Quorum sizes").
pub(super) fn commit_quorum(voters: Voters) -> u32 {
    let n = voters.count_ones();
    if n <= 2 { n } else { n / 2 + 1 }
}

/// How many voters must promise an epoch.
pub(super) fn promise_quorum(voters: Voters) -> u32 {
    voters.count_ones() - commit_quorum(voters) + 1
}
