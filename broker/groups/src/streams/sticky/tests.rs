// SPDX-License-Identifier: Apache-2.0
//! Properties of the assignor for random groups, and for the largest one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use proptest::collection::vec;
use proptest::prelude::*;

use super::{GroupSpec, MemberSpec, SubtopologySpec, assign};
use crate::task::TaskRole::{Active, Standby};
use crate::task::{Task, TaskOffset, TaskRole, Tasks};

/// Of subtopologies and processes, in ascending order.
static IDS: LazyLock<Vec<Arc<str>>> = LazyLock::new(|| (0..1_000).map(|index| format!("{index:04}").into()).collect());

fn task(role: TaskRole, subtopology: usize, partition: i32) -> Task {
    Task { role, subtopology: Arc::clone(&IDS[subtopology]), partition }
}

fn offset(subtopology: usize, partition: i32, offset: i64) -> TaskOffset {
    TaskOffset { subtopology: Arc::clone(&IDS[subtopology]), partition, offset }
}

fn member<'a>(process: usize) -> MemberSpec<'a> {
    MemberSpec { process_id: &IDS[process], target: Tasks::default(), offsets: &[] }
}

fn new_group<'a>(
    sizes: &[(i32, bool)],
    processes: impl IntoIterator<Item = usize>,
    standby_replicas: usize,
) -> GroupSpec<'a> {
    let subtopologies =
        sizes.iter().zip(&*IDS).map(|(&(tasks, has_state), id)| SubtopologySpec { id, tasks, has_state });
    GroupSpec {
        subtopologies: subtopologies.collect(),
        members: processes.into_iter().map(member).collect(),
        standby_replicas,
    }
}

fn groups() -> impl Strategy<Value = GroupSpec<'static>> {
    (vec((1..12, any::<bool>()), 0..4), vec(0..5_usize, 1..9), 0..4_usize)
        .prop_map(|(sizes, processes, standbys)| new_group(&sizes, processes, standbys))
}

fn active(tasks: &Tasks) -> impl Iterator<Item = Task> {
    tasks.iter().filter(|task| task.role == Active)
}

fn is_balanced(counts: impl Iterator<Item = usize> + Clone) -> bool {
    counts.clone().max() <= counts.min().map(|min| min + 1)
}

/// Replaces the targets, checks what holds for each input, and returns the former targets.
fn reassign(group: &mut GroupSpec<'_>) -> Vec<Tasks> {
    let targets = assign(group);
    let (mut copies, mut in_process) = (BTreeMap::<_, usize>::new(), BTreeSet::new());
    for (member, target) in group.members.iter().zip(&targets) {
        for task in target.iter() {
            assert!(in_process.insert((member.process_id, task.in_role(Active))), "{task:?} is twice in a process");
            *copies.entry(task).or_default() += 1;
        }
    }
    let processes = group.members.iter().map(|member| member.process_id).collect::<BTreeSet<_>>().len();
    for (index, subtopology) in group.subtopologies.iter().enumerate() {
        let standbys = if subtopology.has_state { group.standby_replicas.min(processes - 1) } else { 0 };
        for partition in 0..subtopology.tasks {
            let found = [Active, Standby].map(|role| copies.remove(&task(role, index, partition)).unwrap_or(0));
            assert_eq!(found, [1, standbys], "task {index}_{partition}");
        }
    }
    assert_eq!(copies, BTreeMap::new());
    assert!(is_balanced(targets.iter().map(|target| active(target).count())));
    let members = group.members.iter_mut().zip(targets.clone());
    let former = members.map(|(member, target)| std::mem::replace(&mut member.target, target)).collect();
    assert!(assign(group) == targets, "tasks move without a change");
    former
}

proptest! {
    #[test]
    fn any_last_targets_and_offsets_give_balanced_standbys(
        group in groups(),
        last in vec(vec((0..4_usize, 0..4_usize, -1..12), 0..40), 0..9),
    ) {
        let reported = |tasks: &Vec<(usize, usize, i32)>| tasks.iter().map(|&(_, id, partition)| offset(id, partition, 1)).collect();
        let offsets: Vec<Vec<_>> = last.iter().map(reported).collect();
        let mut group: GroupSpec<'_> = group;
        for ((member, tasks), offsets) in group.members.iter_mut().zip(last).zip(&offsets) {
            let tasks = tasks.into_iter().filter(|(role, ..)| *role < TaskRole::ALL.len());
            member.target = tasks.map(|(role, id, partition)| task(TaskRole::ALL[role], id, partition)).collect();
            member.offsets = offsets;
        }
        reassign(&mut group);
        for from in &group.members {
            for to in group.members.iter().filter(|to| to.target.len() + 1 < from.target.len()) {
                let threads = group.members.iter().filter(|one| one.process_id == to.process_id);
                let there: Tasks = threads.flat_map(|one| one.target.iter()).map(|one| one.in_role(Standby)).collect();
                let mut standbys = from.target.iter().filter(|task| task.role == Standby);
                prop_assert!(standbys.all(|task| from.process_id != to.process_id && there.contains(task)));
            }
        }
    }

    #[test]
    fn tasks_with_state_are_spread(mut group in groups()) {
        reassign(&mut group);
        let has_state = |task: &Task| group.subtopologies.iter().any(|one| *one.id == task.subtopology && one.has_state);
        prop_assert!(is_balanced(group.members.iter().map(|member| active(&member.target).filter(has_state).count())));
    }

    #[test]
    fn the_fewest_active_tasks_move_and_standbys_take_over(
        mut group in groups(),
        staying in 1..9_usize,
        joining in vec(0..7_usize, 0..3),
    ) {
        reassign(&mut group);
        group.members.truncate(staying);
        group.members.extend(joining.into_iter().map(member));
        let former = reassign(&mut group);
        let tasks: usize = group.subtopologies.iter().map(|one| one.tasks as usize).sum();
        let (quota, remainder) = (tasks / former.len(), tasks % former.len());
        let counts = former.iter().map(|old| active(old).count());
        let above = counts.clone().filter(|count| *count > quota).count().min(remainder);
        let both = || former.iter().zip(group.members.iter().map(|member| &member.target));
        let kept = both().flat_map(|(old, new)| active(new).filter(|task| old.contains(task))).count();
        prop_assert_eq!(kept, counts.map(|count| count.min(quota)).sum::<usize>() + above);

        let is_restored = |old: &Tasks, task: &Task| !old.contains(task) && !old.contains(task.in_role(Standby));
        let restored: Tasks = both().flat_map(|(old, new)| active(new).filter(|task| is_restored(old, task))).collect();
        for (old, _) in both().filter(|(_, new)| active(new).any(|task| restored.contains(task))) {
            prop_assert!(restored.iter().all(|task| !old.contains(task.in_role(Standby))));
        }
    }
}

#[test]
fn a_new_member_gets_its_share_of_each_subtopology() {
    let mut group = new_group(&[(6, true), (6, true), (12, false)], [0], 0);
    reassign(&mut group);
    for (process, share) in [(1, [3, 3, 6]), (2, [2, 2, 4])] {
        group.members.push(member(process));
        reassign(&mut group);
        for member in &group.members {
            assert_eq!(member.target.by_subtopology(Active).map(|(_, all)| all.len()).collect::<Vec<_>>(), share);
        }
    }
}

#[test]
fn few_tasks_are_spread_over_processes() {
    let targets = assign(&new_group(&[(3, true)], [0, 0, 0, 0, 1, 1], 0));
    assert_eq!(targets.iter().map(Tasks::len).collect::<Vec<_>>(), [1, 1, 0, 0, 1, 0]);
}

#[test]
fn a_task_returns_to_the_most_recent_state() {
    let (behind, ahead) = ([offset(0, 0, 5)], [offset(0, 0, 9)]);
    let mut group = new_group(&[(3, true)], [0], 0);
    reassign(&mut group);
    group.members.extend([MemberSpec { offsets: &behind, ..member(1) }, MemberSpec { offsets: &ahead, ..member(2) }]);
    assert_eq!(assign(&group)[2].as_slice(), [task(Active, 0, 0)]);
}

/// Each standby has to skip the threads of large processes. Quadratic work would take minutes.
#[test]
fn the_largest_group_is_assigned() {
    let offsets: Vec<_> = (0..200_000).map(|index| offset(index % 997, index as i32 % 20, index as i64 % 77)).collect();
    let mut group = new_group(&[(20, true); 1_000], (0..10_000).map(|index| index / 4_999), 2);
    for (member, offsets) in group.members.iter_mut().zip(offsets.chunks(20)) {
        member.offsets = offsets;
    }
    assert_eq!(assign(&group).iter().map(Tasks::len).sum::<usize>(), 60_000);
}

#[test]
fn standbys_take_over_all_tasks_of_any_lost_process() {
    for (processes, lost) in [2, 3, 4, 6, 8].into_iter().flat_map(|count| (0..count).map(move |lost| (count, lost))) {
        let mut group = new_group(&[(24, true)], 0..processes, 1);
        reassign(&mut group);
        group.members.remove(lost);
        for (old, new) in reassign(&mut group).iter().zip(&group.members) {
            assert!(
                active(&new.target).all(|task| old.contains(task.in_role(Standby)) || old.contains(task)),
                "{lost} of {processes}"
            );
        }
    }
}
