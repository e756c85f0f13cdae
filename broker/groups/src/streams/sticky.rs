// SPDX-License-Identifier: Apache-2.0
//! The assignor of streams groups, as a pure function (`StickyTaskAssignor`).
//!
//! The members' numbers of active tasks differ by at most one, and as few active tasks as possible move. Standby tasks
//! are placed so that they even out the members' total numbers of tasks. Within this module, tasks, members and
//! processes are identified by indexes.

mod loads;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use self::loads::Loads;
use crate::task::{Task, TaskOffset, TaskRole, Tasks};

/// A pass visits each standby once. Another one is needed only if a move has made room for a standby that was visited before.
const MAX_BALANCING_PASSES: usize = 8;

/// The input of the assignor.
#[derive(Debug)]
pub(super) struct GroupSpec<'a> {
    /// Ordered by id.
    pub(super) subtopologies: Vec<SubtopologySpec<'a>>,
    /// Ordered by member id.
    pub(super) members: Vec<MemberSpec<'a>>,
    /// For each task with state.
    pub(super) standby_replicas: usize,
}

#[derive(Debug)]
pub(super) struct SubtopologySpec<'a> {
    pub(super) id: &'a Arc<str>,
    pub(super) tasks: i32,
    pub(super) has_state: bool,
}

#[derive(Debug)]
pub(super) struct MemberSpec<'a> {
    pub(super) process_id: &'a str,
    /// Its last target. It may have tasks that no longer exist, or that another member also has.
    pub(super) target: Tasks,
    /// The state on its disk, as the client has sent it: any tasks, in any order.
    pub(super) offsets: &'a [TaskOffset],
}

/// The new target of each member. Each task is active on exactly one member, and no process has a task twice.
pub(super) fn assign(group: &GroupSpec<'_>) -> Vec<Tasks> {
    if group.members.is_empty() {
        return Vec::new();
    }
    let input = Input::new(group);
    let active = input.assign_active();
    let standby = input.assign_standby(&active, group.standby_replicas);
    let task = |role, index: usize| {
        let (subtopology, partition) = input.tasks[index];
        Task { role, subtopology: Arc::clone(subtopology.id), partition }
    };
    let target = |(active, standby): (Vec<_>, Vec<_>)| {
        let active = active.into_iter().map(|index| task(TaskRole::Active, index));
        active.chain(standby.into_iter().map(|index| task(TaskRole::Standby, index))).collect()
    };
    active.into_iter().zip(standby).map(target).collect()
}

struct Input<'a> {
    tasks: Vec<(&'a SubtopologySpec<'a>, i32)>,
    process_of: Vec<usize>,
    /// Members with the tasks of their last targets, ordered by member.
    last_active: Vec<(usize, usize)>,
    last_standby: Vec<(usize, usize)>,
    /// Members with the tasks whose state they have reported, the highest offset first.
    reported: Vec<(usize, usize)>,
}

impl<'a> Input<'a> {
    fn new(group: &'a GroupSpec<'a>) -> Self {
        let (mut tasks, mut ranges) = (Vec::new(), BTreeMap::new());
        for subtopology in &group.subtopologies {
            let start = tasks.len();
            tasks.extend((0..subtopology.tasks).map(|partition| (subtopology, partition)));
            ranges.insert(&**subtopology.id, start..tasks.len());
        }
        let find = |id: &str, partition: i32| ranges.get(id)?.clone().nth(usize::try_from(partition).ok()?);
        let (mut processes, mut process_of) = (BTreeMap::new(), Vec::new());
        let (mut last_active, mut last_standby, mut reported) = (Vec::new(), Vec::new(), Vec::new());
        for (member, spec) in group.members.iter().enumerate() {
            let next = processes.len();
            process_of.push(*processes.entry(spec.process_id).or_insert(next));
            for task in spec.target.as_slice() {
                let last = if task.role == TaskRole::Active { &mut last_active } else { &mut last_standby };
                last.extend(find(&task.subtopology, task.partition).map(|task| (member, task)));
            }
            for one in spec.offsets {
                reported.extend(find(&one.subtopology, one.partition).map(|task| (Reverse(one.offset), member, task)));
            }
        }
        reported.sort_unstable();
        let reported = reported.into_iter().map(|(_, member, task)| (member, task)).collect();
        Self { tasks, process_of, last_active, last_standby, reported }
    }

    fn has_state(&self, task: usize) -> bool {
        self.tasks[task].0.has_state
    }

    fn assign_active(&self) -> Vec<Vec<usize>> {
        let (tasks, members) = (self.tasks.len(), self.process_of.len());
        let mut active = ActiveTasks {
            by_member: vec![Vec::new(); members],
            is_assigned: vec![false; tasks],
            quota: tasks / members,
            remainder: tasks % members,
        };
        for candidates in [&self.order_to_keep(active.quota), &self.last_standby, &self.reported] {
            // The remainder is saved for the tasks that no other candidate can take.
            for limit in [active.quota, active.quota + 1] {
                for &(member, task) in candidates {
                    if active.by_member[member].len() < limit {
                        active.try_add(member, task);
                    }
                }
            }
        }
        for has_state in [true, false] {
            let load = |tasks: &Vec<usize>| tasks.iter().filter(|task| !has_state || self.has_state(**task)).count();
            let mut loads = Loads::new(&self.process_of, active.by_member.iter().map(load));
            for task in (0..tasks).filter(|task| self.has_state(*task) == has_state) {
                while !active.is_assigned[task] {
                    let member = loads.least_loaded(&[]).expect("the quotas add up to the tasks");
                    if active.try_add(member, task) {
                        loads.set(member, loads.of(member) + 1);
                    } else {
                        loads.exclude(member);
                    }
                }
            }
        }
        active.by_member
    }

    /// A member above its quota keeps tasks with and without state in the topology's proportion. It first gives up those
    /// whose state a member below the quota has, and then the highest partitions, so that each subtopology is spread.
    fn order_to_keep(&self, quota: usize) -> Vec<(usize, usize)> {
        let (mut counts, mut is_wanted) = (vec![0; self.process_of.len()], vec![false; self.tasks.len()]);
        for &(member, _) in &self.last_active {
            counts[member] += 1;
        }
        for &(member, task) in self.last_standby.iter().chain(&self.reported) {
            is_wanted[task] |= counts[member] < quota.max(1);
        }
        let stateful = (0..self.tasks.len()).filter(|task| self.has_state(*task)).count();
        let (steps, mut order) = ([stateful, self.tasks.len() - stateful], Vec::new());
        for own in self.last_active.clone().chunk_by_mut(|one, other| one.0 == other.0) {
            own.sort_by_key(|&(_, task)| (is_wanted[task], self.tasks[task].1));
            // Sainte-Laguë's method, with the divisors multiplied out.
            let mut ranks = steps;
            for &(member, task) in &*own {
                let kind = usize::from(self.has_state(task));
                order.push((ranks[kind], member, task));
                ranks[kind] += 2 * steps[kind];
            }
        }
        order.sort_by_key(|&(rank, _, task)| (rank, is_wanted[task]));
        order.into_iter().map(|(_, member, task)| (member, task)).collect()
    }

    fn assign_standby(&self, active: &[Vec<usize>], replicas: usize) -> Vec<Vec<usize>> {
        let mut standby = StandbyTasks {
            process_of: &self.process_of,
            by_member: vec![Vec::new(); active.len()],
            processes: vec![Vec::new(); self.tasks.len()],
            loads: Loads::new(&self.process_of, active.iter().map(Vec::len)),
        };
        for (tasks, process) in active.iter().zip(&self.process_of) {
            for task in tasks {
                standby.processes[*task].push(*process);
            }
        }
        for &(member, task) in self.last_active.iter().chain(&self.last_standby).chain(&self.reported) {
            let processes = &standby.processes[task];
            if self.has_state(task) && processes.len() <= replicas && !processes.contains(&self.process_of[member]) {
                standby.add(member, task);
            }
        }
        // The standbys of a process go to the others in turn: after its loss, the quota lets each take over only a few.
        let processes = self.process_of.iter().max().map_or(0, |last| last + 1);
        let mut turns = vec![0; processes];
        for task in (0..self.tasks.len()).filter(|task| self.has_state(*task)) {
            while standby.processes[task].len() <= replicas
                && let Some(least) = standby.loads.least_loaded(&standby.processes[task])
            {
                let owner = standby.processes[task][0];
                let process = (owner + 1 + turns[owner] % (processes - 1)) % processes;
                turns[owner] += 1;
                let fits = |member: &usize| {
                    standby.loads.of(*member) <= standby.loads.of(least) + 1
                        && !standby.processes[task].contains(&process)
                };
                standby.add(standby.loads.least_loaded_of(process).filter(fits).unwrap_or(least), task);
            }
        }
        for _ in 0..MAX_BALANCING_PASSES {
            if !standby.balance() {
                break;
            }
        }
        standby.by_member
    }
}

struct ActiveTasks {
    by_member: Vec<Vec<usize>>,
    is_assigned: Vec<bool>,
    quota: usize,
    /// How many more members get one task above the quota.
    remainder: usize,
}

impl ActiveTasks {
    fn try_add(&mut self, member: usize, task: usize) -> bool {
        let tasks = &mut self.by_member[member];
        let fits = !self.is_assigned[task] && tasks.len() < self.quota + self.remainder.min(1);
        if fits {
            self.remainder -= usize::from(tasks.len() == self.quota);
            self.is_assigned[task] = true;
            tasks.push(task);
        }
        fits
    }
}

struct StandbyTasks<'a> {
    process_of: &'a [usize],
    /// The tasks whose state the member has come first.
    by_member: Vec<Vec<usize>>,
    /// For each task, the processes that have it in any role.
    processes: Vec<Vec<usize>>,
    /// Of both roles.
    loads: Loads<'a>,
}

impl StandbyTasks<'_> {
    fn add(&mut self, member: usize, task: usize) {
        self.by_member[member].push(task);
        self.processes[task].push(self.process_of[member]);
        self.loads.set(member, self.loads.of(member) + 1);
    }

    /// Moves standbys from the most loaded members to members with at least two tasks fewer. Returns whether any has moved.
    fn balance(&mut self) -> bool {
        let members = self.by_member.iter().enumerate();
        let mut queue: BinaryHeap<_> =
            members.map(|(member, tasks)| (self.loads.of(member), member, tasks.len())).collect();
        let mut has_moved = false;
        while let Some((_, member, unvisited)) = queue.pop() {
            let Some(position) = unvisited.checked_sub(1) else { continue };
            let (task, process, load) =
                (self.by_member[member][position], self.process_of[member], self.loads.of(member));
            self.processes[task].retain(|other| *other != process);
            if let Some(next) =
                self.loads.least_loaded(&self.processes[task]).filter(|next| self.loads.of(*next) + 1 < load)
            {
                self.by_member[member].swap_remove(position);
                self.loads.set(member, load - 1);
                self.add(next, task);
                has_moved = true;
            } else {
                self.processes[task].push(process);
            }
            queue.push((self.loads.of(member), member, position));
        }
        has_moved
    }
}

#[cfg(test)]
mod tests;
