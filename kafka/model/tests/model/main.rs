// SPDX-License-Identifier: Apache-2.0
//! Compares the settings with Kafka's and with the documentation.

mod kafka_ranges;
mod settings_page;
mod share_settings;
