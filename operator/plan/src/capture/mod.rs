// SPDX-License-Identifier: Apache-2.0
//! Decisions about a `Capture`: validate -> secrets -> build -> report -> status. Does no I/O.

mod advice;
mod arguments;
pub mod build;
pub mod report;
pub mod secrets;
pub mod status;
pub mod validate;
