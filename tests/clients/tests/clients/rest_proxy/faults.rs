// SPDX-License-Identifier: Apache-2.0
//! The REST proxy loses nothing when proxies and brokers fail.

mod callers;
mod checkers;
mod kills;
mod planted;
mod producer;
mod relay;
