// SPDX-License-Identifier: Apache-2.0
//! Turns records into the rows of a table.
