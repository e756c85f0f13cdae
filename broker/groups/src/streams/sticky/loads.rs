// SPDX-License-Identifier: Apache-2.0
//! Finds the member with the fewest tasks while skipping a given set of processes, without visiting each thread of the
//! skipped processes.

use std::collections::BTreeSet;

/// The load of a member, the load of its process for a thousand threads, and the member.
type Rank = (usize, usize, usize);

pub(super) struct Loads<'a> {
    process_of: &'a [usize],
    by_member: Vec<usize>,
    processes: Vec<Process>,
    /// The least loaded member of each process.
    ranks: BTreeSet<Rank>,
}

#[derive(Clone, Default)]
struct Process {
    threads: usize,
    load: usize,
    /// Loads with their members, except for excluded ones.
    candidates: BTreeSet<(usize, usize)>,
}

impl Process {
    fn rank(&self) -> Option<Rank> {
        self.candidates.first().map(|&(load, member)| (load, 1_000 * self.load / self.threads, member))
    }
}

impl<'a> Loads<'a> {
    pub(super) fn new(process_of: &'a [usize], loads: impl Iterator<Item = usize>) -> Self {
        let (by_member, mut processes) = (loads.collect::<Vec<_>>(), vec![Process::default(); process_of.len()]);
        for (member, &load) in by_member.iter().enumerate() {
            let process = &mut processes[process_of[member]];
            process.threads += 1;
            process.load += load;
            process.candidates.insert((load, member));
        }
        Self { process_of, by_member, ranks: processes.iter().filter_map(Process::rank).collect(), processes }
    }

    pub(super) fn of(&self, member: usize) -> usize {
        self.by_member[member]
    }

    pub(super) fn least_loaded(&self, skipped_processes: &[usize]) -> Option<usize> {
        self.ranks
            .iter()
            .map(|&(.., member)| member)
            .find(|member| !skipped_processes.contains(&self.process_of[*member]))
    }

    pub(super) fn least_loaded_of(&self, process: usize) -> Option<usize> {
        self.processes[process].candidates.first().map(|(_, member)| *member)
    }

    pub(super) fn set(&mut self, member: usize, load: usize) {
        self.update(member, Some(load));
    }

    /// Its load still counts for its process.
    pub(super) fn exclude(&mut self, member: usize) {
        self.update(member, None);
    }

    fn update(&mut self, member: usize, load: Option<usize>) {
        let (process, old) = (&mut self.processes[self.process_of[member]], self.by_member[member]);
        self.ranks.remove(&process.rank().expect("the member is not excluded"));
        process.candidates.remove(&(old, member));
        if let Some(load) = load {
            process.candidates.insert((load, member));
            process.load = process.load + load - old;
            self.by_member[member] = load;
        }
        self.ranks.extend(process.rank());
    }
}
