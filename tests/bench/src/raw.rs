// SPDX-License-Identifier: Apache-2.0
//! A load generator that sends prepared Produce requests and checks each response. Unlike with a client library, the size
//! of a batch does not depend on the speed of the broker, so all brokers get the same bytes.

pub(crate) mod batch;
pub(crate) mod connection;
pub(crate) mod consumer;
pub(crate) mod fetch;
pub(crate) mod messages;
pub(crate) mod producers;
pub(crate) mod settings;
pub(crate) mod sockets;
pub(crate) mod topic;
