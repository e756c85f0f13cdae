// SPDX-License-Identifier: Apache-2.0
//! Applies the resources in the files to the running brokers, at the start and again whenever the files change.
mod desired;
mod mirrors;
mod users;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_client::{ClientConfig, Tls};
use odradek_console::Owners;
use odradek_crds::{DeletionPolicy, names};
use odradek_plan::cluster::client_access;
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::failure::ValidationError;
use odradek_plan::group::status::{GroupOutcome, GroupState};
use odradek_plan::kafka::wire::WireKafka;
use odradek_plan::kafka::{ClusterKey, KafkaError};
use odradek_plan::managed::resource::{Fields, ManagedResource};
use odradek_plan::topic::status::{TopicOutcome, TopicState};
use odradek_plan::user::status::UserOutcome;
use odradek_plan::user::validate::former_name;
use odradek_plan::{group, topic, user};
use tokio::sync::watch;

use self::desired::{Applied, Desired, Progress, new_problem};
use self::users::UserContext;
use super::broker_access::{self, BrokerAccess};
use super::cluster::Cluster;
use super::files::resources::{Resources, read_files};
use super::files::secrets::SecretFolder;
use super::files::{Files, LocalCluster, print};
use super::plan::Plan;

/// How often the files are read. A change is applied once two readings agree, since editors write files in steps.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// How long the first application may take: the time for two elections of a controller.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between attempts during that time.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// File with the applied resources, beside the certificates.
const APPLIED_FILE: &str = "applied.json";

/// Keeps the brokers in line with the files.
pub(super) struct Reconciler {
    files: Files,
    kafka: WireKafka,
    key: ClusterKey,
    desired: Desired,
    /// The same resources, for the console.
    owners: watch::Sender<Owners>,
    /// The Secrets of the Cluster.
    certificates: SecretFolder,
    applied_file: PathBuf,
}

impl Reconciler {
    /// Validates Topics, Groups, Users and Mirrors. The brokers may start later.
    pub(super) fn new(mut files: Files, plan: &Plan, cluster: Arc<Cluster>) -> Result<Self> {
        let certificates = SecretFolder(plan.security.folder.clone());
        files.cluster.set_addresses(&plan.listeners(), &certificates)?;
        let applied_file = certificates.path(APPLIED_FILE);
        let desired = Desired::new(&files.resources, &files.cluster, Applied::read(&applied_file)?)?;
        let access =
            BrokerAccess { cluster, private: plan.private_addresses(), certificates: Some(certificates.clone()) };
        let kafka = WireKafka::new(Box::new(access));
        let owners = watch::Sender::new(desired.owners());
        Ok(Self { key: files.cluster.key(), files, kafka, desired, owners, certificates, applied_file })
    }

    /// Applies all resources. Problems that only the user can solve are printed. They are an error if `is_strict`.
    pub(super) async fn apply(&mut self, is_strict: bool) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        self.reconcile().await?;
        while self.is_pending() && Instant::now() < deadline {
            tokio::time::sleep(RETRY_INTERVAL).await;
            self.reconcile().await?;
        }
        let failed = self.desired.progress().find(|(_, progress)| *progress != Progress::Done);
        match failed {
            Some((source, _)) if is_strict => bail!("{source}: not applied, for the reason above"),
            _ => Ok(()),
        }
    }

    /// Applies changes of the files. Returns only after an error that ends `odradek dev`.
    pub(super) async fn follow_files(&mut self) -> anyhow::Error {
        let (mut current, mut last) = (Ok(self.files.texts.clone()), None);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let read = read_files(&self.files.paths).map_err(|error| format!("{error:#}"));
            if read != current && last.as_ref() == Some(&read) {
                current.clone_from(&read);
                if let Err(error) = read.map_err(|error| anyhow!(error)).and_then(|texts| self.load(&texts)) {
                    print(&format!("{error:#}; nothing was changed"));
                }
                last = None;
            } else {
                last = Some(read);
            }
            if self.is_pending()
                && let Err(error) = self.reconcile().await
            {
                return error;
            }
        }
    }

    /// The users whose clients have files, each with the folder.
    pub(super) fn users(&self) -> Vec<(String, PathBuf)> {
        let names = self.desired.users.iter().filter_map(|managed| managed.resource.status.as_ref()?.secret.clone());
        names.map(|name| (name.clone(), self.files.users.path(&name))).collect()
    }

    /// The Topics and Users, also after changes of the files.
    pub(super) fn owners(&self) -> watch::Receiver<Owners> {
        self.owners.subscribe()
    }

    /// The name of the first listener without authentication, and what its clients trust if it has TLS.
    pub(super) fn open_listener(&self) -> Option<(String, Option<Result<Tls>>)> {
        let listeners = &self.files.cluster.cluster.spec.listeners;
        let open = listeners.iter().find(|listener| listener.authentication.is_none())?;
        let authority = self.certificates.path(&names::cluster_ca_certificate(&self.key.name)).join("ca.crt");
        let tls = (open.tls == Some(true)).then(|| Ok(Tls::from_pem(&std::fs::read(authority)?)?));
        Some((open.name.clone(), tls))
    }

    /// The private listeners with the operator's certificate: the registry needs no User here.
    pub(super) fn operator_client(&self, plan: &Plan) -> Result<ClientConfig> {
        let tls = Some(broker_access::client_tls(&self.certificates, &self.key)?);
        Ok(ClientConfig { tls, ..ClientConfig::plaintext(plan.private_addresses()) })
    }

    /// The listener at which the callers of the registry log in, if they do.
    pub(super) fn registry_login(&self) -> Result<Option<ClientConfig>> {
        let local = &self.files.cluster;
        let Some(chosen) = local.registry_listener().filter(|listener| listener.authentication.is_some()) else {
            return Ok(None);
        };
        let found = client_access::listeners(&local.cluster).into_iter().find(|listener| listener.name == chosen.name);
        let listener = found.ok_or_else(|| anyhow!("listener {} has no address", chosen.name))?;
        let tls = listener.ca.map(|pem| Tls::from_pem(pem.as_bytes())).transpose()?;
        let addresses = listener.bootstrap_servers.split(',').map(str::to_owned).collect();
        Ok(Some(ClientConfig { tls, ..ClientConfig::plaintext(addresses) }))
    }

    /// Whether the Cluster has ACLs.
    pub(super) fn has_authorization(&self) -> bool {
        self.files.cluster.cluster.spec.authorization.is_some()
    }

    /// Name of a topic of the files, for an example.
    pub(super) fn first_topic(&self) -> Option<&str> {
        self.desired.topics.first().map(|managed| managed.resource.topic_name())
    }

    /// Uses other resources from now on, if all are valid.
    fn load(&mut self, texts: &[(PathBuf, String)]) -> Result<()> {
        let resources = Resources::parse(texts)?;
        let cluster = LocalCluster::new(&resources, &self.files.overrides, &mut Vec::new())?;
        self.desired = Desired::new(&resources, &self.files.cluster, self.desired.applied())?;
        self.owners.send_replace(self.desired.owners());
        let known = self.files.resources.notes();
        for note in resources.notes().iter().filter(|note| !known.contains(note)) {
            print(note);
        }
        let running = &self.files.cluster;
        if cluster.cluster.spec != running.cluster.spec
            || cluster.backs_up_all_topics() != running.backs_up_all_topics()
        {
            print(&format!("Cluster {} has changed; restart `odradek dev` to apply that", self.key.name));
        }
        self.files.resources = resources;
        Ok(())
    }

    fn is_pending(&self) -> bool {
        self.desired.progress().any(|(_, progress)| progress == Progress::Pending)
            || self.desired.removed != Applied::default()
    }

    /// Reconciles all pending resources once.
    async fn reconcile(&mut self) -> Result<()> {
        let before = self.desired.applied();
        self.remove().await;
        self.reconcile_topics().await;
        self.reconcile_groups().await;
        self.reconcile_users().await;
        for managed in self.desired.mirrors.iter_mut().filter(|managed| managed.progress == Progress::Pending) {
            Box::pin(mirrors::reconcile(managed, &self.kafka)).await;
        }
        let applied = self.desired.applied();
        if applied == before { Ok(()) } else { applied.write(&self.applied_file) }
    }

    async fn reconcile_topics(&mut self) {
        let state = ClusterState::of(&self.files.cluster.cluster);
        for managed in self.desired.topics.iter_mut().filter(|managed| managed.progress == Progress::Pending) {
            let Ok(cluster) = state.reachable(&self.key) else { return };
            let mut changes = Vec::new();
            let reconciled =
                topic::reconcile::reconcile(&managed.resource, &managed.valid, cluster, &self.kafka, &mut changes);
            let outcome = reconciled.await.unwrap_or_else(Into::into);
            for change in &changes {
                print(&change.note);
            }
            managed.progress = match &outcome {
                TopicOutcome::Applied(TopicState::Managed { remaining, .. }) if remaining.is_empty() => Progress::Done,
                TopicOutcome::Applied(TopicState::Managed { .. })
                | TopicOutcome::Invalid(_)
                | TopicOutcome::Rejected { .. } => Progress::Refused,
                _ => Progress::Pending,
            };
            let status = topic::status::status(&managed.resource, &outcome, &Time(Timestamp::now()));
            let previous = managed.resource.status.replace(status.clone()).unwrap_or_default();
            if let Some(problem) = new_problem(&previous.conditions, &status.conditions) {
                print(&format!("{}: {problem}", managed.source));
            }
        }
    }

    async fn reconcile_groups(&mut self) {
        let awaits_topics = self.desired.topics.iter().any(|managed| managed.progress == Progress::Pending);
        for managed in self.desired.groups.iter_mut().filter(|managed| managed.progress == Progress::Pending) {
            let mut changes = Vec::new();
            let outcome =
                group::reconcile::reconcile(&managed.resource, &managed.valid, &self.kafka, &mut changes).await;
            for change in &changes {
                print(&change.note);
            }
            managed.progress = match &outcome {
                GroupOutcome::Applied(GroupState::Complete) => Progress::Done,
                GroupOutcome::Applied(_) if awaits_topics => Progress::Pending,
                GroupOutcome::Applied(GroupState::CreatingQueue(_)) | GroupOutcome::Retrying { .. } => {
                    Progress::Pending
                }
                _ => Progress::Refused,
            };
            let status = group::status::status(&managed.resource, &outcome, &Time(Timestamp::now()));
            let previous = managed.resource.status.replace(status.clone()).unwrap_or_default();
            if let Some(problem) = new_problem(&previous.conditions, &status.conditions) {
                print(&format!("{}: {problem}", managed.source));
            }
        }
    }

    async fn reconcile_users(&mut self) {
        let state = ClusterState::of(&self.files.cluster.cluster);
        // The default Cluster is open to everyone.
        let needs_listener = !self.files.cluster.is_default;
        let used: Vec<String> = self.desired.users.iter().map(|managed| managed.valid.desired.name.clone()).collect();
        for managed in self.desired.users.iter_mut().filter(|managed| managed.progress == Progress::Pending) {
            let Ok(cluster) = state.reachable(&self.key) else { return };
            let context = UserContext {
                kafka: &self.kafka,
                resources: &self.files.resources,
                certificates: &self.certificates,
                users: &self.files.users,
            };
            let mut changes = Vec::new();
            let former = former_name(&managed.resource).filter(|former| !used.iter().any(|name| name == former));
            let revoked = match former {
                Some(former) => user::reconcile::revoke(&self.key, former, &self.kafka).await,
                None => Ok(()),
            };
            let outcome = match revoked {
                Ok(()) => {
                    let user = &managed.resource;
                    let reconciled = users::reconcile(user, &managed.valid, cluster, &context, &mut changes).await;
                    reconciled.unwrap_or_else(|outcome| outcome)
                }
                Err(error) => error.into(),
            };
            for change in &changes {
                print(change);
            }
            managed.progress = match &outcome {
                UserOutcome::Managed { obstacles, .. } if !(needs_listener && has_no_listener(obstacles)) => {
                    Progress::Done
                }
                UserOutcome::Retrying { .. } | UserOutcome::WaitingForCluster { .. } => Progress::Pending,
                _ => Progress::Refused,
            };
            let status = user::status::status(&managed.resource, &outcome, &Time(Timestamp::now()));
            let previous = managed.resource.status.replace(status.clone()).unwrap_or_default();
            if let Some(problem) = new_problem(&previous.conditions, &status.conditions) {
                print(&format!("{}: {problem}", managed.source));
            }
        }
    }

    /// Deletes the topics or groups with `deletionPolicy: Delete`. Returns the resources to retry.
    async fn delete<K: ManagedResource>(&self, removed: Vec<K>) -> Vec<K> {
        let (noun, mut remaining) = (K::OBJECT.description(), Vec::new());
        for resource in removed {
            let Fields { name, id: Some(id), deletion_policy: DeletionPolicy::Delete, .. } = resource.fields() else {
                continue;
            };
            let deleted = K::delete(&self.kafka, &self.key, id).await;
            match deleted {
                Ok(true) => print(&format!("deleted {noun} {name}")),
                Ok(false) => {}
                Err(error) if is_final(&error) => print(&format!("{noun} {name} is kept: {error}")),
                Err(_) => remaining.push(resource),
            }
        }
        remaining
    }

    /// Deletes what the files have no more: mirrors, topics and groups by their policy, and the access of users.
    async fn remove(&mut self) {
        let Applied { topics, groups, users, mirrors } = std::mem::take(&mut self.desired.removed);
        // A mirror that still ran would copy a deleted topic again.
        for mirror in mirrors {
            let mut changes = Vec::new();
            match Box::pin(odradek_plan::mirror::reconcile::delete(&mirror, &self.kafka, &mut changes)).await {
                Ok(()) => {
                    for change in &changes {
                        print(&change.note);
                    }
                }
                Err(error) if is_final(&error) => print(&format!("cannot delete a mirror: {error}")),
                Err(_) => self.desired.removed.mirrors.push(mirror),
            }
        }
        self.desired.removed.groups = self.delete(groups).await;
        self.desired.removed.topics = self.delete(topics).await;
        for user in users {
            let username = user.username();
            match user::reconcile::revoke(&self.key, &username, &self.kafka).await {
                Ok(()) => print(&format!("revoked the access of user {username}")),
                Err(error) if is_final(&error) => print(&format!("cannot revoke the access of {username}: {error}")),
                Err(_) => {
                    self.desired.removed.users.push(user);
                    continue;
                }
            }
            if let Err(error) = self.files.users.delete(user.metadata.name.as_deref().unwrap_or_default()) {
                print(&format!("{error:#}"));
            }
        }
    }
}

/// Whether the clients of a user cannot log in.
fn has_no_listener(obstacles: &[ValidationError]) -> bool {
    obstacles.iter().any(|obstacle| obstacle.reason == "NoListener")
}

fn is_final(error: &KafkaError) -> bool {
    matches!(error, KafkaError::Refused { retriable: false, .. } | KafkaError::TooLarge(_))
}
