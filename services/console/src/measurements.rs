// SPDX-License-Identifier: Apache-2.0
//! Values that can be unknown, and what a page says about those that are missing.
use maud::{Markup, Render, html};
use odradek_admin::overview::{Rows, Since};

use crate::format;
use crate::html::{Tone, notice, time};

/// Seconds between updates of a page. Consumers commit at this interval by default.
pub(crate) const REFRESH_SECONDS: u32 = 5;

/// A value, or a dash if it is unknown.
pub(crate) fn optional(value: Option<impl Render>) -> Markup {
    html! { @if let Some(value) = value { (value) } @else { span.muted { (format::NONE) } } }
}

/// The sentences about what a page lacks; nothing if there are none.
pub(crate) fn missing(sentences: &[String]) -> Markup {
    html! {
        @if !sentences.is_empty() {
            (notice(Tone::Neutral, html! { @for sentence in sentences { p { (sentence) } } }))
        }
    }
}

/// `2026-12-25 22:03:31 UTC or earlier`, to follow the word "since".
pub(crate) fn start(since: Since) -> Markup {
    html! { (time(since.timestamp)) @if since.or_earlier { " or earlier" } }
}

/// The rows of a page, which counts from 1.
pub(crate) fn rows(page: Option<usize>, size: usize) -> Rows {
    Rows { skip: page.unwrap_or(1).saturating_sub(1).saturating_mul(size), limit: size }
}
