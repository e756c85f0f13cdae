// SPDX-License-Identifier: Apache-2.0
//! The queue of the demo: a worker sends emails, and rejects a few of them at the start. It accepts all later jobs, so a
//! redrive succeeds.
use std::time::Duration;

use anyhow::Result;
use odradek_admin::position::now_ms;
use odradek_admin::queue::{self, NewQueue};
use odradek_client::{Acks, Client, Demand, ShareConsumer, ShareOptions, TopicWriter};
use odradek_model::{Offset, TopicName};
use odradek_wire::messages::AcknowledgeType;
use tokio::time::{Instant, sleep};

use super::telemetry::{Role, Telemetry};
use super::{COMMIT_INTERVAL, replicas, shop};

const QUEUE: &str = "mailers";
/// The emails that become dead letters.
const REJECTED_OFFSETS: [Offset; 3] = [1, 5, 8];
/// One fetch can take all emails of the shop.
const DEMAND: Demand = Demand { max_jobs: 20, max_bytes: usize::MAX, wait: Duration::from_secs(5) };

pub(super) struct Mailer {
    consumer: ShareConsumer,
    telemetry: Telemetry,
}

impl Mailer {
    /// Creates the queue with its jobs.
    pub(super) async fn prepare(client: &mut Client) -> Result<Self> {
        let topic = TopicName::new("emails")?;
        let new = NewQueue {
            name: QUEUE.to_owned(),
            topic: Some(topic.clone()),
            partitions: Some(1),
            replicas: Some(replicas(client).await?),
            ..NewQueue::default()
        };
        queue::create(client, &new).await?;
        TopicWriter::new(client, topic.clone(), None, Acks::All).await?.write(shop::emails(now_ms())).await?;
        let consumer = ShareConsumer::new(client.config().clone(), ShareOptions::new(QUEUE.to_owned(), topic));
        Ok(Self { consumer, telemetry: Telemetry::new(client.config().clone(), Role::Worker) })
    }

    pub(super) async fn run(self) {
        tokio::join!(self.work(), self.telemetry.run());
    }

    async fn work(&self) {
        loop {
            if let Err(error) = self.take_jobs().await {
                tracing::info!(group = QUEUE, %error, "the demo cannot take jobs; retrying");
                sleep(COMMIT_INTERVAL).await;
            }
        }
    }

    async fn take_jobs(&self) -> Result<()> {
        let begun = Instant::now();
        let jobs = self.consumer.receive(DEMAND).await?;
        self.telemetry.count_request(begun, jobs.as_slice().len());
        let mut outcomes = Vec::new();
        for job in jobs.as_slice() {
            let fails = REJECTED_OFFSETS.contains(&job.receipt.offset);
            outcomes.push((job.receipt, if fails { AcknowledgeType::Reject } else { AcknowledgeType::Accept }));
        }
        jobs.claim(outcomes.len());
        for result in self.consumer.acknowledge(&outcomes).await {
            result?;
        }
        Ok(())
    }
}
