// SPDX-License-Identifier: Apache-2.0
//! Delays responses that name leaders until those leaders can serve requests. Must not depend on the requests of
//! clients.
//!
//! Brokers apply new metadata at slightly different times, and a leader rejects requests for a partition that it does
//! not know yet. So before this broker names a leader, it asks the leader whether it has applied the metadata.
//!
//! The second problem is a leader that has just died. A client that loses its connection to the leader requests
//! Metadata from another broker within a millisecond. That broker may not have lost its own connections to the leader
//! yet, because the kernel closes the connections of a killed process one after another. The controller also needs some
//! tens of milliseconds to elect a new leader. A response in this window would name the old leader, and librdkafka
//! would retry only a second later. So the same request to the leaders also checks that they are alive, and if one of
//! them is lost, the response waits for the election. The check costs one round trip, which concurrent requests share.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{BrokerImage, Image, TopicImage, TypedCommand};
use odradek_model::{BrokerId, TopicId};
use odradek_net::Flow;
use odradek_peers::controller::ControllerError;
use odradek_platform::task_set::TaskSet;
use odradek_replication_tasks::replication::{MAX_PARTITIONS, ReplicaClient as _};
use odradek_replication_tasks::{APPLY_TIMEOUT, LOGS_PER_CREATION_STEP};
use odradek_wire::private::{ConfirmLeadershipRequest, LedPartition};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::Cluster;

/// Maximum wait, from the first lost connection. A killed process refuses the controller's probe, and its leaderships
/// move within tens of milliseconds; an unanswered probe takes 500 ms, and a session timeout is too long to wait for. A
/// broker that only this one cannot reach costs this wait once, since its loss keeps the time of the first failure.
const MAX_FAILOVER_WAIT: Duration = Duration::from_millis(500);

/// How long Metadata lists a killed broker. Clients request it within some milliseconds after they have lost the broker, on
/// a busy machine after seconds.
const LISTED_AFTER_LOSS: Duration = Duration::from_secs(5);

/// Maximum wait for the leaders of new partitions, if the request allows it: a third of the timeout of forwarded
/// requests, which leaves time for the commit. A leader opens thousands of logs in that time.
const MAX_CREATION_WAIT: Duration = Duration::from_secs(5);

/// Interval of the checks whether another leader has created its logs: about one of its steps.
const CREATION_CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// The topics whose leaders are needed.
#[derive(Debug)]
pub(crate) enum TopicSelection {
    /// All topics.
    All,
    /// Some topics, by name or by id. Each one once, as it may have any number of partitions.
    Topics { names: BTreeSet<String>, ids: BTreeSet<TopicId> },
}

impl TopicSelection {
    /// The topics that were created or have new partitions.
    fn created<T, E>(outcomes: &[(String, Result<T, E>)]) -> Self {
        let created = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
        Self::Topics { names: created.map(|(name, _)| name.clone()).collect(), ids: BTreeSet::new() }
    }

    /// The number of their partitions.
    pub(crate) fn partitions(&self, image: &Image) -> usize {
        match self {
            Self::All => image.partition_count(),
            Self::Topics { names, ids } => {
                let named = names.iter().filter_map(|name| image.topic(name));
                named
                    .chain(ids.iter().filter_map(|id| image.topic_by_id(*id)))
                    .map(|topic| topic.partitions.len())
                    .sum()
            }
        }
    }

    fn leaders(&self, image: &Image) -> BTreeSet<BrokerId> {
        match self {
            Self::All => image.brokers().map(|broker| broker.id).filter(|id| image.leadership_count(*id) > 0).collect(),
            Self::Topics { names, ids } => {
                let named = names.iter().filter_map(|name| image.topic(name));
                let topics = named.chain(ids.iter().filter_map(|id| image.topic_by_id(*id)));
                topics.flat_map(|topic| &topic.partitions).filter_map(|partition| partition.leader).collect()
            }
        }
    }
}

impl Cluster {
    /// The other brokers that lead partitions of these topics and are unfenced. Costs one look at each partition.
    pub(crate) fn remote_leaders(&self, image: &Image, of: &TopicSelection) -> BTreeSet<BrokerId> {
        let mut leaders = of.leaders(image);
        leaders.retain(|id| *id != self.broker_id && image.broker(*id).is_some_and(|leader| !leader.fenced));
        leaders
    }

    /// The brokers that Metadata lists: the unfenced ones, and for [`LISTED_AFTER_LOSS`] those that were killed.
    ///
    /// librdkafka ends its connection to a broker as soon as that is no longer listed. If the same response names new
    /// leaders, the partitions of that broker may stand still for a second. A killed broker refuses connections, so no
    /// client waits for it; one that is silent is not listed.
    pub(crate) fn listed_brokers<'a>(&self, image: &'a Image) -> impl Iterator<Item = &'a Arc<BrokerImage>> {
        let oldest = Instant::now().checked_sub(LISTED_AFTER_LOSS);
        let killed = oldest.map_or_else(Vec::new, |oldest| self.peers.lost_since(oldest));
        image.brokers().filter(move |member| {
            // A broker that stops has no leaderships when it closes its connections.
            let stops = member.shutting_down_at.is_some();
            !member.fenced || (!stops && killed.iter().any(|(id, _)| *id == member.id))
        })
    }

    /// Waits until each leader of these topics has proved to be alive and has applied the metadata that names it or, if
    /// it was lost recently, until the controller has elected another leader. Returns that metadata. Waits for a silent
    /// broker at most 100 ms, and rarely; for one that is behind, 50 ms.
    pub(crate) async fn await_leaders(&self, of: &TopicSelection) -> Arc<Image> {
        let (mut applied, mut losses) = (self.metadata.applied(), self.peers.losses());
        loop {
            let image = self.image();
            self.check_brokers(&image, self.remote_leaders(&image, of), Instant::now()).await;
            let lost = self.lost_leaders(&image, of);
            let Some(until) = lost.iter().map(|(_, began_at)| *began_at + MAX_FAILOVER_WAIT).max() else {
                return image;
            };
            tokio::select! {
                biased;
                Ok(()) = applied.changed() => {}
                Ok(()) = losses.changed() => {}
                () = sleep_until(until) => {
                    for (leader, _) in lost {
                        self.peers.suppress_loss(leader);
                    }
                    return image;
                }
            }
        }
    }

    /// Executes a command that creates partitions. Returns when the reply is committed and the brokers have applied it,
    /// so that clients can write at once. Waits for them at most `timeout_ms` and [`MAX_CREATION_WAIT`].
    ///
    /// # Errors
    /// Fails if this broker is not the active controller, or if the controller is busy, has stopped or does not reply
    /// in time. After a timeout or a change of controller, the command may still take effect.
    pub(crate) async fn execute_creation<C, T, E>(
        &self,
        client: Option<Flow>,
        command: C,
        timeout_ms: i32,
    ) -> Result<C::Reply, ControllerError>
    where
        C: TypedCommand<Reply = Vec<(String, Result<T, E>)>>,
    {
        let committed =
            self.controller.execute_for(client, command).await.inspect_err(super::controller_change::note)?;
        let wait = Duration::from_millis(timeout_ms.max(0) as u64).min(MAX_CREATION_WAIT);
        let deadline = Instant::now() + wait;
        let local_deadline = deadline.max(Instant::now() + APPLY_TIMEOUT);
        if self.metadata.applies_within(committed.end, wait.max(APPLY_TIMEOUT)).await {
            let (image, topics) = (self.image(), TopicSelection::created(&committed.reply));
            let created = committed.reply.iter().filter(|(_, outcome)| outcome.is_ok());
            let created: Vec<_> = created.filter_map(|(name, _)| image.topic(name).cloned()).collect();
            // In both cases the topics exist after the deadline, and clients retry until the leaders have the logs.
            _ = timeout_at(local_deadline, self.await_local_logs(&created)).await;
            // Coordinators store topic ids and start offsets, so they have to know the partitions too.
            self.check_brokers(&image, self.unfenced_peers(&image), deadline).await;
            if topics.partitions(&image) > LOGS_PER_CREATION_STEP {
                _ = timeout_at(deadline, self.await_remote_logs(&created)).await;
            }
        }
        Ok(committed.reply)
    }

    /// Waits until this broker has created its logs of these topics.
    async fn await_local_logs(&self, topics: &[Arc<TopicImage>]) {
        let mut applied = self.metadata.applied();
        for topic in topics {
            while self.replica_manager.is_creating(topic.id) && applied.changed().await.is_ok() {}
        }
    }

    /// Waits until the other leaders that respond have created their logs of these topics. A broker creates the logs of a
    /// topic in order, so it is asked only for the last partition that it leads.
    async fn await_remote_logs(&self, topics: &[Arc<TopicImage>]) {
        let mut last_led: BTreeMap<BrokerId, BTreeMap<TopicId, i32>> = BTreeMap::new();
        for topic in topics {
            for (index, partition) in (0..).zip(&topic.partitions) {
                if let Some(leader) = partition.leader.filter(|leader| *leader != self.broker_id) {
                    last_led.entry(leader).or_default().insert(topic.id, index);
                }
            }
        }
        for (leader, led) in last_led {
            let led = led.into_iter().map(|(topic, partition)| LedPartition { topic_id: topic.0, partition });
            let request = ConfirmLeadershipRequest { partitions: led.take(MAX_PARTITIONS).collect(), metadata_end: 0 };
            while let Ok(known) = self.peers.confirm_leadership(leader, request.clone(), APPLY_TIMEOUT).await
                && known.partitions.len() < request.partitions.len()
            {
                sleep(CREATION_CHECK_INTERVAL).await;
            }
        }
    }

    /// Checks these brokers at the same time. Repeats the check of a live broker until it has applied the
    /// image, or until the deadline.
    async fn check_brokers(&self, image: &Image, brokers: BTreeSet<BrokerId>, deadline: Instant) {
        let mut checks = TaskSet::default();
        for broker in brokers {
            let (peers, end) = (Arc::clone(&self.peers), image.end_offset());
            checks.spawn(async move { while !peers.check_alive(broker, end).await && Instant::now() < deadline {} });
        }
        checks.join_all().await;
    }

    /// The leaders that were lost recently and have no successor yet, each with the time of its loss.
    fn lost_leaders(&self, image: &Image, of: &TopicSelection) -> Vec<(BrokerId, Instant)> {
        let Some(oldest) = Instant::now().checked_sub(MAX_FAILOVER_WAIT) else { return Vec::new() };
        let mut lost = self.peers.lost_since(oldest);
        if !lost.is_empty() {
            // A fenced broker that still leads has no eligible successor, so waiting cannot help.
            let leaders = self.remote_leaders(image, of);
            lost.retain(|(id, _)| leaders.contains(id));
        }
        lost
    }
}
