// SPDX-License-Identifier: Apache-2.0
//! Displays values that may be unknown, and the notices with which a page explains what is missing.
use maud::{Html, ToHtml, html};
use odradek_admin::overview::{BlockingTransaction, LagAccuracy, LagSource, LagTime, Rows, Since};

use crate::format;
use crate::html::{Tone, message, notice, time};

/// Seconds between updates of a page. Consumers commit at this interval by default.
pub(crate) const REFRESH_SECONDS: u32 = 5;

/// A value, or a dash if it is unknown.
pub(crate) fn optional(value: Option<impl ToHtml>) -> Html {
    html! { @if let Some(value) = value { (value) } @else { span.muted { (format::NONE) } } }
}

/// The sentences about what a page lacks; nothing if there are none.
pub(crate) fn missing(sentences: &[String]) -> Html {
    html! {
        @if !sentences.is_empty() {
            (notice(Tone::Neutral, html! { @for sentence in sentences { p { (sentence) } } }))
        }
    }
}

/// `2026-12-25 22:03:31 UTC or earlier`, to follow the word "since".
pub(crate) fn start(since: Since) -> Html {
    html! { (time(since.timestamp)) @if since.or_earlier { " or earlier" } }
}

/// The lag in time, with a word for how exact it is.
pub(crate) fn lag_time(time: Option<LagTime>) -> Html {
    optional(time.map(|LagTime { ms, source }| match source {
        LagSource::Record => html! { (format::duration(ms)) },
        LagSource::Estimate => html! { span.muted { "about " } (format::duration(ms.max(1000))) },
        LagSource::LowerBound => html! { span.muted { "at least " } (format::duration(ms)) },
    }))
}

/// The lag in records, with a word for how exact it is.
pub(crate) fn lag_records(lag: Option<i64>, accuracy: LagAccuracy) -> Html {
    optional(lag.map(|lag| html! { span.muted { (accuracy.prefix()) } (format::number(lag)) }))
}

/// A warning with the oldest of these transactions; nothing if there are none.
pub(crate) fn long_transactions(transactions: &[BlockingTransaction]) -> Html {
    let Some((oldest, others)) = transactions.split_first() else { return Html::default() };
    let content = html! {
        p {
            strong { (oldest.summary(format::now_ms())) }
            @if !others.is_empty() { span.muted { " (and " (format::count(others.len(), "newer transaction")) ")" } }
        }
        p { (message(&oldest.next_step())) }
    };
    notice(Tone::Warning, content)
}

/// The rows of a page, which counts from 1.
pub(crate) fn rows(page: Option<usize>, size: usize) -> Rows {
    Rows { skip: page.unwrap_or(1).saturating_sub(1).saturating_mul(size), limit: size }
}
