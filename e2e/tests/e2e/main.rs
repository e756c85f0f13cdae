// SPDX-License-Identifier: Apache-2.0
//! Tests of the test environments and of the set-up scripts. `make e2e` runs the ignored ones, which need root.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod control_plane;
mod setup;
mod site;
mod teardown;
