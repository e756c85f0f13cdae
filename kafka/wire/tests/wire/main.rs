// SPDX-License-Identifier: Apache-2.0
//! Tests of all messages, also against other implementations, and of the client connection.

mod bodies;
mod client;
mod hostile;
mod java_differential;
mod kafka_protocol_differential;
mod round_trip;
