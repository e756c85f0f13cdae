// SPDX-License-Identifier: Apache-2.0
//! What has to hold once the operator has caught up. Knows only the documentation, the API server and the broker.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use super::kubelet::{Kubelet, POD};
use super::logins::{self, KafkaTopic};
use super::resources::{
    CHOSEN, CLAIM, CLUSTER, Kind, Namespace, Namespaces, TOPICS, describe, file, is_deleted, items, state, text, uid,
};

/// The states of a resource that the brokers know as its spec describes it. Our kubelet gives them a new CA at once.
const WORKING: [&str; 3] = ["Ready", "NoAuthorization", "WaitingForTrust"];

/// The Cluster with the Topics and Users of both namespaces.
#[derive(Clone, Default)]
pub(super) struct Resources {
    pub(super) cluster: Value,
    pub(super) members: Vec<Value>,
}

/// The kind, and the name in Kafka.
fn subject(member: &Value) -> (&str, &str) {
    (text(&member["kind"]), member["spec"]["topicName"].as_str().unwrap_or(text(&member["metadata"]["name"])))
}

impl Resources {
    fn is_admitted(&self, member: &Value) -> bool {
        let is_home = member["metadata"]["namespace"] == self.cluster["metadata"]["namespace"];
        member["spec"]["clusterRef"]["name"] == CLUSTER && (is_home || !self.cluster["spec"]["access"].is_null())
    }

    fn is_paused(&self, member: &Value) -> bool {
        member["spec"]["paused"] == true || self.cluster["spec"]["paused"] == true
    }

    /// The admitted resources for a topic or user.
    fn claimants(&self, of: (&str, &str)) -> Vec<&Value> {
        self.members.iter().filter(|member| subject(member) == of && self.is_admitted(member)).collect()
    }

    /// The deleted Topics that ask for the deletion of this topic now.
    fn deleters(&self, topic: &str) -> Vec<&Value> {
        let mut claimants = self.claimants(("Topic", topic));
        let remains = claimants.iter().any(|topic| !is_deleted(topic));
        claimants.retain(|topic| !remains && topic["spec"]["deletionPolicy"] == "Delete" && !self.is_paused(topic));
        claimants
    }
}

/// What exists at one moment.
pub(super) struct Snapshot {
    resources: Resources,
    topics: BTreeMap<String, KafkaTopic>,
    secrets: Vec<Value>,
    claim: Value,
    pod: Value,
    bootstrap_service: Value,
}

impl Snapshot {
    pub(super) async fn read(namespaces: &Namespaces, kubelet: &Kubelet) -> Result<Self> {
        kubelet.sync().await?;
        let (mut members, mut secrets) = (Vec::new(), Vec::new());
        for namespace in [Namespace::Home, Namespace::Tenant] {
            members.extend(namespaces.of(Kind::Topic, namespace).list().await?);
            members.extend(namespaces.of(Kind::User, namespace).list().await?);
            secrets.extend(namespaces.of(Kind::Secret, namespace).list().await?);
        }
        let get = async |kind, name| namespaces.home(kind).get(name).await.map(Option::unwrap_or_default);
        Ok(Self {
            resources: Resources { cluster: get(Kind::Cluster, CLUSTER).await?, members },
            topics: logins::topics(kubelet).await?,
            secrets,
            claim: get(Kind::PersistentVolumeClaim, CLAIM).await?,
            pod: get(Kind::Pod, POD).await?,
            bootstrap_service: get(Kind::Service, "c-bootstrap").await?,
        })
    }

    fn secret(&self, beside: &Value, name: &str) -> Option<&Value> {
        let namespace = &beside["metadata"]["namespace"];
        self.secrets
            .iter()
            .find(|secret| secret["metadata"]["namespace"] == *namespace && secret["metadata"]["name"] == name)
    }

    /// The states that are true for a resource, apart from a conflict. They follow from the specs alone.
    fn true_states(&self, member: &Value) -> Vec<&'static str> {
        let (spec, resources) = (&member["spec"], &self.resources);
        let is_user = member["kind"] == "User";
        let is_parked = spec["clusterRef"]["name"] != CLUSTER;
        match () {
            () if is_deleted(member) && resources.is_paused(member) => vec!["DeletionPaused"],
            () if is_deleted(member) => Vec::new(),
            () if !is_parked && !resources.is_admitted(member) => vec!["NamespaceNotAllowed"],
            () if !spec["config"]["unknown"].is_null() => vec!["InvalidConfig"],
            () if is_parked => vec![if spec["paused"] == true { "Paused" } else { "ClusterNotFound" }],
            () if resources.is_paused(member) => {
                let had_secret = !member["status"]["secret"].is_null();
                let is_missing = had_secret && self.secret(member, subject(member).1).is_none();
                // A new certificate is written also during a pause.
                let refused = spec["template"].is_object().then_some("Rejected");
                refused.into_iter().chain([if is_missing { "SecretMissing" } else { "Paused" }]).collect()
            }
            () if spec["template"].is_object() => vec!["Rejected"],
            () if is_user && resources.cluster["spec"]["authorization"].is_null() => vec!["NoAuthorization"],
            () => vec!["Ready"],
        }
    }

    fn check_cluster(&self) -> Result<()> {
        let cluster = &self.resources.cluster;
        let expected = match &cluster["spec"] {
            spec if spec["paused"] == true => "Paused",
            spec if spec["template"].is_object() => "PodRefused",
            _ => "Ready",
        };
        ensure!(state(cluster) == expected, "expected {expected}: {}", describe(cluster));
        ensure!(
            expected != "PodRefused" || describe(cluster).contains("PodSecurity"),
            "no cause: {}",
            describe(cluster)
        );
        let of_service: BTreeSet<_> =
            items(&self.bootstrap_service["spec"]["ports"]).map(|port| port["port"].as_i64()).collect();
        let ports = items(&self.pod["spec"]["containers"][0]["ports"]).filter(|port| port["name"] != "http-9404");
        let of_pod: BTreeSet<_> = ports.map(|port| port["containerPort"].as_i64()).collect();
        let fits = if expected == "Ready" { of_service == of_pod } else { of_service.is_superset(&of_pod) };
        ensure!(fits, "the Service has the ports {of_service:?}, the pod {of_pod:?}");
        Ok(())
    }

    fn check_member(&self, member: &Value) -> Result<()> {
        let (resources, found) = (&self.resources, state(member));
        let is_rival = |other: &&Value| {
            subject(other) == subject(member)
                && other["spec"]["clusterRef"] == member["spec"]["clusterRef"]
                && state(other) != "NamespaceNotAllowed"
        };
        let owners =
            resources.members.iter().filter(is_rival).filter(|other| !state(other).ends_with("Conflict")).count();
        ensure!(owners == 1 || found == "NamespaceNotAllowed", "{owners} owners");
        let mut expected = self.true_states(member);
        // A history is shorter than the five minutes in which a new CA reaches the brokers.
        let step = text(&resources.cluster["metadata"]["annotations"]["odradek.dev/replace-clients-ca"]);
        let has_new_signer = !step.is_empty() && member["spec"]["authentication"]["type"] == "tls";
        if has_new_signer && expected.iter().any(|state| WORKING.contains(state)) {
            expected.push("WaitingForTrust");
        }
        let may_conflict = !is_deleted(member) && expected != ["NamespaceNotAllowed"];
        ensure!(expected.contains(&found) || may_conflict && found.ends_with("Conflict"), "expected {expected:?}");
        if let (("Topic", name), "Ready") = (subject(member), found) {
            let retention = &self.topics.get(name).context("the topic does not exist")?.retention_ms;
            ensure!(member["spec"]["config"]["retention.ms"] == **retention, "the topic has retention.ms={retention}");
        }
        Ok(())
    }

    /// The Users whose Secrets have to work.
    fn working_users(&self) -> impl Iterator<Item = &Value> {
        let works = |member: &&Value| member["kind"] == "User" && WORKING.contains(&state(member));
        self.resources.members.iter().filter(works)
    }

    fn enforces_acls(&self) -> bool {
        state(&self.resources.cluster) == "Ready" && !self.resources.cluster["spec"]["authorization"].is_null()
    }

    async fn check_login(&self, user: &Value, kubelet: &Kubelet) -> Result<()> {
        let secret = self.secret(user, subject(user).1).context("it has no Secret")?;
        let authentication = &user["spec"]["authentication"];
        ensure!(
            file(secret, if authentication["type"] == "tls" { "password" } else { "user.crt" }).is_empty(),
            "its Secret has files of another type"
        );
        if authentication["password"].is_object() {
            let chosen = self.secret(user, CHOSEN).map(|chosen| file(chosen, "password"));
            ensure!(chosen == Some(file(secret, "password")), "its Secret lacks the chosen password");
        }
        let permitted = logins::permitted_topics(secret, kubelet).await.context("cannot log in with its Secret")?;
        let expected = text(&user["spec"]["authorization"]["acls"][0]["resource"]["name"]);
        let is_open = permitted.len() == TOPICS.len() && !self.enforces_acls();
        ensure!(permitted == [expected] || is_open, "it may use {permitted:?}, expected {expected}");
        Ok(())
    }
}

/// What was true at the last check, and what people have asked for since.
#[derive(Default)]
pub(super) struct Expectations {
    /// The resources after the last action. Those that were deleted since the last check are still there.
    pub(super) resources: Resources,
    pub(super) claim: Option<String>,
    topic_ids: BTreeMap<String, String>,
    /// The uids of the resources that managed a topic or user, and have been admitted ever since.
    owners: BTreeSet<String>,
    /// The topics whose deletion was asked for at some moment.
    may_be_deleted: BTreeSet<&'static str>,
    /// Those for which the only action since has left no doubt.
    must_be_deleted: BTreeSet<&'static str>,
    actions: usize,
    /// The uids of Users, with Secrets that have worked and have not been seen to fail.
    credentials: BTreeMap<String, Value>,
}

impl Expectations {
    /// To be called after each change of [`Self::resources`].
    pub(super) fn update(&mut self) {
        let resources = &self.resources;
        self.actions += 1;
        self.owners.retain(|owner| {
            resources.members.iter().any(|member| uid(member) == owner && resources.is_admitted(member))
        });
        self.may_be_deleted.extend(TOPICS.into_iter().filter(|topic| !resources.deleters(topic).is_empty()));
        let is_certain =
            |topic: &&str| resources.deleters(topic).into_iter().any(|topic| self.owners.contains(uid(topic)));
        self.must_be_deleted = TOPICS.into_iter().filter(|topic| self.actions == 1 && is_certain(topic)).collect();
    }

    /// What no waiting repairs: data disappears only on request.
    pub(super) fn check_data(&self, now: &Snapshot) -> Result<()> {
        let is_kept = self.claim.as_ref().is_none_or(|claim| claim == uid(&now.claim) && !is_deleted(&now.claim));
        ensure!(is_kept, "the volume was deleted, although nobody asked for that");
        for (name, id) in &self.topic_ids {
            let is_kept = now.topics.get(name).is_some_and(|topic| topic.id == *id);
            ensure!(
                is_kept || self.may_be_deleted.contains(name.as_str()),
                "topic {name} was deleted, although nobody asked for that"
            );
        }
        Ok(())
    }

    /// Checks that the operator has reached the state that the specs describe.
    pub(super) async fn check_converged(&self, now: &Snapshot, kubelet: &Kubelet) -> Result<()> {
        now.check_cluster()?;
        for member in &now.resources.members {
            now.check_member(member).with_context(|| describe(member))?;
            ensure!(
                !self.owners.contains(uid(member)) || !state(member).ends_with("Conflict"),
                "displaced: {}",
                describe(member)
            );
        }
        if let Some(name) = self.must_be_deleted.iter().find(|name| now.topics.contains_key(**name)) {
            bail!("topic {name} exists, although its owner has asked for its deletion");
        }
        for user in now.working_users() {
            now.check_login(user, kubelet).await.with_context(|| describe(user))?;
        }
        for (_, secret) in self.credentials.iter().filter(|(user, _)| !has_access(user, now)) {
            check_revoked(secret, now, kubelet).await?;
        }
        Ok(())
    }

    /// Makes a snapshot that has passed the checks the base of the next ones.
    pub(super) fn rebase(&mut self, now: Snapshot) {
        let mut credentials = std::mem::take(&mut self.credentials);
        credentials.retain(|user, _| has_access(user, &now));
        let secret = |user| Some((uid(user).to_owned(), now.secret(user, subject(user).1)?.clone()));
        credentials.extend(now.working_users().filter_map(secret));
        let members = now.resources.members.iter();
        let owners = members.filter(|member| self.owners.contains(uid(member)) || WORKING.contains(&state(member)));
        *self = Self {
            claim: Some(uid(&now.claim).to_owned()),
            topic_ids: now.topics.into_iter().map(|(name, topic)| (name, topic.id)).collect(),
            owners: owners.map(|member| uid(member).to_owned()).collect(),
            credentials,
            resources: now.resources,
            ..Self::default()
        };
    }
}

fn has_access(user: &str, now: &Snapshot) -> bool {
    now.resources.members.iter().any(|member| uid(member) == user && now.resources.is_admitted(member))
}

/// Checks the Secret of a User that is deleted or excluded. A certificate stays valid, but has no permissions.
async fn check_revoked(secret: &Value, now: &Snapshot, kubelet: &Kubelet) -> Result<()> {
    let (name, password) = (text(&secret["metadata"]["name"]), file(secret, "password"));
    let is_inherited = |successor: &&Value| {
        // One that has stopped working may have taken over any password before.
        let has_same = !now.working_users().any(|user| user == *successor)
            || now.secret(successor, name).is_some_and(|own| file(own, "password") == password);
        successor["status"]["username"] == file(secret, "username") && has_same
    };
    if now.resources.claimants(("User", name)).iter().any(is_inherited) {
        return Ok(());
    }
    match logins::permitted_topics(secret, kubelet).await {
        Err(error) if logins::is_refusal(&error) => Ok(()),
        Ok(topics) if password.is_empty() && (topics.is_empty() || !now.enforces_acls()) => Ok(()),
        result => bail!("the deleted User {name} still logs in, and may use {:?}", result?),
    }
}
