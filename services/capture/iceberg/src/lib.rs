// SPDX-License-Identifier: Apache-2.0
//! Reads and changes Apache Iceberg tables.
