// SPDX-License-Identifier: Apache-2.0
//! Converts keys and values to and from JSON. Schemas are requested from the registry with the caller's account.

mod converter;
mod format;
mod json;
mod renderer;

pub(crate) use converter::Converter;
pub(crate) use format::Format;
pub(crate) use json::{JsonReader, check_json, described_type, read_json};
pub(crate) use renderer::{Output, RenderedRecord, Renderer, render_without_schema};
