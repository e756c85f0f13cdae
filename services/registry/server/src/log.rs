// SPDX-License-Identifier: Apache-2.0
//! This instance's view of the topic that stores the schemas. One task replays the topic, and another looks up its end
//! offset.

mod monitor;
mod reader;
mod state;

use std::sync::Arc;

use odradek_client::ClientConfig;
use odradek_model::TopicName;
use tokio::sync::watch;

use crate::brokers::Brokers;
pub(crate) use state::{ACCOUNT_HEADER, LEADER_HEADER, Log};

/// Starts the tasks. They connect to the brokers with the first [`Log::catch_up`].
pub(crate) fn start(topic: TopicName, cluster: &watch::Receiver<ClientConfig>) -> Arc<Log> {
    let log = Arc::new(Log::new(topic));
    tokio::spawn(monitor::run(Arc::clone(&log), Brokers::new(cluster.clone())));
    tokio::spawn(reader::run(Arc::clone(&log), Brokers::new(cluster.clone())));
    log
}
