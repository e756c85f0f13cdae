// SPDX-License-Identifier: Apache-2.0
//! Tests of the Leases, on a real API server and on a fake one.

#![allow(clippy::unwrap_used)]

mod api_server;
mod responses;
