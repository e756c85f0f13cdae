// SPDX-License-Identifier: Apache-2.0
//! Measured values, their medians and extremes, and the goals. Pure functions.

use serde::{Deserialize, Serialize};
use std::fmt::{Display, Formatter};
use std::time::Duration;

/// A goal for Odradek.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Goal {
    /// The median is at most this.
    MedianAtMost(f64),
    /// Nine of ten values are at most this.
    NinetiethAtMost(f64),
    /// Every value is at most this.
    EveryAtMost(f64),
    /// The median is at least this.
    MedianAtLeast(f64),
    /// The median is at most this share of Apache Kafka's.
    MedianAtMostOfKafka(f64),
    /// The median is at least this multiple of Apache Kafka's.
    MedianAtLeastOfKafka(f64),
    /// The median is at most this multiple of the floor.
    MedianAtMostOfFloor(f64),
    /// The median is at most this share of Apache Kafka's, or at most this multiple of the floor.
    MedianAtMostOfEither { kafka: f64, floor: f64 },
}

/// Median and extremes of the values of one figure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    /// Nine of ten values are at most this one.
    ninetieth: f64,
    min: f64,
    max: f64,
    count: usize,
}

impl Spread {
    pub(crate) fn of(values: &[f64]) -> Option<Self> {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let (first, last) = (*sorted.first()?, *sorted.last()?);
        let count = sorted.len();
        let median = f64::midpoint(sorted[(count - 1) / 2], sorted[count / 2]);
        // The nearest rank: the ninth of ten.
        let ninetieth = sorted[(count * 9).div_ceil(10) - 1];
        Some(Self { median, ninetieth, min: first, max: last, count })
    }
}

impl Display for Spread {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        let [median, min, max] = [self.median, self.min, self.max].map(rounded);
        match self.count {
            1 => write!(formatter, "{median} (1 run)"),
            count => write!(formatter, "{median} ({min} to {max}, {count} runs)"),
        }
    }
}

/// `None` without values.
pub(crate) fn median(values: &[f64]) -> Option<f64> {
    Spread::of(values).map(|spread| spread.median)
}

/// The nearest rank among sorted latencies, of which there must be at least one.
pub(crate) fn percentile_milliseconds(sorted: &[Duration], percent: usize) -> f64 {
    sorted[(sorted.len() * percent).div_ceil(100) - 1].as_secs_f64() * 1e3
}

/// A value with three significant digits or as a whole number, and with commas between thousands.
pub(crate) fn rounded(value: f64) -> String {
    let decimals = (2.0 - value.abs().log10().floor()).clamp(0.0, 4.0) as usize;
    let mut text = format!("{value:.decimals$}");
    if decimals > 0 {
        return text.trim_end_matches('0').trim_end_matches('.').to_owned();
    }
    for position in (1 + usize::from(value < 0.0)..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(position, ',');
    }
    text
}

/// The result of a warm-up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WarmUp {
    /// The cost of the first round.
    pub(crate) cold: f64,
    pub(crate) seconds: f64,
    pub(crate) is_stable: bool,
}

/// The warm-ups of one product before the runs of one figure.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct WarmUps {
    /// Empty if the product was not warmed.
    pub(crate) seconds: Vec<f64>,
    /// How many of them ended before the cost was stable.
    pub(crate) unstable: usize,
    /// The figure in each first round; empty if the rounds measure another one.
    pub(crate) cold: Vec<f64>,
}

impl WarmUps {
    fn of<R>(runs: &[R], warm_up: impl Fn(&R) -> WarmUp) -> Self {
        Self {
            seconds: runs.iter().map(|run| warm_up(run).seconds).collect(),
            unstable: runs.iter().filter(|run| !warm_up(run).is_stable).count(),
            cold: Vec::new(),
        }
    }

    fn duration(&self) -> Option<String> {
        let remark = if self.unstable > 0 { " (**not stable**)" } else { "" };
        median(&self.seconds).map(|seconds| format!("{seconds:.0} s{remark}"))
    }
}

/// The values of one figure.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Measure {
    pub(crate) name: String,
    /// Charts and the sizing guide find the figure by it.
    pub(crate) key: Option<String>,
    pub(crate) unit: String,
    /// One value for each run.
    pub(crate) odradek: Vec<f64>,
    /// Empty if Apache Kafka was not measured.
    pub(crate) kafka: Vec<f64>,
    /// The same figure of a minimal loop; empty if there is none.
    pub(crate) floor: Vec<f64>,
    pub(crate) odradek_warm_ups: WarmUps,
    pub(crate) kafka_warm_ups: WarmUps,
    /// Empty for figures that only explain others.
    pub(crate) goals: Vec<Goal>,
}

/// One figure of each run. JSON has no number for the result of a division by zero, so such a run has no value.
fn values<R>(runs: &[R], figure: impl Fn(&R) -> f64) -> Vec<f64> {
    runs.iter().map(figure).filter(|value| value.is_finite()).collect()
}

impl Measure {
    pub(crate) fn new(name: impl Into<String>, unit: &'static str) -> Self {
        Self { name: name.into(), unit: unit.to_owned(), ..Self::default() }
    }

    pub(crate) fn with_key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    pub(crate) fn with_goal(mut self, goal: Goal) -> Self {
        self.goals.push(goal);
        self
    }

    pub(crate) fn with_floor<R>(mut self, runs: &[R], floor: impl Fn(&R) -> f64) -> Self {
        self.floor = values(runs, floor);
        self
    }

    /// Sets the values: one figure of each run.
    pub(crate) fn of<R>(mut self, odradek: &[R], kafka: &[R], figure: impl Fn(&R) -> f64) -> Self {
        (self.odradek, self.kafka) = (values(odradek, &figure), values(kafka, &figure));
        self
    }

    /// Sets the warm-up that came before each run.
    pub(crate) fn after<R>(mut self, odradek: &[R], kafka: &[R], warm_up: impl Fn(&R) -> WarmUp) -> Self {
        (self.odradek_warm_ups, self.kafka_warm_ups) = (WarmUps::of(odradek, &warm_up), WarmUps::of(kafka, &warm_up));
        self
    }

    /// As [`Measure::after`], for a warm-up whose cost is this figure. Also sets the cold figure.
    pub(crate) fn warmed<R>(mut self, odradek: &[R], kafka: &[R], warm_up: impl Fn(&R) -> WarmUp) -> Self {
        self = self.after(odradek, kafka, &warm_up);
        self.odradek_warm_ups.cold = values(odradek, |run| warm_up(run).cold);
        self.kafka_warm_ups.cold = values(kafka, |run| warm_up(run).cold);
        self
    }

    /// Odradek's median over that of `others`.
    pub(crate) fn ratio_to(&self, others: &[f64]) -> Option<f64> {
        Some(median(&self.odradek)? / median(others)?).filter(|ratio| ratio.is_finite())
    }

    /// The value that a goal is about; `None` if it was not measured.
    fn reached(&self, goal: Goal) -> Option<f64> {
        let spread = Spread::of(&self.odradek)?;
        match goal {
            Goal::MedianAtMost(_) | Goal::MedianAtLeast(_) => Some(spread.median),
            Goal::NinetiethAtMost(_) => Some(spread.ninetieth),
            Goal::EveryAtMost(_) => Some(spread.max),
            Goal::MedianAtMostOfKafka(_) | Goal::MedianAtLeastOfKafka(_) => self.ratio_to(&self.kafka),
            Goal::MedianAtMostOfFloor(_) => self.ratio_to(&self.floor),
            Goal::MedianAtMostOfEither { .. } => self.ratio_to(&self.kafka).or(self.ratio_to(&self.floor)),
        }
    }

    /// The values that a goal is about, as text; `None` if none was measured.
    pub(crate) fn describe_reached(&self, goal: Goal) -> Option<String> {
        let value = self.reached(goal)?;
        if !matches!(goal, Goal::MedianAtMostOfEither { .. }) {
            return Some(rounded(value));
        }
        let ratios = [(&self.kafka, "Kafka"), (&self.floor, "floor")].into_iter();
        let ratios = ratios.filter_map(|(values, name)| Some(format!("{} × {name}", rounded(self.ratio_to(values)?))));
        Some(ratios.collect::<Vec<_>>().join(", "))
    }

    pub(crate) fn meets(&self, goal: Goal) -> bool {
        self.reached(goal).is_some_and(|value| match goal {
            Goal::MedianAtLeast(least) | Goal::MedianAtLeastOfKafka(least) => value >= least,
            Goal::MedianAtMost(most)
            | Goal::NinetiethAtMost(most)
            | Goal::EveryAtMost(most)
            | Goal::MedianAtMostOfKafka(most)
            | Goal::MedianAtMostOfFloor(most) => value <= most,
            Goal::MedianAtMostOfEither { kafka, floor } => {
                self.meets(Goal::MedianAtMostOfKafka(kafka)) || self.meets(Goal::MedianAtMostOfFloor(floor))
            }
        })
    }

    pub(crate) fn all_met(&self) -> bool {
        self.goals.iter().all(|goal| self.meets(*goal))
    }

    pub(crate) fn describe(&self, goal: Goal) -> String {
        let unit = &self.unit;
        match goal {
            Goal::MedianAtMost(most) => format!("≤ {most} {unit}"),
            Goal::NinetiethAtMost(most) => format!("9 of 10 ≤ {most} {unit}"),
            Goal::EveryAtMost(most) => format!("each ≤ {most} {unit}"),
            Goal::MedianAtLeast(least) => format!("≥ {least} {unit}"),
            Goal::MedianAtMostOfKafka(most) => format!("≤ {most} × Kafka"),
            Goal::MedianAtLeastOfKafka(least) => format!("≥ {least} × Kafka"),
            Goal::MedianAtMostOfFloor(most) => format!("≤ {most} × floor"),
            Goal::MedianAtMostOfEither { kafka, floor } => format!("≤ {kafka} × Kafka or {floor} × floor"),
        }
    }

    /// One for each of [`COLUMNS`]; empty without a value.
    fn cells(&self) -> [String; COLUMNS.len()] {
        let spread = |values: &[f64]| Spread::of(values).map_or_default(|spread| spread.to_string());
        let of_both =
            |cell: fn(&WarmUps) -> Option<String>| match [&self.odradek_warm_ups, &self.kafka_warm_ups].map(cell) {
                [None, None] => String::new(),
                both => both.map(|text| text.unwrap_or_else(|| "–".to_owned())).join("; "),
            };
        let verdict = |goal: &Goal| match self.describe_reached(*goal) {
            Some(value) => format!("{} ({value})", if self.meets(*goal) { "yes" } else { "**no**" }),
            None => "not measured".to_owned(),
        };
        [
            self.name.clone(),
            self.unit.clone(),
            spread(&self.odradek),
            spread(&self.kafka),
            self.ratio_to(&self.kafka).map_or_default(rounded),
            spread(&self.floor),
            self.goals.iter().map(|goal| self.describe(*goal)).collect::<Vec<_>>().join(", "),
            self.goals.iter().map(verdict).collect::<Vec<_>>().join(", "),
            of_both(|warm_ups| median(&warm_ups.cold).map(rounded)),
            of_both(WarmUps::duration),
        ]
    }
}

const COLUMNS: [&str; 10] = [
    "median (min to max)",
    "unit",
    "Odradek",
    "Apache Kafka",
    "ratio",
    "floor",
    "goal",
    "met",
    "cold: Odradek; Kafka",
    "warm-up: Odradek; Kafka",
];

/// A table in Markdown, without the columns that no measure has.
pub(crate) fn table(measures: &[Measure]) -> String {
    let rows: Vec<_> = measures.iter().map(Measure::cells).collect();
    let used: Vec<usize> =
        (0..COLUMNS.len()).filter(|column| rows.iter().any(|row| !row[*column].is_empty())).collect();
    let head = [COLUMNS.map(str::to_owned), COLUMNS.map(|_| "--".to_owned())];
    let lines = head.iter().chain(&rows).map(|row| {
        let cells: Vec<&str> = used.iter().map(|column| row[*column].as_str()).collect();
        format!("| {} |", cells.join(" | "))
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measure(odradek: &[f64], kafka: &[f64], goal: Goal) -> Measure {
        Measure::new("gap", "s").with_goal(goal).of(odradek, kafka, |value| *value).with_floor(&[2.75], |value| *value)
    }

    #[test]
    fn a_spread_of_even_and_odd_counts() {
        let odd = Spread::of(&[3.0, 1.0, 2.0]).unwrap();
        assert_eq!((odd.median, odd.ninetieth, odd.min, odd.max), (2.0, 3.0, 1.0, 3.0));
        let ten: Vec<f64> = (1..=10).map(f64::from).collect();
        let even = Spread::of(&ten).unwrap();
        assert_eq!((even.median, even.ninetieth, even.max), (5.5, 9.0, 10.0));
        assert_eq!(Spread::of(&[]), None);
    }

    #[test]
    fn goals_are_evaluated() {
        let ten: Vec<f64> = (1..=10).map(f64::from).collect();
        let met = |goal| measure(&ten, &[11.0], goal).all_met();
        assert!(met(Goal::MedianAtMost(5.5)) && !met(Goal::MedianAtMost(5.4)));
        assert!(met(Goal::NinetiethAtMost(9.0)) && !met(Goal::NinetiethAtMost(8.9)));
        assert!(met(Goal::EveryAtMost(10.0)) && !met(Goal::EveryAtMost(9.9)));
        assert!(met(Goal::MedianAtLeast(5.5)) && !met(Goal::MedianAtLeast(5.6)));
        assert!(met(Goal::MedianAtMostOfKafka(0.5)) && !met(Goal::MedianAtMostOfKafka(0.49)));
        assert!(met(Goal::MedianAtLeastOfKafka(0.5)) && !met(Goal::MedianAtLeastOfKafka(0.51)));
        assert!(met(Goal::MedianAtMostOfFloor(2.0)) && !met(Goal::MedianAtMostOfFloor(1.9)));
        let either = |kafka, floor| met(Goal::MedianAtMostOfEither { kafka, floor });
        assert!(either(0.5, 1.9) && either(0.49, 2.0) && !either(0.49, 1.9));
        assert!(!measure(&[], &[1.0], Goal::MedianAtMost(1.0)).all_met(), "no value");
        assert!(!measure(&[1.0], &[], Goal::MedianAtMostOfKafka(1.0)).all_met(), "no value of Apache Kafka");
    }

    #[test]
    fn a_table_has_the_cold_figure_apart_and_no_empty_columns() {
        let warm_up = WarmUp { cold: 9.0, seconds: 360.0, is_stable: false };
        let table = table(&[measure(&[1.0, 2.0], &[], Goal::MedianAtMost(1.0)).warmed(&[warm_up], &[], |run| *run)]);
        let row = "| gap | s | 1.5 (1 to 2, 2 runs) | 2.75 (1 run) | ≤ 1 s | **no** (1.5) | 9; – | 360 s (**not stable**); – |";
        assert_eq!(table.lines().last(), Some(row));
    }

    #[test]
    fn values_are_rounded() {
        let texts = [0.0, 0.012_34, 10.0, 99.99, -123.4, 2_719.4, 1e6].map(rounded);
        assert_eq!(texts, ["0", "0.0123", "10", "100", "-123", "2,719", "1,000,000"]);
    }
}
