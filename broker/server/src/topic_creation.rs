// SPDX-License-Identifier: Apache-2.0
//! Creates topics automatically: the topics that clients request before they exist (`auto.create.topics.enable`), and
//! the internal topics of coordinators.
//!
//! This part needs the [`Cluster`], through which it reaches the controller, the audit log, and the settings of the internal topics.
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_audit::Fields;
use odradek_metadata::{BrokerSettings, CreateTopics, NewTopic};
use odradek_model::{
    AUDIT_TOPIC, Account, Allowances, CoordinatorKind, MANAGED_TOPICS, TopicDefaults, TopicId, TopicName,
    TopicOverrides, TopicSettings,
};
use odradek_net::ConnectionContext;
use odradek_net::log_rate_limiter::LogRateLimiter;
use odradek_net::shared_limit::{LimitPermit, SharedLimit};
use odradek_peers::PRIVATE_LISTENER;
use odradek_platform::clock::Random;
use odradek_platform::failure::catch_panic;
use odradek_wire::messages::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use odradek_wire::{ApiKey, ErrorCode};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::audit::{Audit, ChangeSet, Resource, Results};
use crate::cluster::Cluster;
use crate::coordinator_kinds::CoordinatorDescription;

/// Maximum number of concurrent automatic topic creations, so that clients with random topic names cannot queue up
/// work. A topic beyond the limit is created when it is requested again.
const MAX_AUTO_CREATIONS: usize = 100;

/// How long after the start of a creation Metadata requests wait for it. A creation usually takes some milliseconds. The wait is
/// below the shortest usual timeout of clients for Metadata, which is 5 s in kcat.
const MAX_AUTO_CREATION_WAIT: Duration = Duration::from_secs(4);

/// The memory of all Metadata requests that wait for creations: enough for 2,000 usual ones, as when all instances of a large
/// application start together.
const MAX_WAITING_BYTES: usize = 8 << 20;

/// Timeout of the request to the controller, as for the requests of clients that this broker forwards.
const FORWARDING_TIMEOUT: Duration = Duration::from_secs(15);

/// The automatic topic creations of one broker.
#[derive(Debug)]
pub(crate) struct TopicCreator {
    /// The topics that are being created for clients, and their number for each account.
    auto_creations: Mutex<(HashMap<String, AutoCreation>, Allowances<Account>)>,
    /// Shares [`MAX_WAITING_BYTES`] among the clients.
    waiting_bytes: Arc<SharedLimit>,
    /// Limits the warnings about internal topics that cannot be created.
    internal_topic_failures: LogRateLimiter,
    cluster: Arc<Cluster>,
    audit: Arc<Audit>,
    settings: Arc<BrokerSettings>,
    random: Arc<dyn Random>,
    tiers_new_topics: bool,
}

/// A running creation of a topic that a client has requested.
#[derive(Debug, Clone)]
pub(crate) struct AutoCreation {
    /// Cancelled when the leaders have their logs, or when the creation has failed.
    finished: CancellationToken,
    deadline: Instant,
}

impl AutoCreation {
    /// Waits until the creation has finished or is late. All requests share the deadline, so a stalled creation does not delay
    /// each of a client's retries again.
    pub(crate) async fn wait(&self) {
        _ = timeout_at(self.deadline, self.finished.cancelled()).await;
    }
}

impl TopicCreator {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        audit: &Arc<Audit>,
        settings: &Arc<BrokerSettings>,
        random: &Arc<dyn Random>,
        tiers_new_topics: bool,
    ) -> Self {
        Self {
            auto_creations: Mutex::new((HashMap::new(), Allowances::new(MAX_AUTO_CREATIONS))),
            waiting_bytes: SharedLimit::new(MAX_WAITING_BYTES),
            internal_topic_failures: LogRateLimiter::default(),
            cluster: Arc::clone(cluster),
            audit: Arc::clone(audit),
            settings: Arc::clone(settings),
            random: Arc::clone(random),
            tiers_new_topics,
        }
    }

    /// The command that creates these topics.
    pub(crate) fn command(&self, mut topics: Vec<NewTopic>, validate_only: bool) -> CreateTopics {
        if self.tiers_new_topics {
            let defaults = self.cluster.metadata.image().topic_defaults(&self.settings.topic_defaults, None);
            for topic in &mut topics {
                tier_if_possible(topic, &defaults);
            }
        }
        CreateTopics { topics, validate_only, placement_seed: self.random.number() }
    }

    /// Runs `create` between the two lines of the audit log for a topic that a request of `client` creates as a side effect.
    ///
    /// # Errors
    /// Fails, and does not run `create`, if the first line cannot be written.
    pub(crate) async fn audited<T>(
        &self,
        client: &ConnectionContext,
        name: &str,
        create: impl Future<Output = T>,
    ) -> Result<T, (ErrorCode, String)> {
        let mut changes = ChangeSet::new(ApiKey::CreateTopics);
        changes.add(&Resource::new("topic", name), &Fields::default().flag("automatic"));
        let running = self.audit.begin(client.into(), changes).await?;
        let outcome = create.await;
        let mut results = Results::default();
        if self.cluster.metadata.image().topic(name).is_some() {
            results.set_default(ErrorCode::None.code());
        }
        running.finish(results);
        Ok(outcome)
    }

    /// Lets a request that occupies `bytes` wait for creations. `None` if the client has used up its allowance.
    pub(crate) fn permit_wait(&self, client: &ConnectionContext, bytes: usize) -> Option<LimitPermit> {
        self.waiting_bytes.try_take(&client.flow(), bytes)
    }

    /// A random topic id, which is none of the ids that Kafka reserves.
    pub(crate) fn new_topic_id(&self) -> TopicId {
        TopicId(self.random.uuid())
    }
}

/// Creates a topic in the background (`auto.create.topics.enable`). The topic is charged to the account of `client`.
/// Returns the creation, which another request may have started, or `None` if the account has too many running creations.
pub(crate) fn auto_create_topic(
    creator: &Arc<TopicCreator>,
    client: &ConnectionContext,
    name: &str,
) -> Option<AutoCreation> {
    let account = client.account();
    let creation =
        AutoCreation { finished: CancellationToken::new(), deadline: Instant::now() + MAX_AUTO_CREATION_WAIT };
    {
        let (names, allowances) = &mut *creator.auto_creations.lock();
        if let Some(running) = names.get(name) {
            return Some(running.clone());
        }
        allowances.try_take(&account, 1).ok()?;
        names.insert(name.to_owned(), creation.clone());
    }
    let finished = creation.finished.clone();
    let client = client.clone();
    let creator = Arc::clone(creator);
    let name = name.to_owned();
    #[expect(clippy::disallowed_methods, reason = "a panic ends only this creation")]
    tokio::spawn(async move {
        let create = create_topic(&creator, (!account.is_common()).then_some(&client), &name, -1, -1, Vec::new());
        if let Ok(Err((_, error))) = Box::pin(catch_panic(creator.audited(&client, &name, create))).await {
            log_refusal(&creator, &name, &error);
        }
        let (names, allowances) = &mut *creator.auto_creations.lock();
        names.remove(&name);
        allowances.release(&account, 1);
        finished.cancel();
    });
    Some(creation)
}

/// Creates the topic of the coordinators if it does not exist.
pub(crate) async fn create_internal_topic(creator: &TopicCreator, kind: CoordinatorKind) {
    let description = CoordinatorDescription::of(kind);
    let segment_bytes = creator.settings.number(description.segment_bytes_setting);
    let mut settings = vec![("cleanup.policy", "compact".to_owned()), ("segment.bytes", segment_bytes.to_string())];
    if let Some(min_isr) = description.min_isr_setting {
        // The effective minimum is never above the number of replicas.
        settings.push(("min.insync.replicas", creator.settings.number(min_isr).to_string()));
        settings.push(("unclean.leader.election.enable", "false".to_owned()));
    }
    let settings = settings.into_iter().map(|(name, value)| (name.to_owned(), Some(value))).collect();
    let partitions = creator.settings.number(description.partitions_setting) as i32;
    create_topic(creator, None, kind.topic(), partitions, -1, settings).await;
}

/// Creates the audit topic. The controller decides its partitions, replicas and settings.
pub(crate) async fn create_audit_topic(creator: &TopicCreator) {
    create_topic(creator, None, AUDIT_TOPIC, -1, -1, Vec::new()).await;
}

async fn create_topic(
    creator: &TopicCreator,
    client: Option<&ConnectionContext>,
    name: &str,
    partitions: i32,
    replication_factor: i16,
    settings: Vec<(String, Option<String>)>,
) {
    // The backup may contain a topic with this name.
    if creator.cluster.metadata.image().is_restoring() {
        return;
    }
    if !creator.cluster.controller_client.is_controller() {
        let given = settings.clone();
        match request_topic(creator, client, name, partitions, replication_factor, given).await {
            // This broker has become the controller.
            Err(_) if creator.cluster.controller_client.is_controller() => {}
            outcome => {
                match outcome {
                    Ok(()) => tracing::info!(topic = name, "topic created automatically"),
                    Err(error) => log_refusal(creator, name, &error),
                }
                return;
            }
        }
    }
    let topic = NewTopic {
        name: name.to_owned(),
        id: creator.new_topic_id(),
        partitions,
        replication_factor,
        assignments: Vec::new(),
        settings,
    };
    let command = creator.command(vec![topic], false);
    match creator.cluster.execute_creation(client.map(ConnectionContext::flow), command, i32::MAX).await {
        Ok(outcomes) => {
            for (name, outcome) in outcomes {
                match outcome {
                    Ok(_) => tracing::info!(topic = %name, "topic created automatically"),
                    Err(error) => log_refusal(creator, &name, &error.to_string()),
                }
            }
        }
        Err(error) => tracing::warn!(topic = name, %error, "automatic topic creation failed"),
    }
}

/// An internal topic that is still missing is a warning: no client finds a coordinator without it.
fn log_refusal(creator: &TopicCreator, topic: &str, error: &str) {
    if !MANAGED_TOPICS.contains(&topic) || creator.cluster.metadata.image().topic(topic).is_some() {
        tracing::info!(topic, error, "automatic topic creation failed");
    } else if let Some(suppressed) = creator.internal_topic_failures.admit() {
        tracing::warn!(
            topic,
            error,
            suppressed,
            "cannot create an internal topic; its clients find no coordinator and retry"
        );
    }
}

/// Creates a topic on the controller, another broker; returns when this broker has applied it. The error is only
/// logged.
async fn request_topic(
    creator: &TopicCreator,
    client: Option<&ConnectionContext>,
    name: &str,
    partitions: i32,
    replication_factor: i16,
    settings: Vec<(String, Option<String>)>,
) -> Result<(), String> {
    let configs = settings
        .into_iter()
        .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: value.map(Into::into) });
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor,
        configs: configs.collect(),
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: FORWARDING_TIMEOUT.as_millis() as i32,
        ..CreateTopicsRequest::default()
    };
    // Without a client the request is the broker's own, so it has no client address.
    let no_address = std::net::SocketAddr::from(([0, 0, 0, 0], 0));
    let peer = ConnectionContext::new(PRIVATE_LISTENER.into(), no_address, CancellationToken::new());
    peer.authenticate(creator.cluster.own_principal());
    let sender = client.unwrap_or(&peer);
    let response = creator.cluster.controller_client.request(sender, &request, FORWARDING_TIMEOUT).await;
    let (response, end) = response.map_err(|error| error.to_string())?;
    creator.cluster.metadata.wait_until_applied(end).await;
    match response.topics.first() {
        Some(topic) if topic.error_code == ErrorCode::None.code() => Ok(()),
        Some(topic) => {
            let code = ErrorCode::from_code(topic.error_code).unwrap_or(ErrorCode::UnknownServerError);
            Err(format!("{code}: {}", topic.error_message.as_deref().unwrap_or_default()))
        }
        None => Err("the response has no topic".to_owned()),
    }
}

/// Makes a topic tiered, and lets its records leave the volumes once they are uploaded. A topic stays as it is if it is internal, has
/// such settings of its own, or would become invalid, for example because it is compacted.
fn tier_if_possible(topic: &mut NewTopic, defaults: &TopicDefaults) {
    let added = [("remote.storage.enable", "true"), ("local.retention.ms", "0")];
    let added = added.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let given = topic.settings.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
    let all: TopicOverrides = given.chain(added.clone()).collect();
    if TopicName::new(&topic.name).is_ok_and(|name| !name.is_internal())
        && !topic.settings.iter().any(|(name, _)| name.starts_with("remote.") || name.starts_with("local."))
        && TopicSettings::validate(&all, defaults).is_ok()
    {
        topic.settings.extend(added.map(|(name, value)| (name, Some(value))));
    }
}
