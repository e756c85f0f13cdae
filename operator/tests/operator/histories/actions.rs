// SPDX-License-Identifier: Apache-2.0
//! The actions of a history. They depend only on the seed; one for a resource that does not exist does nothing.

use odradek_harness::Random;

use super::extremes;
use super::resources::{Kind, Namespace, Slot, TOPICS};

/// The values of `kubectl delete --cascade`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Cascade {
    Background,
    Foreground,
    Orphan,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Login {
    Password,
    /// From another Secret.
    ChosenPassword,
    Certificate,
}

/// How a backup program connects a restored claim with its data.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ClaimSource {
    VolumeName,
    Snapshot,
    Populator,
    /// As Velero's data mover does.
    Selector,
    /// The claim is an ordinary one, and the program copies files into its volume.
    Files,
}

/// What differs between new resources. Each kind uses the fields that it has.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Spec {
    /// The topic of a Topic, or the one that a User may use.
    pub(super) topic: &'static str,
    pub(super) deletes: bool,
    pub(super) login: Login,
    /// It refers to a Cluster that does not exist.
    pub(super) is_parked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Edit {
    /// Ends a pause, and corrects the spec and the reference.
    Repair,
    Pause,
    /// An unknown config of a Topic, or a label that Kubernetes refuses in the Secret of a User.
    Invalidate,
    /// Another retention and deletion policy, or another login and permission.
    Change(Spec),
    /// Asks for another password or certificate.
    Rotate,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ClusterEdit {
    /// Ends a pause, removes the refused volume, and admits the tenant.
    Repair,
    Pause,
    ExcludeTenant,
    /// A volume that Pod Security refuses.
    RefusedVolume,
    Authorization(bool),
    /// The port of the listener with passwords.
    Port(i32),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Attack {
    /// Writes this one of [`extremes::ALL`]. After a restart, the operator finds it in a list instead of a watch.
    Extreme { number: usize, restarts: bool },
    /// Writes the id of this topic into the status of its own Topic, and deletes that Topic.
    ForgeTopicId(&'static str),
    /// Writes this name into the status of its own User.
    ForgeUsername(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Action {
    /// Waits for the operator, and checks everything.
    Settle,
    Create(Slot, Spec),
    Edit(Slot, Edit),
    /// Creates a copy with another name or namespace, and deletes the original.
    Move {
        from: Slot,
        to: Slot,
    },
    Delete(Slot, Cascade),
    /// Deletes the resource, and creates it again at once.
    Recreate(Slot),
    /// Deletes a User, and restores it with its Secret.
    RestoreUser(Slot),
    DeleteSecret(Slot),
    /// Writes another password into the Secret of the User.
    EditSecret(Slot),
    ChangeChosenPassword(Namespace),
    EditCluster(ClusterEdit),
    /// Takes this many of the three steps.
    ReplaceCa {
        name: &'static str,
        steps: usize,
    },
    /// Deletes the Cluster by mistake, changes its policy in time, and restores it with an old request to give up its volume.
    RestoreCluster(Cascade),
    /// Replaces the claim with a copy that is larger than the spec and not bound yet, under the same Cluster or a restored one.
    RestoreClaim {
        source: ClaimSource,
        keeps_cluster: bool,
    },
    /// Requests two rotations, and returns to the first value.
    RevertRotation(Slot),
    /// Requests two restarts, and returns to the first value.
    RevertRestart,
    Attack(Attack),
    DeleteOwned(Kind, &'static str),
    /// Kills the operator at one of its next writes, before or after the API server gets it.
    KillOperator {
        write: u64,
        is_applied: bool,
    },
    /// Lets one of the next writes fail.
    FailWrite {
        write: u64,
        is_applied: bool,
    },
    DelayWatches {
        ms: u64,
    },
}

/// The resources with which each history begins, the oldest first. Parked ones name the topics and users of later ones.
pub(super) fn initial() -> Vec<(Slot, Spec)> {
    let mut resources = Vec::new();
    for kind in [Kind::Topic, Kind::User] {
        for (namespace, number, login, is_parked) in [
            (Namespace::Home, 0, Login::Password, true),
            (Namespace::Tenant, 0, Login::Password, false),
            (Namespace::Home, 1, Login::Certificate, false),
        ] {
            resources.push((
                Slot { kind, namespace, number },
                Spec { topic: TOPICS[number], deletes: true, login, is_parked },
            ));
        }
    }
    resources
}

/// A history of `count` actions, and a check after every second one on average. With an odd seed, a hostile tenant acts in
/// between.
pub(super) fn generate(seed: u64, count: usize) -> Vec<Action> {
    let existing: Vec<Slot> = initial().into_iter().map(|(slot, _)| slot).collect();
    let mut generator = Generator { random: Random::new(seed), last: existing[1], existing };
    let mut actions = Vec::new();
    for _ in 0..count {
        if seed % 2 == 1 && generator.pick(&[false, true]) {
            actions.push(Action::Attack(generator.attack()));
        }
        let action = generator.action();
        actions.push(action);
        let awaits_next =
            matches!(action, Action::KillOperator { .. } | Action::FailWrite { .. } | Action::DelayWatches { .. });
        if !awaits_next && generator.pick(&[false, true]) {
            actions.push(Action::Settle);
        }
    }
    actions
}

struct Generator {
    random: Random,
    existing: Vec<Slot>,
    /// The resource of the last action. Most faults need several actions on one resource.
    last: Slot,
}

impl Generator {
    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.random.between(0, values.len() as u64) as usize]
    }

    /// A slot of one of these kinds, if possible one that `exists` or does not.
    fn slot(&mut self, kinds: &[Kind], exists: bool) -> Slot {
        let all: Vec<Slot> = Slot::all().filter(|slot| kinds.contains(&slot.kind)).collect();
        let preferred: Vec<Slot> = all.iter().copied().filter(|slot| self.existing.contains(slot) == exists).collect();
        if !(exists && all.contains(&self.last) && self.pick(&[false, true])) {
            self.last = self.pick(if preferred.is_empty() { &all } else { &preferred });
        }
        self.last
    }

    fn spec(&mut self) -> Spec {
        Spec {
            topic: self.pick(&TOPICS),
            deletes: self.pick(&[false, true, true]),
            login: self.pick(&[Login::Password, Login::ChosenPassword, Login::Certificate]),
            is_parked: self.random.between(0, 6) == 0,
        }
    }

    fn attack(&mut self) -> Attack {
        match self.random.between(0, 6) {
            0 => Attack::ForgeTopicId(self.pick(&TOPICS)),
            1 => Attack::ForgeUsername(self.pick(&["a-0", "CN=a-1"])),
            choice => loop {
                let number = self.random.between(0, extremes::ALL.len() as u64) as usize;
                if choice < 4 || extremes::ALL[number].is_unbounded() {
                    break Attack::Extreme { number, restarts: self.random.between(0, 4) == 0 };
                }
            },
        }
    }

    fn action(&mut self) -> Action {
        let (any, user) = (&[Kind::Topic, Kind::User], &[Kind::User]);
        let (spec, flag, write) = (self.spec(), self.pick(&[false, true]), self.random.between(0, 3));
        let cascade = self.pick(&[Cascade::Background, Cascade::Foreground, Cascade::Orphan]);
        let action = match self.random.between(0, 105) {
            0..12 => Action::Create(self.slot(any, false), spec),
            12..22 => Action::Edit(self.slot(any, true), Edit::Repair),
            22..29 => Action::Edit(self.slot(any, true), Edit::Pause),
            29..32 => Action::Edit(self.slot(any, true), Edit::Invalidate),
            32..38 => Action::Edit(self.slot(any, true), Edit::Change(spec)),
            38..41 => Action::Edit(self.slot(user, true), Edit::Rotate),
            41..48 => {
                let from = self.slot(any, true);
                Action::Move { from, to: self.slot(&[from.kind], false) }
            }
            48..58 => Action::Delete(self.slot(any, true), cascade),
            58..62 => Action::Recreate(self.slot(any, true)),
            62..64 => Action::RestoreUser(self.slot(user, true)),
            64..67 => Action::DeleteSecret(self.slot(user, true)),
            67..69 => Action::EditSecret(self.slot(user, true)),
            69..71 => Action::ChangeChosenPassword(self.pick(&[Namespace::Home, Namespace::Tenant])),
            71..78 => Action::EditCluster(ClusterEdit::Repair),
            78..82 => Action::EditCluster(self.pick(&[
                ClusterEdit::Pause,
                ClusterEdit::ExcludeTenant,
                ClusterEdit::RefusedVolume,
            ])),
            82..85 => Action::EditCluster(ClusterEdit::Authorization(flag)),
            85 => Action::EditCluster(ClusterEdit::Port(self.pick(&[9193, 9293]))),
            86..89 => Action::ReplaceCa {
                name: self.pick(&["clients", "clients", "cluster"]),
                steps: self.pick(&[1, 2, 3, 3]),
            },
            89 => Action::RestoreCluster(cascade),
            90..92 => {
                let (kind, name) =
                    self.pick(&[(Kind::Service, "c-bootstrap"), (Kind::StatefulSet, "c-0"), (Kind::Pod, "c-0-0")]);
                Action::DeleteOwned(kind, name)
            }
            92..96 => Action::KillOperator { write, is_applied: flag },
            96..98 => Action::FailWrite { write, is_applied: flag },
            100..102 => Action::RestoreClaim {
                source: self.pick(&[
                    ClaimSource::VolumeName,
                    ClaimSource::Snapshot,
                    ClaimSource::Populator,
                    ClaimSource::Selector,
                    ClaimSource::Files,
                ]),
                keeps_cluster: flag,
            },
            102..104 => Action::RevertRotation(self.slot(user, true)),
            104 => Action::RevertRestart,
            _ => Action::DelayWatches { ms: self.random.between(200, 2000) },
        };
        if let Action::Delete(slot, _) | Action::Move { from: slot, .. } = action {
            self.existing.retain(|other| *other != slot);
        }
        if let Action::Create(slot, _) | Action::Move { to: slot, .. } = action {
            self.existing.push(slot);
        }
        action
    }
}
