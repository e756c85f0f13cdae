// SPDX-License-Identifier: Apache-2.0
//! Writes the records of topics to tables, exactly once.
