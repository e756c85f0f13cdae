// SPDX-License-Identifier: Apache-2.0
//! Draws bar charts as SVG. Each row has its own linear scale from zero. Pure functions.

use crate::figures::{Measure, median, rounded};
use crate::report::Report;

// Positions in pixels. GitHub shows a README about 840 wide.
const WIDTH: usize = 840;
const MARGIN: usize = 24;
const HEAD_HEIGHT: usize = 76;
const ROW_HEIGHT: usize = 54;
const BARS_LEFT: f64 = 300.0;
/// Leaves space for the longest value with its remarks, and for the ratio.
const MAX_BAR_WIDTH: f64 = 270.0;

/// The chart has its own background, since the theme of a page may differ from that of the browser.
const STYLE: &str = "
svg { font: 13px -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif; fill: #1f2328 }
.card { fill: #ffffff; stroke: #d1d9e0 } .rule { stroke: #e6eaef } .note { fill: #59636e; font-size: 12px }
.title { font-size: 17px; font-weight: 600 } .name { font-weight: 600 } .ratio { font-size: 16px; font-weight: 600 }
.odradek { fill: #0969da } .kafka { fill: #afb8c1 } .floor { fill: #e08600 } .worse { fill: #cf222e }
@media (prefers-color-scheme: dark) {
svg { fill: #f0f6fc } .card { fill: #0d1117; stroke: #3d444d } .rule { stroke: #262c36 } .note { fill: #9198a1 }
.odradek { fill: #4493f8 } .kafka { fill: #656c76 } .floor { fill: #ffc14d } .worse { fill: #ff7b72 }
}
";

/// The key of a measure, and the two lines of its label: plain text of at most 33 and 42 characters.
pub(super) type Row = (&'static str, &'static str, &'static str);

pub(super) struct Chart {
    /// Its name in `docs/images`.
    pub(super) file: &'static str,
    pub(super) title: &'static str,
    pub(super) rows: &'static [Row],
}

impl Chart {
    /// The rows that were measured; `None` if there is none.
    fn measured<'a>(&self, report: &'a Report) -> Option<Vec<(Row, &'a Measure)>> {
        let rows: Vec<_> = self.rows.iter().filter_map(|row| Some((*row, report.find(row.0)?.1))).collect();
        (!rows.is_empty()).then_some(rows)
    }

    /// The picture in Markdown. Its alternative text has the figures.
    pub(super) fn link(&self, report: &Report, folder: &str) -> Option<String> {
        let sentence = |((_, name, detail), measure): (Row, &Measure)| {
            let [odradek, kafka] = [&measure.odradek, &measure.kafka].map(|values| amount(values, &measure.unit));
            format!("{name} ({detail}): {odradek}, Kafka {kafka}.")
        };
        let sentences: Vec<String> = self.measured(report)?.into_iter().map(sentence).collect();
        Some(format!("![{}]({folder}/{})", sentences.join(" "), self.file))
    }

    pub(super) fn draw(&self, report: &Report) -> Option<String> {
        let rows = self.measured(report)?;
        let height = HEAD_HEIGHT + rows.len() * ROW_HEIGHT + 8;
        let mut elements = vec![
            format!(
                r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}">"#
            ),
            "<!-- SPDX-License-Identifier: Apache-2.0. Drawn by `make bench`. -->".to_owned(),
            format!("<title>{}</title>\n<style>{STYLE}</style>", self.title),
            format!(r#"<rect class="card" x="0.5" y="0.5" width="{}" height="{}" rx="8"/>"#, WIDTH - 1, height - 1),
            text("title", MARGIN as f64, 36, self.title),
            text("note", MARGIN as f64, 62, "Shorter is better; a scale for each row"),
            right_aligned("note", 62, "Odradek ÷ Kafka"),
            rectangle("odradek", BARS_LEFT, 52, 12.0, 12),
            text("note", BARS_LEFT + 18.0, 62, "Odradek"),
            rectangle("kafka", BARS_LEFT + 86.0, 52, 12.0, 12),
            text("note", BARS_LEFT + 104.0, 62, "Apache Kafka"),
        ];
        if rows.iter().any(|(_, measure)| !measure.floor.is_empty()) {
            elements.push(rectangle("floor", BARS_LEFT + 202.0, 50, 3.0, 16));
            elements.push(text("note", BARS_LEFT + 211.0, 62, "floor: a minimal loop"));
        }
        for (number, (row, measure)) in rows.into_iter().enumerate() {
            elements.extend(draw_row(row, measure, HEAD_HEIGHT + number * ROW_HEIGHT));
        }
        Some(elements.join("\n") + "\n</svg>\n")
    }
}

fn draw_row((_, name, detail): Row, measure: &Measure, top: usize) -> Vec<String> {
    let medians = [&measure.odradek, &measure.kafka, &measure.floor].map(|values| median(values));
    let largest = medians.into_iter().flatten().fold(f64::MIN_POSITIVE, f64::max);
    let [odradek, kafka, floor] =
        medians.map(|value| value.map_or(0.0, |value| (value / largest * MAX_BAR_WIDTH).max(1.0)));
    let mut elements = vec![
        format!(r#"<path class="rule" d="M{MARGIN} {top}.5H{}"/>"#, WIDTH - MARGIN),
        text("name", MARGIN as f64, top + 23, name),
        text("note", MARGIN as f64, top + 41, detail),
        rectangle("odradek", BARS_LEFT, top + 11, odradek, 14),
        text("name", BARS_LEFT + odradek.max(floor) + 8.0, top + 23, &amount(&measure.odradek, &measure.unit)),
        rectangle("kafka", BARS_LEFT, top + 30, kafka, 14),
        text("note", BARS_LEFT + kafka + 8.0, top + 41, &kafka_label(measure)),
    ];
    if !measure.floor.is_empty() {
        elements.push(rectangle("floor", BARS_LEFT + floor - 1.5, top + 8, 3.0, 20));
    }
    if let Some(ratio) = measure.ratio_to(&measure.kafka) {
        let is_more_better = measure.unit == "1/s";
        let class = if (ratio > 1.0) == is_more_better { "ratio odradek" } else { "ratio worse" };
        let decimals = if ratio < 0.1 { 3 } else { 2 };
        elements.push(right_aligned(class, top + 33, &format!("{ratio:.decimals$}")));
    }
    elements
}

fn kafka_label(measure: &Measure) -> String {
    let (label, warm_ups) = (amount(&measure.kafka, &measure.unit), &measure.kafka_warm_ups);
    match median(&warm_ups.cold) {
        _ if warm_ups.unstable > 0 => format!("{label} (not stable)"),
        Some(cold) => format!("{label} (cold: {})", rounded(cold)),
        None if warm_ups.seconds.is_empty() && !measure.kafka.is_empty() => format!("{label} (not warmed)"),
        None => label,
    }
}

fn amount(values: &[f64], unit: &str) -> String {
    let unit = if unit == "1/s" { "a second" } else { unit };
    median(values).map_or_else(|| "not measured".to_owned(), |value| format!("{} {unit}", rounded(value)))
}

fn rectangle(class: &str, left: f64, top: usize, width: f64, height: usize) -> String {
    format!(r#"<rect class="{class}" x="{left:.1}" y="{top}" width="{width:.1}" height="{height}" rx="2"/>"#)
}

fn text(class: &str, left: f64, baseline: usize, text: &str) -> String {
    format!(r#"<text class="{class}" x="{left:.1}" y="{baseline}">{text}</text>"#)
}

fn right_aligned(class: &str, baseline: usize, text: &str) -> String {
    format!(r#"<text class="{class}" x="{}" y="{baseline}" text-anchor="end">{text}</text>"#, WIDTH - MARGIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_proportional_and_a_loss_is_marked() {
        let draw = |measure: &Measure| draw_row(("", "", ""), measure, 0).concat();
        let measure = Measure::new("", "s").of(&[3.0], &[1.0], |value| *value);
        for part in [r#"y="11" width="270.0""#, r#"y="30" width="90.0""#, "worse", "1 s (not warmed)"] {
            assert!(draw(&measure).contains(part), "{part}");
        }
        assert!(!draw(&Measure { unit: "1/s".to_owned(), ..measure }).contains("worse"));
    }
}
