// SPDX-License-Identifier: Apache-2.0
//! A member of a share group (KIP-932) that many callers can use at the same time.
//!
//! It fetches only for callers that are waiting and never prefetches, because acquiring a record uses up one of its
//! delivery attempts even if no caller reads it.
//!
//! The module `dispatcher` makes the decisions, and `driver` sends the resulting requests. A consumer that has neither
//! callers nor locks leaves the group, because members prevent a purge, and displace others in a large group. It
//! rejoins on the next call.

mod acquired;
mod dispatcher;
mod driver;
mod locks;
mod member;
mod session;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odradek_wire::ErrorCode;
use odradek_wire::messages::AcknowledgeType;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use crate::connection::ClientConfig;
use crate::error::{Error, Subject};
pub use acquired::{Job, Jobs, Receipt, RetainBatches};
use dispatcher::Command;
pub use dispatcher::Demand;
pub use driver::ShareOptions;
use driver::Shared;
pub use locks::AcknowledgeError;

/// Acquires and acknowledges the records of one topic. Dropping it closes it in the background.
#[derive(Debug)]
pub struct ShareConsumer {
    /// Has one command for each call, which the task takes at once.
    commands: mpsc::UnboundedSender<Command>,
    shared: Arc<Shared>,
}

impl ShareConsumer {
    /// The longest wait of [`Self::acknowledge`]. Odradek's brokers respond within 15 s.
    pub const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(20);

    /// Starts a task, which connects and joins at the first [`Self::receive`].
    pub fn new(config: ClientConfig, options: ShareOptions) -> Self {
        let (commands, received) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared { options, config: watch::Sender::new(config), is_active: false.into() });
        tokio::spawn(driver::run(Arc::clone(&shared), received));
        Self { commands, shared }
    }

    /// Uses these settings for new connections, such as a renewed token of the same account.
    pub fn set_config(&self, config: ClientConfig) {
        self.shared.config.send_replace(config);
    }

    /// Whether it may have locks, connections or a membership.
    pub fn is_active(&self) -> bool {
        self.shared.is_active.load(Ordering::SeqCst)
    }

    /// Returns as soon as there are jobs. Otherwise the result is empty, after the wait and after a fetch from each
    /// leader. Joining and failed brokers can add 10 s. The jobs of a cancelled call are kept for the next one.
    ///
    /// # Errors
    /// Fails if the topic does not exist, on an error that a retry cannot resolve, such as a missing permission, or if
    /// no leader could be asked in time.
    pub async fn receive(&self, demand: Demand) -> Result<Jobs, Error> {
        let (reply, jobs) = oneshot::channel();
        _ = self.commands.send(Command::Receive(demand, reply));
        jobs.await.unwrap_or_else(|_| Ok(Jobs::default()))
    }

    /// Returns a result for each receipt, after the leader has stored the outcome: the duration of the new lock, which
    /// is zero except after [`AcknowledgeType::Renew`]. A cancelled call still takes effect.
    ///
    /// # Errors
    /// A result is [`AcknowledgeError::LockLost`] if the job is no longer locked, and [`AcknowledgeError::Failed`] if
    /// the request failed or timed out. In the second case the outcome may have been stored.
    pub async fn acknowledge(
        &self,
        outcomes: &[(Receipt, AcknowledgeType)],
    ) -> Vec<Result<Duration, AcknowledgeError>> {
        let (mut sent, mut replies, mut results) = (Vec::new(), Vec::new(), Vec::new());
        for &(receipt, outcome) in outcomes {
            let (reply, result) = oneshot::channel();
            sent.push((receipt, outcome, reply));
            replies.push(result);
        }
        _ = self.commands.send(Command::Acknowledge(sent));
        let deadline = Instant::now() + Self::ACKNOWLEDGE_TIMEOUT;
        let late = || Error::refused(Subject::Group(self.shared.options.group.clone()), ErrorCode::RequestTimedOut);
        for reply in replies {
            results.push(match timeout_at(deadline, reply).await {
                Ok(result) => result.unwrap_or(Err(AcknowledgeError::LockLost)),
                Err(_) => Err(AcknowledgeError::Failed(late())),
            });
        }
        results
    }

    /// Ends the waits of all calls of [`Self::receive`], also of later ones. They still get the jobs of a running fetch.
    pub fn stop_fetching(&self) {
        _ = self.commands.send(Command::StopFetching);
    }

    /// Sends the acknowledgements, releases all other records, and leaves the group. Takes at most 10 s; brokers that
    /// do not respond end the locks and the membership by themselves.
    pub async fn close(&self) {
        _ = self.commands.send(Command::Close);
        self.commands.closed().await;
    }
}
