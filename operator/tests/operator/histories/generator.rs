// SPDX-License-Identifier: Apache-2.0
//! Derives the features and the actions of a history from its seed.

use odradek_harness::Random;

use super::actions::{
    Action, Attack, BucketRestore, CaptureAction, Cascade, ClaimSource, ClusterEdit, ConnectAction, Credentials, Edit,
    FieldGroup, IdentityAction, ListenerEdit, Login, Loss, MirrorAction, RestoreMistake, RestoreRequest, SavedSecrets,
    Sequel, Spec, TeamSpec, WaitEnd, initial,
};
use super::extremes;
use super::features::{self, Feature, Features};
use super::resources::{
    CAPTURE_POD, Kind, MANUAL, MEMBER_NAMES, MIRRORED, NAMES, Namespace, POD, PROXY, REGISTRY, ROOT, Slot, TEAM_GROUPS,
    WORKERS,
};

/// How often the actions of a feature are chosen, compared with [`COMMON_WEIGHT`]. Expensive actions are rare.
const WEIGHTS: [(Feature, usize); 12] = [
    (Feature::SecondCluster, 6),
    (Feature::Limits, 10),
    (Feature::Registry, 2),
    (Feature::Proxy, 2),
    (Feature::Connect, 20),
    (Feature::Worker, 12),
    (Feature::Listeners, 6),
    (Feature::Races, 20),
    (Feature::Ephemeral, 2),
    (Feature::Restores, 2),
    (Feature::CaReplacement, 3),
    (Feature::Bucket, 10),
];
const COMMON_WEIGHT: usize = 90;

#[derive(Clone)]
pub(super) struct History {
    pub(super) features: Features,
    pub(super) actions: Vec<Action>,
}

/// A history of `steps` steps, and a check after every second one on average. A hostile tenant acts in between.
pub(super) fn generate(seed: u64, steps: usize) -> History {
    let mut random = Random::new(seed);
    let features = features::choose(seed, &mut random);
    let existing: Vec<Slot> = initial(&features).into_iter().map(|(slot, _)| slot).collect();
    let enabled: Vec<_> = WEIGHTS.into_iter().filter(|(feature, _)| features.contains(feature)).collect();
    let mut choices = vec![None; COMMON_WEIGHT];
    choices.extend(enabled.iter().flat_map(|(feature, weight)| vec![Some(*feature); *weight]));
    let mut generator = Generator { random, features, last: existing[1], existing, actions: Vec::new() };
    // Each feature gets at least one step.
    let mut schedule = vec![None; steps.saturating_sub(enabled.len())];
    for (feature, _) in enabled {
        schedule.insert(generator.below(schedule.len() + 1), Some(feature));
    }
    for due in schedule {
        if generator.has(Feature::Hostile) && generator.one_in(3) {
            let attack = generator.attack();
            generator.push(Action::Attack(attack));
        }
        let action = match due.or(generator.pick(&choices)) {
            Some(feature) => generator.action_of(feature),
            None => generator.common_action(),
        };
        generator.push(action);
        let awaits_next =
            matches!(action, Action::KillOperator { .. } | Action::FailWrite { .. } | Action::DelayWatches { .. });
        let ends_with_check = matches!(
            action,
            Action::DeleteOwned(..)
                | Action::ChangeCredentials(_)
                | Action::ReplaceCa { .. }
                | Action::RestoreAuthorities
                | Action::RestoreClaim { .. }
                | Action::RestoreCluster(_)
                | Action::RestoreUser(_)
                | Action::RevertRestart
                | Action::RevertRotation(_)
        );
        if !awaits_next && !ends_with_check && generator.one_in(2) {
            generator.push(Action::Settle);
        }
    }
    // A restore needs several starts of the broker, so the histories of `make test-all` do without it.
    let has_restores = seed >= features::FIRST.len() as u64 && generator.has(Feature::Bucket);
    if has_restores {
        generator.insert_mistyped_url();
    }
    if has_restores && !generator.has(Feature::Ephemeral) {
        generator.insert_bucket_restores();
    }
    generator.insert_balancing_edits();
    if seed.is_multiple_of(3) {
        // The first seeds do not wait for the clock.
        generator.insert_deferred_change([WaitEnd::Request, WaitEnd::Removal, WaitEnd::Clock][(seed / 3 % 3) as usize]);
    }
    if generator.has(Feature::Identities) {
        generator.insert_identity_actions(steps);
    }
    if generator.has(Feature::Hostile) {
        // First, since it needs healthy brokers. Its resources stay for the whole history.
        generator.actions.insert(0, Action::Attack(Attack::LongestValues));
        if seed % 6 == 3 {
            // Early, so that its timeouts pass during the other actions.
            generator.actions.insert(1, Action::Attack(Attack::SlowWorker));
        }
    }
    generator.insert_advice();
    if generator.has(Feature::Capture) {
        generator.insert_capture_actions(steps / 4);
    }
    if generator.has(Feature::Mirror) {
        generator.insert_mirror_actions(steps / 2);
    }
    if has_restores && generator.has(Feature::Ephemeral) {
        // Last, since each further restart of the broker would need a restore.
        let restores = generator.bucket_restores();
        generator.actions.extend(restores);
    }
    History { features: generator.features, actions: generator.actions }
}

fn first_extreme_of_mirrors() -> usize {
    extremes::ALL.partition_point(|extreme| extreme.kind != odradek_crds::Kind::Mirror)
}

struct Generator {
    random: Random,
    features: Features,
    actions: Vec<Action>,
    existing: Vec<Slot>,
    /// The resource of the last action. Most faults need several actions on one resource.
    last: Slot,
}

impl Generator {
    fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.between(0, end as u64) as usize
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    fn push(&mut self, action: Action) {
        if let Action::Delete(slot, _) | Action::Move { from: slot, .. } = action {
            self.existing.retain(|other| *other != slot);
        }
        if let Action::Create(slot, _) | Action::Move { to: slot, .. } = action {
            self.existing.push(slot);
        }
        self.actions.push(action);
    }

    /// A slot that `fits`, if possible one that `exists` or does not.
    fn slot(&mut self, fits: impl Fn(&Slot) -> bool, exists: bool) -> Slot {
        let all: Vec<Slot> = Slot::all(&self.features).into_iter().filter(fits).collect();
        let preferred: Vec<Slot> = all.iter().copied().filter(|slot| self.existing.contains(slot) == exists).collect();
        if !(exists && all.contains(&self.last) && self.one_in(2)) {
            self.last = self.pick(if preferred.is_empty() { &all } else { &preferred });
        }
        self.last
    }

    fn cluster(&mut self) -> Namespace {
        if self.has(Feature::SecondCluster) && self.one_in(2) { Namespace::Tenant } else { Namespace::Home }
    }

    fn spec(&mut self) -> Spec {
        Spec {
            cluster: self.cluster(),
            subject: self.below(NAMES),
            deletes: !self.one_in(3),
            login: self.pick(&[Login::Password, Login::ChosenPassword, Login::Certificate]),
            is_parked: self.one_in(6),
        }
    }

    fn cascade(&mut self) -> Cascade {
        self.pick(&[Cascade::Background, Cascade::Foreground, Cascade::Orphan])
    }

    fn attack(&mut self) -> Attack {
        match self.below(20) {
            0..3 => Attack::ForgeTopicId(self.pick(&["a-0", "a-1", MANUAL])),
            3..6 => Attack::ForgeUsername(self.pick(&["a-0", "CN=a-1", ROOT])),
            6 => Attack::ForgeGroupName(self.pick(&["a-1", MANUAL])),
            7 if !self.has(Feature::Worker) => Attack::ResistExclusion { is_too_large: self.below(5) >= 2 },
            8 | 9 if self.has(Feature::SecondCluster) => Attack::SwitchCluster { write: self.random.between(0, 3) },
            10 | 11 if self.has(Feature::Connect) => Attack::ForgeConnectStatus,
            12 => Attack::HideAcl,
            choice => {
                // Each kind gets the same share, however many fields it has. The first one is the Cluster, and the last one is
                // the Mirror, whose extremes are drawn with its other actions.
                let kind = self.pick(&odradek_crds::Kind::ALL[1..odradek_crds::Kind::ALL.len() - 1]);
                let end = first_extreme_of_mirrors();
                loop {
                    let number = self.below(end);
                    if extremes::ALL[number].kind == kind && (choice < 15 || extremes::ALL[number].is_unbounded()) {
                        break Attack::Extreme { number, restarts: self.one_in(4) };
                    }
                }
            }
        }
    }

    fn cluster_edit(&mut self) -> ClusterEdit {
        match self.below(12) {
            0 => ClusterEdit::Pause,
            // A worker without a password would end, and start again and again.
            1 if !self.has(Feature::Worker) => ClusterEdit::ExcludeTenants,
            2 => ClusterEdit::RefusedVolume,
            3..6 => ClusterEdit::Authorization(self.one_in(2)),
            _ => ClusterEdit::Repair,
        }
    }

    fn common_action(&mut self) -> Action {
        let (any, user) = (|_: &Slot| true, |slot: &Slot| slot.kind == Kind::User);
        let (spec, is_applied, write) = (self.spec(), self.one_in(2), self.random.between(0, 3));
        match self.below(95) {
            0..12 => Action::Create(self.slot(any, false), spec),
            12..22 => Action::Edit(self.slot(any, true), Edit::Repair),
            22..29 => Action::Edit(self.slot(any, true), Edit::Pause),
            29..32 => Action::Edit(self.slot(any, true), Edit::Invalidate),
            32..38 => Action::Edit(self.slot(any, true), Edit::Change(spec)),
            38..41 => Action::Edit(self.slot(user, true), Edit::Rotate),
            41..48 => {
                let from = self.slot(any, true);
                let fits = |to: &Slot| to.kind == from.kind && to.namespace.prefix() == from.namespace.prefix();
                Action::Move { from, to: self.slot(fits, false) }
            }
            48..58 => Action::Delete(self.slot(any, true), self.cascade()),
            58..62 => Action::Recreate(self.slot(any, true)),
            62..64 => Action::RestoreUser(self.slot(user, true)),
            64..67 => Action::DeleteSecret(self.slot(user, true)),
            67..69 => Action::EditSecret(self.slot(user, true)),
            69..71 => Action::ChangeChosenPassword(self.slot(user, true).namespace),
            71..85 => Action::EditCluster(Namespace::Home, self.cluster_edit()),
            85 => {
                let owned = [(Kind::Service, "c-bootstrap"), (Kind::StatefulSet, "c-0"), (Kind::Pod, POD)];
                let (kind, name) = self.pick(&owned);
                Action::DeleteOwned(kind, name)
            }
            86..90 => Action::KillOperator { write, is_applied },
            90..92 => Action::FailWrite { write, is_applied },
            92 => Action::RevertRotation(self.slot(user, true)),
            _ => Action::DelayWatches { ms: self.random.between(200, 2000) },
        }
    }

    /// Returns the last action of a step, and adds those that precede it.
    fn action_of(&mut self, feature: Feature) -> Action {
        match feature {
            Feature::SecondCluster => Action::EditCluster(Namespace::Tenant, self.cluster_edit()),
            Feature::Limits => {
                // Descending names within one second, so that neither age nor name gives the order of arrival.
                let slot = self.slot(|slot| Namespace::LIMITED.contains(&slot.namespace), false);
                for number in (0..NAMES).rev() {
                    let spec = Spec { cluster: Namespace::Home, subject: number, is_parked: false, ..self.spec() };
                    self.push(Action::Create(Slot { number, ..slot }, spec));
                }
                self.actions.pop().unwrap()
            }
            Feature::Registry | Feature::Proxy => {
                let name = if feature == Feature::Proxy { PROXY } else { REGISTRY };
                self.pick(&[Action::RotateAccount(Namespace::Home, name), Action::Evict(Namespace::Home, name)])
            }
            Feature::Connect => self.connect_action(),
            Feature::Worker => self.worker_action(),
            Feature::Listeners => {
                let port = ListenerEdit::Port(self.pick(&[9093, 9193, 9293]));
                let edits = [port, port, ListenerEdit::Certificates, ListenerEdit::NoLogin, ListenerEdit::Remove];
                Action::EditCluster(Namespace::Home, ClusterEdit::Listener(self.pick(&edits)))
            }
            Feature::Races => self.race(),
            Feature::Ephemeral => Action::DeleteOwned(Kind::Pod, POD),
            Feature::Restores => self.restore(),
            Feature::CaReplacement => Action::ReplaceCa {
                name: self.pick(&["clients", "clients", "cluster"]),
                steps: self.pick(&[1, 2, 3, 3]),
            },
            Feature::Bucket => self.bucket_action(),
            Feature::Hostile | Feature::Groups | Feature::Identities | Feature::Capture | Feature::Mirror => {
                unreachable!("{feature:?} has no weight")
            }
        }
    }

    fn connect_action(&mut self) -> Action {
        let sink = self.below(2);
        Action::Connect(match self.below(10) {
            0..4 => ConnectAction::Pause(self.one_in(2)),
            4 => {
                let is_on = self.one_in(2);
                if !is_on {
                    // The rollout stalls, so the broker goes on checking ACLs.
                    self.push(Action::EditCluster(Namespace::Home, ClusterEdit::RefusedVolume));
                }
                return Action::EditCluster(Namespace::Home, ClusterEdit::Authorization(is_on));
            }
            5 if !self.has(Feature::Worker) => return Action::RotateAccount(Namespace::Tenant, WORKERS),
            6 => ConnectAction::DeleteSink(sink),
            7 => ConnectAction::PauseSink(sink),
            _ => ConnectAction::ApplySink(sink, "Running"),
        })
    }

    fn bucket_action(&mut self) -> Action {
        let addition = Action::EditCluster(Namespace::Home, ClusterEdit::AddBucket);
        if !self.actions.contains(&addition) {
            self.push(addition);
            self.push(Action::ChangeCredentials(Credentials::Valid));
            if self.has(Feature::Hostile) {
                self.push(Action::Attack(Attack::ReachForBucket));
            }
        }
        Action::ChangeCredentials(self.pick(&[Credentials::Valid, Credentials::Wrong, Credentials::Deleted]))
    }

    fn insert_mistyped_url(&mut self) {
        let addition = Action::EditCluster(Namespace::Home, ClusterEdit::AddBucket);
        let position = self.actions.iter().position(|action| *action == addition);
        if let Some(position) = position.filter(|_| self.one_in(2)) {
            let has_backup = !self.has(Feature::Ephemeral) && self.one_in(2);
            let mistake = Action::MistypeUrl { has_backup, is_reverted: self.one_in(2) };
            self.actions.insert(position, mistake);
        }
    }

    /// Inserts restores, and then a revert that may come before or after them. Each follows a change of the bucket's credentials.
    fn insert_bucket_restores(&mut self) {
        let group = self.pick(&[FieldGroup::Bucket, FieldGroup::Backup, FieldGroup::RestoreFrom]);
        let fields = Action::RevertFields { group, mask: self.random.between(1, 1 << 16) };
        let revert = self.pick(&[fields, fields, fields, Action::RevertBackup]);
        for inserted in [self.bucket_restores(), vec![revert]] {
            let is_change = |index: &usize| matches!(self.actions[*index], Action::ChangeCredentials(_));
            let changes: Vec<usize> = (0..self.actions.len()).filter(is_change).collect();
            if !changes.is_empty() {
                let position = self.pick(&changes) + 1;
                self.actions.splice(position..position, inserted);
            }
        }
    }

    /// One restore, or two. The second one often applies the same files again.
    fn bucket_restores(&mut self) -> Vec<Action> {
        let (first, other) = (self.bucket_restore(), self.bucket_restore());
        let unchanged = BucketRestore { loss: Loss::Namespace, request: RestoreRequest::Automatic, ..other };
        let second = self.pick(&[None, None, None, Some(unchanged), Some(unchanged), Some(other)]);
        std::iter::once(first).chain(second).map(Action::RestoreFromBucket).collect()
    }

    /// Inserts this many actions on Teams and ServiceAccounts. They may come anywhere, so they also meet kills of the operator and
    /// writes that are held back. They add no checks, which take most of a history's time.
    fn insert_identity_actions(&mut self, count: usize) {
        let mut inserted = Vec::new();
        if self.has(Feature::Hostile) {
            let deletes = self.one_in(2);
            inserted
                .extend([Attack::ClaimAdmins { deletes }, Attack::ClaimServiceAccount { deletes }].map(Action::Attack));
        }
        for _ in 0..count {
            let (name, topic) = (self.pick(&["t-0", "t-0", "t-1"]), self.pick(&MEMBER_NAMES[0]));
            let action = match self.below(20) {
                0..7 => IdentityAction::ApplyTeam(
                    name,
                    TeamSpec { group: self.pick(&TEAM_GROUPS), topic, denies: self.one_in(4) },
                ),
                7..11 => IdentityAction::DeleteTeam(name, self.cascade()),
                11 => IdentityAction::RecreateTeam(name),
                12..16 => IdentityAction::ApplyApp(topic),
                16 => IdentityAction::PauseUser,
                17 => IdentityAction::DeleteUser(self.cascade()),
                _ => IdentityAction::DeleteServiceAccount,
            };
            inserted
                .push(Action::Identity(self.pick(&[Namespace::Home, Namespace::Tenant, Namespace::Tenant]), action));
        }
        for action in inserted {
            let position = self.below(self.actions.len() + 1);
            self.actions.insert(position, action);
        }
    }

    /// Inserts this many actions on the Capture. They are drawn last, so they do not influence the other actions of a seed.
    fn insert_capture_actions(&mut self, count: usize) {
        let mut inserted = Vec::new();
        for _ in 0..count {
            inserted.push(match self.below(12) {
                0 | 1 => Action::RotateAccount(Namespace::Tenant, CAPTURE_POD),
                2 | 3 => Action::Evict(Namespace::Tenant, CAPTURE_POD),
                4 | 5 => Action::Capture(CaptureAction::Pause(self.one_in(2))),
                6 => Action::Capture(CaptureAction::Change),
                7 | 8 => {
                    Action::Capture(CaptureAction::Credentials(self.pick(&[Credentials::Valid, Credentials::Deleted])))
                }
                9 => Action::Capture(CaptureAction::DeleteToken),
                _ => Action::Capture(CaptureAction::Recreate(self.cascade())),
            });
        }
        for action in inserted {
            let position = self.below(self.actions.len() + 1);
            self.actions.insert(position, action);
        }
        // At the start, since these need healthy brokers.
        if self.has(Feature::Hostile) {
            self.actions.insert(0, Action::Attack(Attack::CaptureForeignNames));
        }
        if self.one_in(2) {
            self.actions.insert(0, Action::Capture(CaptureAction::ReplaceTopic));
        }
    }

    /// Inserts this many actions on the Mirror, and the attacks on it. They are drawn last too, and add no checks.
    fn insert_mirror_actions(&mut self, count: usize) {
        let mut inserted = Vec::new();
        for _ in 0..count {
            let topic = self.pick(&MIRRORED[..2]);
            inserted.push(Action::Mirror(match self.below(16) {
                0 | 1 => MirrorAction::Pause(self.one_in(2)),
                2 | 3 => MirrorAction::Invalidate(self.one_in(2)),
                4..9 => MirrorAction::Credentials(self.pick(&[
                    Credentials::Valid,
                    Credentials::Wrong,
                    Credentials::Deleted,
                ])),
                9 => MirrorAction::Promote(topic),
                10 | 11 => MirrorAction::Failover(topic),
                12 => MirrorAction::FailoverByCommand(topic),
                13 | 14 => MirrorAction::Withdraw,
                _ => MirrorAction::RecreateFromOldFile,
            }));
        }
        if self.has(Feature::Hostile) {
            let first = first_extreme_of_mirrors();
            let number = first + self.below(extremes::ALL.len() - first);
            inserted.extend([Attack::ImitateMirror, Attack::Extreme { number, restarts: false }].map(Action::Attack));
        }
        for action in inserted {
            // The first attacks need the beginning of the history.
            let position = 2 + self.below(self.actions.len() - 1);
            self.actions.insert(position, action);
        }
    }

    /// Lets a person follow some advice after every third check on average.
    fn insert_advice(&mut self) {
        for position in (1..=self.actions.len()).rev() {
            if self.actions[position - 1] == Action::Settle && self.one_in(3) {
                let advice = Action::FollowAdvice(self.below(1000));
                self.actions.insert(position, advice);
            }
        }
    }

    /// Inserts edits of what balancing reads, after one of the checks or at the start. They are drawn last, so they do not
    /// influence the other actions of a seed.
    fn insert_balancing_edits(&mut self) {
        let (place, is_hostile) = (self.cluster(), self.has(Feature::Hostile));
        let mut edits = Vec::new();
        if is_hostile {
            edits.push(Action::Attack(Attack::OddPlacement));
            edits.push(Action::ForgeBalancingStatus(place, self.pick(&[i64::MIN, -1, i64::MAX])));
        }
        let switch = [None, Some(false), Some(true)];
        let on_load = self.pick(&[None, Some("None"), Some("Leaders"), Some("Replicas")]);
        edits.push(Action::EditCluster(place, ClusterEdit::Rebalance { on_load, on_full_volume: self.pick(&switch) }));
        let topic = self.slot(|slot| slot.kind == Kind::Topic, true);
        for _ in 0..2 {
            let zone = self.pick(&[None, Some(""), Some("zone-a")]);
            edits.push(Action::Edit(topic, Edit::Place { zone, is_pinned: self.pick(&switch) }));
        }
        // With a check of their own, the edits do not weaken the expectations for the next action.
        edits.push(Action::Settle);
        let position = self.position_after_check();
        self.actions.splice(position..position, edits);
    }

    /// Lets a change wait for a maintenance window, until the next action that may need a restart of the broker.
    fn insert_deferred_change(&mut self, end: WaitEnd) {
        let needs_no_restart = |action: &&Action| {
            matches!(
                action,
                Action::Settle
                    | Action::Create(..)
                    | Action::Edit(..)
                    | Action::Move { .. }
                    | Action::Delete(..)
                    | Action::Recreate(_)
                    | Action::DeleteSecret(_)
                    | Action::EditSecret(_)
                    | Action::ReplaceCa { .. }
                    | Action::KillOperator { .. }
                    | Action::FailWrite { .. }
                    | Action::DelayWatches { .. }
            )
        };
        let first = self.position_after_check();
        let last = first + self.actions[first..].iter().take_while(needs_no_restart).count();
        self.actions.insert(last, Action::EndWait(end));
        let change = Action::DeferChange { is_zone_known: !self.one_in(4) };
        self.actions.splice(first..first, [Action::EditCluster(Namespace::Home, ClusterEdit::Repair), change]);
    }

    /// A random position at the start or after one of the checks.
    fn position_after_check(&mut self) -> usize {
        let follows_check = |index: &usize| *index == 0 || self.actions[index - 1] == Action::Settle;
        let positions: Vec<usize> = (0..=self.actions.len()).filter(follows_check).collect();
        self.pick(&positions)
    }

    fn bucket_restore(&mut self) -> BucketRestore {
        // Without the list of known users, the operator can neither count nor revoke the users that a tenant already has.
        let needs_list = self.has(Feature::Hostile) || self.has(Feature::Limits);
        let saved = if needs_list || self.one_in(3) {
            self.pick(&[SavedSecrets::All, SavedSecrets::Required])
        } else {
            SavedSecrets::Nothing
        };
        let mistake = self.pick(&[
            None,
            Some(RestoreMistake::Url),
            Some(RestoreMistake::ClusterId),
            Some(RestoreMistake::Snapshot),
            Some(RestoreMistake::Credentials),
            Some(RestoreMistake::BucketUrl),
        ]);
        // Ephemeral Clusters are rare, and only they can start again under their old id.
        let is_ephemeral = self.has(Feature::Ephemeral);
        let loss = if self.one_in(if is_ephemeral { 2 } else { 4 }) { Loss::Volume } else { Loss::Namespace };
        // The bucket of an ephemeral Cluster may contain unrelated clusters.
        let from = RestoreRequest::From { names_id: is_ephemeral || self.one_in(2), mistake };
        let request = match self.below(6) {
            0 => RestoreRequest::Ask,
            1 | 2 if loss == Loss::Namespace => from,
            _ => RestoreRequest::Automatic,
        };
        let drill = if is_ephemeral { Sequel::SecondRequest } else { Sequel::SecondDrill };
        let sequel =
            self.pick(&[Sequel::Nothing, Sequel::Nothing, Sequel::RemoveRequest, Sequel::SecondRequest, drill]);
        let kills = self.one_in(2).then(|| [self.random.between(0, 30), self.random.between(0, 8)]);
        BucketRestore { loss, saved, request, kills, is_applied: self.one_in(2), sequel }
    }

    fn worker_action(&mut self) -> Action {
        let takeover = Action::Connect(ConnectAction::TakeOverSink);
        if !self.actions.contains(&takeover) {
            takeover
        } else if self.one_in(10) {
            Action::Evict(Namespace::Tenant, WORKERS)
        } else {
            Action::Connect(ConnectAction::ApplySink(self.below(2), self.pick(&["Running", "Paused", "Stopped"])))
        }
    }

    /// One action starts a reconciliation, and a second one arrives between its reads and one of its writes.
    fn race(&mut self) -> Action {
        let (exists, spec) = (self.one_in(2), Spec { is_parked: false, ..self.spec() });
        let slot = self.slot(|_| true, exists);
        let [of_cluster, next_of_cluster] = [(); 2].map(|()| Action::EditCluster(Namespace::Home, self.cluster_edit()));
        let (change, delete) = (Action::Edit(slot, Edit::Change(self.spec())), Action::Delete(slot, self.cascade()));
        let first = if exists { self.pick(&[change, change, delete, of_cluster]) } else { Action::Create(slot, spec) };
        let edits = [Edit::Pause, Edit::Change(spec), Edit::Retarget(self.cluster())];
        let edit = Action::Edit(slot, self.pick(&edits));
        let second = self.pick(&[edit, edit, edit, delete, Action::Recreate(slot), next_of_cluster]);
        for action in [Action::HoldWrite { write: self.pick(&[0, 0, 1, 2]) }, first, Action::AwaitHeldWrite, second] {
            self.push(action);
        }
        Action::ReleaseWrite
    }

    fn restore(&mut self) -> Action {
        use ClaimSource::{Files, Populator, Selector, Snapshot, VolumeName};
        match self.below(6) {
            _ if self.has(Feature::Ephemeral) => Action::RestoreAuthorities,
            0 => Action::RevertRestart,
            1 => Action::RestoreCluster(self.cascade()),
            _ => Action::RestoreClaim {
                source: self.pick(&[VolumeName, Snapshot, Populator, Selector, Files]),
                is_bound: self.one_in(4),
                keeps_cluster: self.one_in(2),
            },
        }
    }
}
