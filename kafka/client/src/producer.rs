// SPDX-License-Identifier: Apache-2.0
//! A producer that writes records from many callers to any number of topics.
//!
//! A batch consists of the records that are waiting when the partition's leader can take another request, so there is
//! no `linger.ms`. With `acks=all` the producer is idempotent: a batch that is retried is written only once.

mod planted;
mod queue;
mod requests;
mod sender;
mod topic;
mod write;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use odradek_model::TopicName;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::AbortHandle;

use crate::connection::ClientConfig;
use crate::error::{Error, Subject};
pub use planted::PlantedBug;
use sender::{Command, Sender, overloaded};
use write::WriteResults;
pub(crate) use write::encode_batch;
pub use write::{Acks, NewRecord, ProducerOptions, Write, WriteError, Written};

/// The handle of a producer's task. The task ends when all clones are dropped and each write has its results.
#[derive(Clone, Debug)]
pub struct Producer {
    /// `memory` bounds the writes in it; the task takes commands without waiting for a broker.
    commands: mpsc::UnboundedSender<Command>,
    /// A permit for each byte.
    memory: Arc<Semaphore>,
    max_waiting_bytes: usize,
    task: AbortHandle,
}

impl Producer {
    /// Spawns the task. It connects for the first write.
    pub fn new(config: ClientConfig, options: ProducerOptions) -> Self {
        let (commands, receiver) = mpsc::unbounded_channel();
        let task = tokio::spawn(Sender::new(config, options).run(receiver)).abort_handle();
        let max_waiting_bytes = options.max_waiting_bytes.min(u32::MAX as usize);
        Self { commands, memory: Arc::new(Semaphore::new(max_waiting_bytes)), max_waiting_bytes, task }
    }

    /// Uses these settings for new connections, such as a renewed token.
    pub fn set_config(&self, config: ClientConfig) {
        let _ = self.commands.send(Command::SetConfig(Arc::new(config)));
    }

    /// Begins a write. In each partition, the acknowledged records are in the order of these calls.
    pub fn send(&self, write: Write) -> Delivery {
        let (records, (reply, results)) = (write.records.len(), oneshot::channel());
        let bytes: usize = write.records.iter().map(|(_, record)| record.memory_bytes()).sum();
        match Arc::clone(&self.memory).try_acquire_many_owned(bytes.min(self.max_waiting_bytes) as u32) {
            Ok(permit) => drop(self.commands.send(Command::Write(write, permit, reply))),
            Err(_) => drop(reply.send(Err(overloaded("too many records are waiting for the brokers")))),
        }
        Delivery { results, records }
    }

    /// The number of partitions, from the cached metadata. Creates a missing topic if a write would.
    ///
    /// # Errors
    /// Fails if the topic does not exist and is not created, its metadata cannot be fetched, or the producer has
    /// stopped.
    pub async fn partitions(&self, topic: &TopicName) -> Result<i32, Error> {
        let (reply, count) = oneshot::channel();
        let _ = self.commands.send(Command::CountPartitions(topic.clone(), reply));
        count.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Ends the task at once. The outcome of open writes is unknown.
    pub(crate) fn abort(&self) {
        self.task.abort();
    }

    /// Switches a planted bug on.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&self, bug: PlantedBug) {
        let _ = self.commands.send(Command::Plant(bug));
    }
}

/// The future of a result for each record of a [`Write`], in its order. Dropping it cancels nothing.
///
/// The outer error means that no record was written: the topic or a chosen partition does not exist, the account is
/// refused, no broker responds, or the producer is full.
#[derive(Debug)]
pub struct Delivery {
    results: oneshot::Receiver<WriteResults>,
    records: usize,
}

impl Future for Delivery {
    type Output = Result<Vec<Result<Written, WriteError>>, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let results = ready!(Pin::new(&mut self.results).poll(context));
        let unknown = || WriteError { partition: -1, cause: Arc::new(stopped()), may_be_written: true };
        Poll::Ready(results.unwrap_or_else(|_| Ok(vec![Err(unknown()); self.records])))
    }
}

fn stopped() -> Error {
    Error::Unreadable { subject: Subject::Cluster, reason: "the producer has stopped".to_owned() }
}
