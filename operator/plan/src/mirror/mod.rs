// SPDX-License-Identifier: Apache-2.0
//! The decisions about a `Mirror`. `validate` converts the resource and its Secret to what the brokers store, `plan` compares
//! that with the brokers' description, `reconcile` sends the changes, and `status` reports the result.

mod plan;
pub mod reconcile;
pub mod status;
pub mod validate;

#[cfg(test)]
mod tests;
