// SPDX-License-Identifier: Apache-2.0
//! What has to hold once the operator has caught up. Knows only the documentation, the API server and the running programs.

mod access;
pub(super) mod capture;
pub(super) mod connect;
pub(super) mod identities;
mod limits;
pub(super) mod services;
pub(super) mod states;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use self::access::Clients;
use super::advice;
use super::inventory::MANUAL_VALUE;
use super::resources::{Kind, MANUAL, Namespace, ROOT, describe, is_deleted, is_member_name, state, uid};
use super::snapshot::{Resources, Snapshot, is_working, subject};

/// What was true for one Cluster at the last check, and what people have asked for since.
#[derive(Default)]
pub(super) struct Expectations {
    /// The resources after the last action. Those that were deleted since the last check are still there.
    pub(super) resources: Resources,
    /// The uid of the claim, or of the pod if the storage is ephemeral.
    pub(super) volume: Option<String>,
    /// Whether an action may have replaced the broker's pod.
    pub(super) may_restart: bool,
    /// The uid of the pod that has to keep running, because its restart waits for a maintenance window.
    pub(super) deferred_pod: Option<String>,
    /// The [`states::restore_request`] with which the data was restored.
    pub(super) restore_request: Value,
    pub(super) clients: Clients,
    /// The topics and groups with their ids.
    ids: BTreeMap<(Kind, String), String>,
    /// The uids of the resources that managed a topic, group or user, and have been admitted ever since.
    owners: BTreeSet<String>,
    /// The topics and groups whose deletion was asked for at some moment.
    may_be_deleted: BTreeSet<(Kind, String)>,
    /// Those for which the only action since has left no doubt.
    must_be_deleted: BTreeSet<(Kind, String)>,
    actions: usize,
}

fn volume(now: &Snapshot) -> &Value {
    if now.resources.cluster["spec"]["storage"]["type"] == "ephemeral" { &now.broker.pod } else { &now.claim }
}

impl Expectations {
    /// To be called after each change of [`Self::resources`].
    pub(super) fn update(&mut self) {
        let resources = &self.resources;
        self.actions += 1;
        self.owners.retain(|owner| {
            resources.members.iter().any(|member| uid(member) == owner && resources.is_admitted(member))
        });
        self.clients.allow_changes(|user, _| !self.owners.contains(user));
        let key = |member: &Value| (subject(member).0, subject(member).1.to_owned());
        self.may_be_deleted.extend(resources.deleters().map(key));
        let is_certain = |member: &&Value| self.actions == 1 && self.owners.contains(uid(member));
        self.must_be_deleted = resources.deleters().filter(is_certain).map(key).collect();
    }

    fn has_lost_volume(&self, now: &Snapshot) -> bool {
        self.volume.as_ref().is_some_and(|known| known != uid(volume(now)) || is_deleted(volume(now)))
    }

    /// What no waiting repairs: data disappears only on request, and what no resource manages does not change.
    pub(super) fn check_data(&self, now: &Snapshot) -> Result<()> {
        if now.place == Namespace::Home {
            ensure!(
                now.kafka.accounts.contains(ROOT),
                "the super user cannot log in any more; Kafka has {:?} and {:?}",
                now.kafka.accounts,
                now.kafka.objects.keys()
            );
            for kind in [Kind::Topic, Kind::Group] {
                let is_kept = now.kafka.get(kind, MANUAL).is_some_and(|object| object.setting == MANUAL_VALUE);
                ensure!(is_kept, "{kind:?} {MANUAL} was changed or deleted, although nobody asked for that");
            }
        }
        ensure!(
            self.deferred_pod.as_ref().is_none_or(|pod| pod == uid(&now.broker.pod)),
            "the broker was restarted although no maintenance window is open"
        );
        if self.has_lost_volume(now) {
            let is_expected = self.may_restart && *volume(now) == now.broker.pod;
            ensure!(is_expected, "the volume was deleted, although nobody asked for that");
            return Ok(());
        }
        for (key, id) in &self.ids {
            let is_kept = now.kafka.objects.get(key).is_some_and(|object| object.id == *id);
            ensure!(
                is_kept || self.may_be_deleted.contains(key),
                "{key:?} was deleted, although nobody asked for that"
            );
        }
        Ok(())
    }

    /// Checks that the operator has reached the state that the specs describe.
    pub(super) async fn check_converged(&self, now: &Snapshot) -> Result<()> {
        states::check_cluster(now, &self.restore_request)?;
        advice::check(&now.resources.cluster)?;
        states::check_waiting(now, self.deferred_pod.is_some())?;
        for member in &now.resources.members {
            states::check_member(now, member).with_context(|| describe(member))?;
            ensure!(
                !self.owners.contains(uid(member)) || !state(member).ends_with("Conflict"),
                "displaced: {}",
                describe(member)
            );
        }
        if let Some(key) = self.must_be_deleted.iter().find(|key| now.kafka.objects.contains_key(key)) {
            bail!("{key:?} exists, although its owner has asked for its deletion");
        }
        limits::check(now)?;
        self.clients.check(now, self.has_lost_volume(now)).await
    }

    /// Makes a snapshot that has passed the checks the base of the next ones.
    pub(super) fn rebase(&mut self, now: Snapshot) {
        let members = now.resources.members.iter();
        let owners = members.filter(|member| self.owners.contains(uid(member)) || is_working(member));
        let objects = now.kafka.objects.iter().filter(|((_, name), _)| is_member_name(name));
        *self = Self {
            volume: Some(uid(volume(&now)).to_owned()),
            ids: objects.map(|(key, object)| (key.clone(), object.id.clone())).collect(),
            owners: owners.map(|member| uid(member).to_owned()).collect(),
            clients: self.clients.after(&now, self.has_lost_volume(&now)),
            deferred_pod: self.deferred_pod.take(),
            restore_request: self.restore_request.take(),
            resources: now.resources,
            ..Self::default()
        };
    }
}
