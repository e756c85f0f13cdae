// SPDX-License-Identifier: Apache-2.0
//! An asynchronous client for Kafka-compatible clusters. It administers topics, groups and transactions, and provides a
//! producer, a consumer and a share consumer.
//!
//! The command line, the operator and the HTTP services use it. Start reading at [`ClientConfig`], which holds the
//! broker addresses and the [`Tls`] and [`Sasl`] settings, and then [`Client`].
//!
//! The client routes each request to the right broker: any broker, the leader of a partition, or the coordinator of a
//! group or a transactional id. A request that fails for a transient reason, such as a leader election, is retried for
//! a limited time. Every request has a timeout, and every buffer is bounded. A hung broker delays a request by
//! seconds, not by its timeout: `docs/design/hung-brokers.md` explains how.
//!
//! The crate uses only Kafka's protocol, plus HTTP for OAuth tokens. It must not depend on a command line, on files,
//! or on how a broker works internally.

mod acls;
mod cluster;
mod connection;
mod consumer;
mod error;
mod group_member;
mod groups;
mod hedging;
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
pub use connection::{ClientConfig, Connection};
pub use consumer::{BucketWait, ConsumedRecord, Consumer, Fetched, LargeBatch, LeaderConnection, Skipped};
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
pub use producer::{Acks, Delivery, NewRecord, PlantedBug, Producer, ProducerOptions, Write, WriteError, Written};
pub use sasl::{LoginIdentity, Sasl};
pub use security_failure::SecurityFailure;
pub use share_consumer::{AcknowledgeError, Demand, Job, Jobs, Receipt, RetainBatches, ShareConsumer, ShareOptions};
pub use tls::{InvalidTls, Tls};
pub use topic_writer::{TopicWriter, WrittenRange};
pub use topics::NewTopic;
pub use transactions::{OPEN_STATES, OpenTransaction};
