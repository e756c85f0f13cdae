// SPDX-License-Identifier: Apache-2.0
//! A line chart of one quantity over time. Only the lines are SVG, which stretches to any width; the labels are HTML,
//! so they keep their size. A sentence and a table have the same information as text.
use std::fmt::Write as _;

use maud::{Html, ToHtml, html};

use crate::format;
use crate::history::Curve;
use crate::html::{Column, Table};

/// Size of the coordinate system.
const WIDTH: i64 = 1000;
const HEIGHT: f64 = 100.0;
/// Rows of the table: one for each two hours of a day.
const TABLE_ROWS: i64 = 12;

/// What a chart measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Records,
    RecordsPerSecond,
    BytesPerSecond,
    Milliseconds,
    MultipleOfMean,
}

impl Unit {
    fn format(self, value: f64) -> String {
        match self {
            Self::Records => format::number(value.round() as i64),
            Self::RecordsPerSecond => format::rate(value).trim_end_matches(".0").to_owned(),
            Self::BytesPerSecond => format::bytes(value.round() as i64),
            Self::MultipleOfMean => format::multiple(value),
            Self::Milliseconds => format::duration(value.round() as i64),
        }
    }

    /// The top of the axis: a round value that is at least `largest`, and whose half is round too.
    fn axis_top(self, largest: f64) -> f64 {
        const SECONDS: [f64; 15] =
            [2., 10., 30., 60., 120., 240., 600., 1200., 1800., 3600., 7200., 14_400., 21_600., 43_200., 86_400.];
        let round = |amount: f64| {
            let tops = (0..20).flat_map(|power| [2.0, 4.0, 6.0, 10.0].map(|factor| factor * 10_f64.powi(power)));
            tops.into_iter().find(|top| *top >= amount).unwrap_or(amount)
        };
        match self {
            Self::Milliseconds => {
                let seconds = SECONDS.into_iter().find(|seconds| seconds * 1000.0 >= largest);
                1000.0 * seconds.unwrap_or_else(|| 86_400.0 * round(largest / 86_400_000.0))
            }
            Self::BytesPerSecond => largest.max(2.0).log2().ceil().exp2(),
            Self::Records | Self::RecordsPerSecond | Self::MultipleOfMean => round(largest),
        }
    }
}

/// The values of the `span_ms` before `now`.
#[derive(Debug)]
pub(crate) struct Chart<'a> {
    /// Id of the element, unique in its page.
    pub(crate) id: &'a str,
    pub(crate) title: &'a str,
    pub(crate) unit: Unit,
    pub(crate) curve: Curve,
    pub(crate) now: i64,
    pub(crate) span_ms: i64,
}

impl Chart<'_> {
    /// Adds the current value, if there is one.
    pub(crate) fn ending_with(mut self, value: Option<f64>) -> Self {
        self.curve.points.extend(value.map(|value| (self.now, value)));
        self
    }

    /// The line, and the area below it. Both are interrupted where more than one sample is missing.
    fn paths(&self, top: f64) -> (String, String) {
        let (mut line, mut area) = (String::new(), String::new());
        for run in self.curve.points.chunk_by(|one, next| next.0 - one.0 <= 2 * self.curve.step_ms) {
            let mut points = String::new();
            for (time, value) in run {
                let _ = write!(points, " {},{:.1}", self.x(*time), HEIGHT - value / top * HEIGHT);
            }
            // `h0` draws a single value as a dot.
            let _ = write!(line, "M{points}h0");
            let _ = write!(area, "M{},{HEIGHT}{points}V{HEIGHT}z", self.x(run[0].0));
        }
        (line, area)
    }

    /// For `charts.js`: the position, the time and the text of each value.
    fn points(&self) -> String {
        let point = |&(time, value): &(i64, f64)| (self.x(time), time, self.unit.format(value));
        serde_json::to_string(&self.curve.points.iter().map(point).collect::<Vec<_>>()).unwrap_or_default()
    }

    fn x(&self, time: i64) -> i64 {
        WIDTH - (self.now - time) * WIDTH / self.span_ms
    }

    fn description(&self) -> String {
        let Self { title, unit, .. } = self;
        let span = format::duration(self.span_ms);
        let points = &self.curve.points;
        let (Some(first), Some(last)) = (points.first(), points.last()) else {
            return format!("{title}: no values in the last {span}.");
        };
        let highest = points.iter().fold(first, |highest, point| if point.1 > highest.1 { point } else { highest });
        let [first, last, highest] =
            [first, last, highest].map(|(time, value)| format!("{} at {} UTC", unit.format(*value), clock(*time)));
        format!("{title} in the last {span}: from {first} to {last}. The highest value is {highest}.")
    }

    /// The highest value in each of equal parts of the span, the latest first.
    fn table(&self) -> Table<'_> {
        let part = |time: i64| ((self.now - time) * TABLE_ROWS / self.span_ms).min(TABLE_ROWS - 1);
        let parts = self.curve.points.chunk_by(|one, next| part(one.0) == part(next.0)).rev();
        Table::new(self.title, [Column::text("From"), Column::number("Highest value")]).rows(parts.map(|points| {
            let highest = points.iter().map(|(_, value)| *value).fold(0.0, f64::max);
            [local_clock(points[0].0), html! { (self.unit.format(highest)) }]
        }))
    }
}

impl ToHtml for Chart<'_> {
    fn append_html_to(&self, output: &mut maud::Output) {
        let top = self.unit.axis_top(self.curve.points.iter().map(|(_, value)| *value).fold(0.0, f64::max));
        let (line, area) = self.paths(top);
        output.push(html! {
            figure.chart id=(self.id) {
                figcaption { (self.title) span.readout {} }
                div.plot role="img" aria-label=(self.description()) {
                    div.y { @for value in [top, top / 2.0, 0.0] { span { (self.unit.format(value)) } } }
                    svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" aria-hidden="true"
                        data-points=(self.points()) {
                        path.grid d={ "M0,0H" (WIDTH) "M0," (HEIGHT / 2.0) "H" (WIDTH) "M0," (HEIGHT) "H" (WIDTH) } {}
                        path.area d=(area) {}
                        path.line d=(line) {}
                        path.cursor {}
                    }
                    div.x { @for age in [self.span_ms, self.span_ms / 2, 0] { (local_clock(self.now - age)) } }
                }
                @if self.curve.points.is_empty() {
                    p.hint { "No values yet. The console takes a sample every 30 s." }
                } @else {
                    details id={ (self.id) "-values" } { summary { "Values" } (self.table()) }
                }
            }
        });
    }
}

fn local_clock(unix_ms: i64) -> Html {
    html! { time datetime=[format::rfc3339(unix_ms)] data-form="clock" { (clock(unix_ms)) " UTC" } }
}

/// Hours and minutes in UTC.
fn clock(unix_ms: i64) -> String {
    let minutes = unix_ms.div_euclid(60_000).rem_euclid(24 * 60);
    format!("{:02}:{:02}", minutes / 60, minutes % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(points: &[(i64, f64)]) -> Chart<'static> {
        let curve = Curve { step_ms: 30_000, points: points.to_vec() };
        Chart { id: "lag", title: "Lag", unit: Unit::Records, curve, now: 600_000, span_ms: 600_000 }
    }

    #[test]
    fn the_line_is_interrupted_where_samples_are_missing() {
        let (line, area) = chart(&[(0, 0.0), (30_000, 5.0), (300_000, 10.0)]).ending_with(Some(2.0)).paths(10.0);
        assert_eq!(line, "M 0,100.0 50,50.0h0M 500,0.0h0M 1000,80.0h0");
        assert!(area.starts_with("M0,100 0,100.0 50,50.0V100zM500,100"), "{area}");
    }

    #[test]
    fn the_axis_ends_at_a_round_value() {
        assert_eq!([0.0, 2.0, 7.0, 1204.0].map(|value| Unit::Records.axis_top(value) as i64), [2, 2, 10, 2000]);
        let label = |value| Unit::Milliseconds.format(Unit::Milliseconds.axis_top(value));
        assert_eq!([0.0, 61e3, 3e6, 9e7, 4e8].map(label), ["2 s", "2 min", "1 h", "2 d", "6 d"]);
    }

    #[test]
    fn the_text_has_the_first_the_last_and_the_highest_value() {
        let chart = chart(&[(0, 3.0), (30_000, 4.0), (120_000, 1204.0), (600_000, 7.0)]);
        assert_eq!(
            chart.description(),
            "Lag in the last 10 min: from 3 at 00:00 UTC to 7 at 00:10 UTC. The highest value is 1,204 at 00:02 UTC."
        );
        assert_eq!(chart.table().to_html().into_string().matches("scope=\"row\"").count(), 3);
    }

    #[test]
    fn a_chart_without_values_says_so() {
        let text = chart(&[]).to_html().into_string();
        assert!(text.contains("Lag: no values in the last 10 min.") && !text.contains("NaN"), "{text}");
    }
}
