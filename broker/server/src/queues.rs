// SPDX-License-Identifier: Apache-2.0
//! Runs queues, which Kafka calls share groups (KIP-932).
pub mod calls;
pub mod client;
pub(crate) mod leader;
