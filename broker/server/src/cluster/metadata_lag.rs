// SPDX-License-Identifier: Apache-2.0
//! Makes sure that an acknowledged change is in force, although each broker applies the metadata at its own pace
//! (docs/decisions/0041-an-acknowledged-change-is-in-force.md).
//!
//! The controller acknowledges a change only once all unfenced brokers have applied it. A fenced broker may still lack the
//! change, so each broker also catches up with the voters before it deletes records.
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{Image, TypedCommand};
use odradek_model::{BrokerId, Offset};
use odradek_net::Flow;
use odradek_peers::controller::{CommittedReply, ControllerError, ControllerStatus};
use odradek_peers::{PeerError, PeerLane, Peers};
use odradek_platform::task_set::TaskSet;
use odradek_replication_tasks::replication::ResponseFuture;
use odradek_replication_tasks::{MetadataBarrier, MetadataCache};
use odradek_wire::private::{ConfirmLeadershipRequest, ConfirmLeadershipResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::{Cluster, controller_change};
use crate::planted::PlantedBug;

/// How long a change waits for the brokers. A dead broker is fenced within 6 s, and a forwarded request times out after 15 s.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
/// A broker responds within a round trip, or after 50 ms if it is behind.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// About the time in which the controller fences a broker that refuses connections.
const RETRY_BACK_OFF: Duration = Duration::from_millis(25);
/// How long a catch-up waits for this broker. Together with a request, this stays within the lifetime of a deletion permit.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(1_500);

impl Cluster {
    /// Executes a change on the controller in this process. Returns once every unfenced broker has applied it.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::execute`], and with [`ControllerError::NotApplied`] if a broker stays behind. A retry
    /// waits again, even though it changes nothing.
    pub async fn execute_everywhere<C: TypedCommand>(
        &self,
        client: Option<Flow>,
        command: C,
    ) -> Result<CommittedReply<C::Reply>, ControllerError> {
        let committed = self.controller.execute_for(client, command).await.inspect_err(controller_change::note)?;
        self.await_all_brokers(committed.end).await.map_err(ControllerError::NotApplied)?;
        Ok(committed)
    }

    /// Like [`Self::execute_everywhere`], but succeeds even if a broker stays behind. This is for commands whose retry would
    /// fail, such as the deletion of a topic.
    pub(crate) async fn execute_unrepeatable<C: TypedCommand>(
        &self,
        client: Option<Flow>,
        command: C,
    ) -> Result<C::Reply, ControllerError> {
        let committed = self.controller.execute_for(client, command).await.inspect_err(controller_change::note)?;
        Ok(self.reply_when_applied(committed).await)
    }

    /// Like [`Self::execute_unrepeatable`], for a command that needs several batches. It is sent again as long as `goes_on`
    /// returns true for its reply, and only the last batch waits for the brokers.
    pub(crate) async fn execute_repeatedly<C: TypedCommand + Clone>(
        &self,
        client: Flow,
        command: C,
        goes_on: impl Fn(&C::Reply) -> bool,
    ) -> Result<C::Reply, ControllerError> {
        loop {
            let committed = self.controller.execute_for(Some(client.clone()), command.clone()).await;
            let committed = committed.inspect_err(controller_change::note)?;
            if !goes_on(&committed.reply) {
                return Ok(self.reply_when_applied(committed).await);
            }
        }
    }

    async fn reply_when_applied<R>(&self, committed: CommittedReply<R>) -> R {
        if let Err(broker) = self.await_all_brokers(committed.end).await {
            tracing::warn!(%broker, end = committed.end, "metadata not applied in time; responding anyway");
        }
        committed.reply
    }

    /// The other brokers that are not fenced.
    pub(super) fn unfenced_peers(&self, image: &Image) -> BTreeSet<BrokerId> {
        image.brokers().filter(|broker| !broker.fenced && broker.id != self.broker_id).map(|broker| broker.id).collect()
    }

    /// Waits until all unfenced brokers have applied the metadata below `end`, and know that the other brokers are fenced. The
    /// error names a broker that is behind.
    async fn await_all_brokers(&self, end: Offset) -> Result<(), BrokerId> {
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        if !self.metadata.applies_within(end, PROPAGATION_TIMEOUT).await {
            return Err(self.broker_id);
        }
        if self.planted.has(PlantedBug::AcknowledgedBeforeApplied) {
            return Ok(());
        }
        loop {
            let (image, mut waits) = (self.image(), TaskSet::default());
            for broker in self.unfenced_peers(&image) {
                let (peers, metadata) = (Arc::clone(&self.peers), Arc::clone(&self.metadata));
                waits.spawn(await_broker(peers, metadata, broker, image.end_offset(), deadline));
            }
            let mut outcome = Ok(());
            while let Some(ended) = waits.join_next().await {
                outcome = outcome.and(ended.expect("the wait for a broker does not panic"));
            }
            // A broker that was fenced meanwhile can commit records until the others know that, so they are asked again.
            if outcome.is_ok() || Instant::now() >= deadline {
                return outcome;
            }
        }
    }

    /// An offset that is not below the end of the committed metadata. Every majority of the voters stores all committed
    /// records. The controller's word would not do, since a controller may have been replaced without knowing it.
    async fn read_metadata_end(&self) -> Result<Offset, String> {
        let (status, image) = (self.controller.status().borrow().clone(), self.image());
        let (voters, needed) = voters_to_ask(&status, self.broker_id).ok_or("the voters are not known yet")?;
        if voters.is_empty() {
            return Ok(status.log_end);
        }
        let (unfenced, applied_end) = (self.unfenced_peers(&image), image.end_offset());
        drop(image);
        let asked: BTreeSet<BrokerId> = unfenced.iter().chain(&voters).copied().collect();
        let (sender, mut log_ends) = mpsc::channel(asked.len());
        for broker in asked {
            let (peers, sender) = (Arc::clone(&self.peers), sender.clone());
            // The slower requests run to their end, since cancelling one would close its connection.
            self.failure.spawn(&self.runtime, "request for the end of the metadata", async move {
                // A broker with a shorter log may have lost records that it has acknowledged.
                if let Ok(response) = ask(&peers, broker, 0).await
                    && response.metadata_log_end >= applied_end
                {
                    _ = sender.try_send((broker, response.metadata_log_end));
                }
            });
        }
        drop(sender);
        let (mut end, mut responded) = (status.log_end, BTreeSet::new());
        while let Some(reason) = missing_majority(&responded, &voters, needed, &unfenced) {
            let (broker, log_end) = log_ends.recv().await.ok_or(reason)?;
            responded.insert(broker);
            end = end.max(log_end);
        }
        Ok(end)
    }
}

impl MetadataBarrier for Cluster {
    fn catch_up(&self) -> ResponseFuture<'_, (), String> {
        Box::pin(async move {
            if self.planted.has(PlantedBug::DeletesWithoutCatchingUp) {
                return Ok(());
            }
            let end = self.read_metadata_end().await?;
            let is_applied = self.metadata.applies_within(end, CATCH_UP_TIMEOUT).await;
            is_applied
                .then_some(())
                .ok_or_else(|| format!("this broker has not applied the metadata up to offset {end}"))
        })
    }
}

/// The other voters, and how many of them form a majority with this broker. `None` if it has metadata but knows no voter.
fn voters_to_ask(status: &ControllerStatus, local: BrokerId) -> Option<(Vec<BrokerId>, usize)> {
    let voters = match status.voters.as_slice() {
        // Followers read the Lease only from time to time. The first controller of a cluster is also its first voter.
        [] => status.controller.as_slice(),
        // The second voter may have been added, and may have replaced this one since.
        [only] if *only == local && !status.pending_voters.is_empty() => status.pending_voters.as_slice(),
        voters => voters,
    };
    if voters.is_empty() {
        return (status.log_end == 0).then_some((Vec::new(), 0));
    }
    let others = voters.iter().copied().filter(|voter| *voter != local).collect();
    Some((others, voters.len() / 2 + usize::from(!voters.contains(&local))))
}

/// Why the brokers that have `responded` are not enough. They must include `needed` of the other `voters`. The voters may have changed
/// since this broker read the Lease, so they must also form, with this broker, a majority of the brokers that are not fenced.
fn missing_majority(
    responded: &BTreeSet<BrokerId>,
    voters: &[BrokerId],
    needed: usize,
    unfenced_peers: &BTreeSet<BrokerId>,
) -> Option<&'static str> {
    if voters.iter().filter(|&voter| responded.contains(voter)).count() < needed {
        Some("no majority of the voters responds")
    } else if responded.intersection(unfenced_peers).count() < unfenced_peers.len().div_ceil(2) {
        Some("no majority of the unfenced brokers responds")
    } else {
        None
    }
}

/// Waits until the broker has applied the metadata below `end`. Fails at the deadline, or once the broker is fenced.
async fn await_broker(
    peers: Arc<Peers>,
    metadata: Arc<MetadataCache>,
    broker: BrokerId,
    end: Offset,
    deadline: Instant,
) -> Result<(), BrokerId> {
    while Instant::now() < deadline && metadata.image().broker(broker).is_some_and(|broker| !broker.fenced) {
        match ask(&peers, broker, end).await {
            Ok(response) if response.is_behind => {}
            // The address comes with the registration. A broker without a private listener cannot fetch metadata or serve clients.
            Ok(_) | Err(PeerError::NoAddress(_)) => return Ok(()),
            Err(_) => sleep(RETRY_BACK_OFF).await,
        }
    }
    Err(broker)
}

async fn ask(peers: &Peers, broker: BrokerId, metadata_end: Offset) -> Result<ConfirmLeadershipResponse, PeerError> {
    let request = ConfirmLeadershipRequest { partitions: Vec::new(), metadata_end };
    peers.call(broker, PeerLane::MetadataProgress, &request, REQUEST_TIMEOUT).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_voters_that_are_cut_off_with_a_minority_confirm_nothing() {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<BTreeSet<_>>();
        // Broker 4 has last read the Lease when broker 0 was the only voter.
        let missing =
            |responded: &[i32], unfenced: &[i32]| missing_majority(&ids(responded), &[BrokerId(0)], 1, &ids(unfenced));
        assert_eq!(missing(&[0], &[0, 1, 2, 3]), Some("no majority of the unfenced brokers responds"));
        assert_eq!(missing(&[0], &[0, 1, 2]), Some("no majority of the unfenced brokers responds"));
        assert_eq!(missing(&[1, 2, 3], &[0, 1, 2, 3]), Some("no majority of the voters responds"));
        assert_eq!(missing(&[0, 3], &[0, 1, 2, 3]), None);
        assert_eq!(missing(&[0], &[0, 1]), None);
    }

    #[test]
    fn only_a_broker_that_is_certainly_the_sole_voter_asks_nobody() {
        let [local, second, third] = [0, 1, 2].map(BrokerId);
        let asked = |voters, pending_voters, controller| {
            let status =
                ControllerStatus { controller, log_end: 1, voters, pending_voters, ..ControllerStatus::default() };
            voters_to_ask(&status, local)
        };
        assert_eq!(asked(vec![local], vec![], Some(local)), Some((vec![], 0)));
        assert_eq!(asked(vec![local], vec![local, second], Some(local)), Some((vec![second], 1)));
        assert_eq!(asked(vec![], vec![], Some(second)), Some((vec![second], 1)));
        assert_eq!(asked(vec![], vec![], None), None);
        assert_eq!(asked(vec![local, second, third], vec![], None), Some((vec![second, third], 1)));
    }
}
