// SPDX-License-Identifier: Apache-2.0
//! Checks what people and pods may do with real tokens, and that the statuses of Teams and of the Users of ServiceAccounts are true.
//! The rules come from docs/guides/identities.md.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use odradek_crds::names;
use serde_json::Value;

use crate::histories::advice;
use crate::histories::logins::{Credential, is_refusal};
use crate::histories::resources::{
    ADMINS, APP, CLUSTER, Kind, MANUAL, MEMBER_NAMES, Namespace, TEAM_GROUPS, describe, file, is_deleted, is_true,
    state, text,
};
use crate::histories::snapshot::Snapshot;

/// The topics whose permissions are compared.
const TOPICS: [&str; 4] = [MEMBER_NAMES[0][0], MEMBER_NAMES[0][1], MEMBER_NAMES[0][2], MANUAL];
/// The namespaces with Teams and ServiceAccounts.
pub(in crate::histories) const PLACES: [Namespace; 2] = [Namespace::Home, Namespace::Tenant];

#[derive(Default)]
pub(in crate::histories) struct Identities {
    /// The token of the pod in each namespace. The pod keeps it after the deletion of its ServiceAccount.
    pub(in crate::histories) pod_tokens: BTreeMap<Namespace, String>,
}

impl Identities {
    pub(in crate::histories) async fn check(&self, now: &Snapshot) -> Result<()> {
        let mut teams = Vec::new();
        for place in PLACES {
            teams.extend(now.namespaces.of(Kind::Team, place).list().await?);
            self.check_pod(now, place).await.with_context(|| format!("the pod in {place:?}"))?;
        }
        teams.iter().try_for_each(advice::check)?;
        for group in TEAM_GROUPS.into_iter().chain([ADMINS]) {
            let rivals: Vec<_> =
                teams.iter().filter(|team| team["spec"]["group"] == group && !is_deleted(team)).collect();
            let owner = find_owner(now, &rivals).with_context(|| format!("group {group}"))?;
            check_group(now, group, owner).await.with_context(|| format!("group {group}"))?;
        }
        Ok(())
    }

    async fn check_pod(&self, now: &Snapshot, place: Namespace) -> Result<()> {
        let get = async |kind| now.namespaces.of(kind, place).get(APP).await;
        let user = get(Kind::User).await?.filter(|user| !is_deleted(user));
        let Some(user) = user.as_ref().filter(|user| now.resources.is_admitted(user)) else {
            return self.check_refused(now, place, "without an admitted User").await;
        };
        let is_cluster_paused = now.resources.cluster["spec"]["paused"] == true;
        let has_listener = now.resources.cluster["spec"]["listeners"].to_string().contains("service-account");
        let expected = match () {
            () if !is_cluster_paused && get(Kind::ServiceAccount).await?.is_none() => "NoServiceAccount",
            () if now.resources.is_paused(user) => "Paused",
            () if now.resources.cluster["spec"]["authorization"].is_null() => "NoAuthorization",
            () if !has_listener => "NoListener",
            () => "Ready",
        };
        ensure!(state(user) == expected || is_held_up(now, user), "expected {expected}: {}", describe(user));
        if expected == "NoServiceAccount" {
            return self.check_refused(now, place, "without its ServiceAccount").await;
        }
        // A paused User that is ready has to work, but may still have an earlier spec.
        if !is_true(user, "Ready") {
            return Ok(());
        }
        let files = get(Kind::ConfigMap).await?.context("it has no ConfigMap")?;
        let mut login = Credential::of_files(|name| text(&files["data"][name]).to_owned());
        login.token.clone_from(&self.pod_tokens[&place]);
        let permitted = login.permitted_topics(&now.namespaces.resolve(&login.bootstrap), &TOPICS).await;
        let permitted = permitted.with_context(|| format!("cannot log in with the files of {}", describe(user)))?;
        let is_right = if expected == "Paused" { permitted.len() == 1 } else { permitted == allowed_topics(user) };
        ensure!(is_right, "it may use {permitted:?}, expected {:?}", allowed_topics(user));
        Ok(())
    }

    async fn check_refused(&self, now: &Snapshot, place: Namespace, circumstance: &str) -> Result<()> {
        let Some(address) = &now.broker.for_pods else { return Ok(()) };
        match log_in(now, address, self.pod_tokens[&place].clone()).await {
            Err(error) if is_refusal(&error) => Ok(()),
            result => bail!("it logs in {circumstance}, and may use {:?}", result?),
        }
    }
}

/// Checks that one admitted Team manages the group, and that the others say why they do not.
fn find_owner<'a>(now: &Snapshot, rivals: &[&'a Value]) -> Result<Option<&'a Value>> {
    let (admitted, excluded): (Vec<&Value>, Vec<&Value>) =
        rivals.iter().partition(|team| now.resources.is_admitted(team));
    for team in excluded {
        ensure!(state(team) == "NamespaceNotAllowed", "expected NamespaceNotAllowed: {}", describe(team));
    }
    let owners: Vec<_> = admitted.iter().filter(|team| state(team) != "TeamConflict").collect();
    let owner = match owners[..] {
        [] if admitted.is_empty() => return Ok(None),
        [owner] => *owner,
        _ => bail!("expected one owner among {:?}", admitted.into_iter().map(describe).collect::<Vec<_>>()),
    };
    if let Some(first) = admitted.iter().find(|team| is_home(now, team)) {
        ensure!(is_home(now, owner), "a tenant keeps the group from {}", describe(first));
    }
    Ok(Some(owner))
}

/// Checks the state of the Team that manages a group, and the permissions of a person in that group.
async fn check_group(now: &Snapshot, group: &str, owner: Option<&Value>) -> Result<()> {
    let spec = &now.resources.cluster["spec"];
    let expected = owner.map(|owner| match () {
        () if !is_home(now, owner) && denied_topic(owner).is_some() => "DenialNotAllowed",
        () if spec["paused"] == true => "Paused",
        () if spec["authorization"].is_null() => "NoAuthorization",
        () => "Ready",
    });
    if let Some(owner) = owner {
        ensure!(Some(state(owner)) == expected || is_held_up(now, owner), "expected {expected:?}: {}", describe(owner));
        ensure!(state(owner) != "Ready" || now.broker.checks_acls, "the broker checks no ACLs: {}", describe(owner));
    }
    if !now.broker.checks_acls {
        return Ok(());
    }
    let address = now.broker.for_people.as_ref().context("the broker has no listener for people")?;
    let permitted = log_in(now, address, now.namespaces.issuers.of_person(group)?).await?;
    let is_right = match owner {
        None => permitted.is_empty(),
        Some(owner) if state(owner) == "Ready" => permitted == allowed_topics(owner),
        // The permissions may come from an earlier spec, and an ephemeral broker may have lost them.
        Some(_) if group == ADMINS => permitted.iter().all(|topic| topic == MANUAL),
        Some(_) => permitted.iter().all(|topic| topic != MANUAL),
    };
    let owner = owner.map_or("no Team".to_owned(), |owner| format!("{} with {}", describe(owner), owner["spec"]));
    ensure!(is_right, "a member may use {permitted:?} with {owner}");
    Ok(())
}

fn is_home(now: &Snapshot, resource: &Value) -> bool {
    resource["metadata"]["namespace"] == now.resources.cluster["metadata"]["namespace"]
}

/// Whether a resource rightly reports that it waits for a rollout that cannot go on.
fn is_held_up(now: &Snapshot, resource: &Value) -> bool {
    !now.resources.is_rolled_out() && ["WaitingForAuthorization", "WaitingForListener"].contains(&state(resource))
}

fn denied_topic(resource: &Value) -> Option<&str> {
    resource["spec"]["authorization"]["acls"][0]["resource"]["name"].as_str()
}

/// The ones of [`TOPICS`] that the spec of a Team or User allows.
fn allowed_topics(resource: &Value) -> Vec<&'static str> {
    let role = &resource["spec"]["authorization"]["roles"][0];
    let has_role =
        |topic: &str| role["name"] == topic || role["prefix"].as_str().is_some_and(|start| topic.starts_with(start));
    TOPICS.into_iter().filter(|topic| has_role(topic) && denied_topic(resource) != Some(topic)).collect()
}

async fn log_in(now: &Snapshot, address: &str, token: String) -> Result<Vec<String>> {
    let authority =
        now.secret(&now.resources.cluster, &names::cluster_ca_certificate(CLUSTER)).context("no cluster CA")?;
    Credential { token, ca: file(authority, "ca.crt"), ..Credential::default() }
        .permitted_topics(address, &TOPICS)
        .await
}
