// SPDX-License-Identifier: Apache-2.0
//! `odradek capture`: writes topics to Iceberg tables or plain files with `odradek-capture`.
//!
//! The options exist in every build. The code that uses them needs the Cargo feature `capture`, which `make run` leaves out to
//! shorten the first build.
#[cfg_attr(not(feature = "capture"), expect(dead_code, reason = "only the feature reads the options"))]
mod arguments;
#[cfg(feature = "capture")]
mod catalog;
#[cfg(not(feature = "capture"))]
mod missing;
#[cfg(feature = "capture")]
mod start;

pub(crate) use arguments::{Arguments, CapturedTopic};
#[cfg(not(feature = "capture"))]
pub(crate) use missing::{check_topics, run, start_local};
#[cfg(feature = "capture")]
pub(crate) use start::{check_topics, run, start_local};
