// SPDX-License-Identifier: Apache-2.0
//! Kafka Streams' own programs and the checks of their results, for both group protocols.

pub(crate) mod counts;
pub(crate) mod program;
pub(crate) mod smoke_test;
pub(crate) mod word_count;
