// SPDX-License-Identifier: Apache-2.0
//! Chooses the histories in which a planted bug is searched for: those whose actions can show it, the earliest first.

use odradek_operator::planted::PlantedBug;

use super::actions::{
    Action, Attack, ClusterEdit, ConnectAction, Credentials, Edit, IdentityAction, ListenerEdit, Loss, MirrorAction,
    SavedSecrets, Sequel,
};
use super::extremes;
use super::features::Feature;
use super::generator::{History, generate};
use super::resources::{Kind, Namespace};

/// The histories of `make check-operator`.
const SEEDS: u64 = 400;
/// A bug counts as missed after this many histories.
const MAX_CANDIDATES: usize = 20;

pub(super) struct Search {
    pub(super) bug: PlantedBug,
    /// A part of the failure's message.
    pub(super) symptom: &'static str,
    needs: Option<Feature>,
    /// Whether the last one of these actions can show the bug.
    shows: fn(&[Action]) -> bool,
}

impl Search {
    /// The seeds with their histories, which end at the first check after the action that can show the bug.
    pub(super) fn candidates(&self, steps: usize) -> Vec<(u64, History)> {
        let candidate = |seed| {
            let History { features, mut actions } = generate(seed, steps);
            let shown = (1..=actions.len()).find(|end| (self.shows)(&actions[..*end]))?;
            actions.truncate(shown + actions[shown..].iter().take_while(|action| **action != Action::Settle).count());
            self.needs.is_none_or(|needed| features.contains(&needed)).then_some((seed, History { features, actions }))
        };
        let mut all: Vec<_> = (0..SEEDS).filter_map(candidate).collect();
        all.sort_by_key(|(_, of)| (of.features.contains(&Feature::Worker), of.actions.len() + 2 * of.features.len()));
        all.truncate(MAX_CANDIDATES);
        all
    }
}

const fn search(bug: PlantedBug, symptom: &'static str, shows: fn(&[Action]) -> bool) -> Search {
    Search { bug, symptom, needs: None, shows }
}

const fn home(edit: ClusterEdit) -> Action {
    Action::EditCluster(Namespace::Home, edit)
}

fn loses_volume(actions: &[Action]) -> bool {
    matches!(actions, [.., Action::RestoreFromBucket(restore)] if restore.loss == Loss::Volume)
}

pub(super) const SEARCHES: [Search; 27] = [
    // After its next start, the operator no longer sees the tenant's resources.
    search(PlantedBug::ObjectsParsedTogether, "Outdated", |actions| {
        let [earlier @ .., Action::Create(slot, _) | Action::Edit(slot, Edit::Change(_) | Edit::Pause)] = actions
        else {
            return false;
        };
        let breaks_list = |action: &Action| {
            let Action::Attack(Attack::Extreme { number, .. }) = *action else { return false };
            let extreme = &extremes::ALL[number];
            extreme.kind.name() == format!("{:?}", slot.kind) && extreme.patch.to_string().contains(extremes::DEEP)
        };
        let restarts = |action: &Action| {
            matches!(action, Action::KillOperator { .. } | Action::Attack(Attack::Extreme { restarts: true, .. }))
        };
        slot.namespace == Namespace::Tenant && earlier.iter().skip_while(|action| !breaks_list(action)).any(restarts)
    }),
    search(PlantedBug::UnreadableUserNotRevoked, "the excluded tenant keeps its account", |actions| {
        matches!(actions, [.., Action::Attack(Attack::ResistExclusion { is_too_large: true })])
    }),
    search(PlantedBug::UsernameInStatusTrusted, "cannot log in", |actions| {
        matches!(actions, [.., Action::Attack(Attack::ForgeUsername(_))])
    }),
    search(PlantedBug::TopicIdInStatusTrusted, "although nobody asked", |actions| {
        matches!(actions, [.., Action::Attack(Attack::ForgeTopicId(_))])
    }),
    Search {
        needs: Some(Feature::Proxy),
        ..search(PlantedBug::ListenerChosenAgain, "serves callers without a login", |actions| {
            actions.ends_with(&[home(ClusterEdit::Listener(ListenerEdit::Certificates)), Action::Settle])
        })
    },
    Search {
        needs: Some(Feature::Connect),
        ..search(PlantedBug::WorkerAclsFollowAuthorization, "its workers are denied", |actions| {
            // The broker cannot restart, so it goes on checking ACLs.
            let mut since_repair = actions.iter().rev().take_while(|action| **action != home(ClusterEdit::Repair));
            actions.ends_with(&[home(ClusterEdit::Authorization(false))])
                && since_repair.any(|action| *action == home(ClusterEdit::RefusedVolume))
        })
    },
    search(PlantedBug::SinkGroupReplaced, "has delivered its records again", |actions| {
        actions.contains(&Action::Connect(ConnectAction::TakeOverSink)) && actions.ends_with(&[Action::Settle])
    }),
    search(
        PlantedBug::SuccessorIgnored,
        "although nobody asked",
        |actions| matches!(actions, [.., Action::Move { from, .. }] if from.kind == Kind::Topic),
    ),
    search(PlantedBug::DeletedDuringPause, "although nobody asked", |actions| {
        let [earlier @ .., Action::Delete(slot, _)] = actions else { return false };
        slot.kind == Kind::Topic && earlier.contains(&Action::Edit(*slot, Edit::Pause))
    }),
    search(PlantedBug::DeletedTeamNotRevoked, "with no Team", |actions| {
        matches!(actions, [.., Action::Identity(Namespace::Tenant, IdentityAction::DeleteTeam("t-0", _))])
    }),
    search(PlantedBug::DeletedServiceAccountNotRevoked, "it logs in without its ServiceAccount", |actions| {
        matches!(actions, [.., Action::Identity(_, IdentityAction::DeleteServiceAccount)])
    }),
    search(PlantedBug::StaleMirrorIdAccepted, "is writable, although no file asked", |actions| {
        matches!(actions, [.., Action::Mirror(MirrorAction::RecreateFromOldFile)])
    }),
    search(PlantedBug::FailoverNeedsSecret, "was not failed over", |actions| {
        let [earlier @ .., Action::Mirror(MirrorAction::Failover(_))] = actions else { return false };
        let last_change = earlier.iter().rfind(|action| matches!(action, Action::Mirror(MirrorAction::Credentials(_))));
        last_change == Some(&Action::Mirror(MirrorAction::Credentials(Credentials::Deleted)))
    }),
    search(PlantedBug::ForeignMirrorDeletes, "the mirror was deleted, although no file asked", |actions| {
        matches!(actions, [.., Action::Attack(Attack::ImitateMirror)])
    }),
    search(PlantedBug::SecretsNotWatched, "Secret", |actions| matches!(actions, [.., Action::DeleteSecret(_)])),
    search(PlantedBug::ClientsCaDroppedAtOnce, "has locked out", |actions| {
        matches!(actions, [.., Action::ReplaceCa { name: "clients", steps: 3 }])
    }),
    search(PlantedBug::NoDryRun, "no broker runs", |actions| actions.ends_with(&[home(ClusterEdit::RefusedVolume)])),
    search(PlantedBug::RestoredClaimRecreated, "the restored claim was deleted", |actions| {
        matches!(actions, [.., Action::RestoreClaim { is_bound: false, .. }])
    }),
    search(PlantedBug::EarlierRotationsForgotten, "the revert has changed the password", |actions| {
        matches!(actions, [.., Action::RevertRotation(_)])
    }),
    search(PlantedBug::RestartedOutsideWindow, "no maintenance window is open", |actions| {
        matches!(actions, [.., Action::DeferChange { .. }])
    }),
    search(PlantedBug::UrgentChangeDeferred, "after a change of the super users", |actions| {
        let [earlier @ .., Action::DeferChange { .. }] = actions else { return false };
        !earlier.contains(&home(ClusterEdit::Authorization(false)))
    }),
    search(PlantedBug::LongSettingSent, "the Topic of another team", |actions| {
        matches!(actions, [.., Action::Attack(Attack::LongestValues)])
    }),
    search(PlantedBug::SlowListFailsPoll, "the Connect with a slow worker", |actions| {
        matches!(actions, [.., Action::Attack(Attack::SlowWorker)])
    }),
    search(
        PlantedBug::RevokedUserRestored,
        "Kafka has leaver",
        |actions| matches!(actions, [.., Action::RestoreFromBucket(restore)] if restore.saved != SavedSecrets::Nothing),
    ),
    search(PlantedBug::LaterRestoreReportedAsDone, "a restore that has not happened is reported", |actions| {
        let [.., Action::RestoreFromBucket(restore)] = actions else { return false };
        [Sequel::SecondRequest, Sequel::SecondDrill].contains(&restore.sequel)
    }),
    Search {
        needs: Some(Feature::Ephemeral),
        ..search(PlantedBug::StartedEmptyOverBackup, "serves without the records of its backup", loses_volume)
    },
    Search {
        needs: Some(Feature::Ephemeral),
        ..search(PlantedBug::AdoptionAdvisedOverBackup, "is not offered as a last resort", loses_volume)
    },
];
