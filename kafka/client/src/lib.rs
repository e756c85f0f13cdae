// SPDX-License-Identifier: Apache-2.0
//! A client for Kafka-compatible clusters: topics, groups, transactions, a producer, a consumer and a share consumer.
//!
//! [`Client`] finds the broker for each request: any broker, the leader of a partition or the coordinator of a group
//! or a transactional id.
//! Requests that failed for a passing reason, such as an election, are repeated for a limited time. Each request has a
//! timeout, and each buffer a bound.
//!
//! [`ClientConfig`] has the addresses, [`Tls`] and [`Sasl`].
//!
//! Uses only Kafka's protocol, and HTTP for OAuth tokens and schema registries. Must not depend on a command line, on files, or on how a
//! broker works.

mod acls;
mod cluster;
mod connection;
mod consumer;
mod error;
mod group_member;
mod groups;
pub mod http;
mod isolation;
mod membership;
mod memory;
pub mod oauth;
mod offsets;
mod partition_client;
mod partitioner;
mod producer;
mod propagation;
mod retry;
mod sasl;
mod security_failure;
mod share_consumer;
mod share_offsets;
mod tls;
mod topic_writer;
mod topics;
mod transactions;
mod users;

pub use cluster::Client;
pub use connection::ClientConfig;
pub use consumer::{ConsumedRecord, Consumer, Fetched, LargeBatch, LeaderConnection, Skipped};
pub use error::{Error, Subject};
pub use group_member::{GroupMember, GroupProtocol, must_rejoin};
pub use groups::{Commit, Committer, GroupDescription, assigned_partitions};
pub use isolation::Isolation;
pub use membership::{HEARTBEAT_INTERVAL, Membership};
pub use memory::{RecordMemory, Reservation};
pub use oauth::TokenSource;
pub use odradek_security::sasl::ScramMechanism;
pub use offsets::Position;
pub use partition_client::PartitionClient;
pub use partitioner::partition_of;
pub use producer::{Acks, Delivery, NewRecord, Producer, ProducerOptions, Write, WriteError, Written};
pub use sasl::Sasl;
pub use security_failure::SecurityFailure;
pub use share_consumer::{AcknowledgeError, Demand, Job, Jobs, Receipt, RetainBatches, ShareConsumer, ShareOptions};
pub use tls::{InvalidTls, Tls};
pub use topic_writer::{TopicWriter, WrittenRange};
pub use topics::NewTopic;
pub use transactions::{OPEN_STATES, OpenTransaction};
