// SPDX-License-Identifier: Apache-2.0
//! The settings of a topic that have controls of their own: the cleanup policy, and retention with units.
use std::collections::BTreeMap;

use odradek_admin::Error;

use super::input::Input;
use crate::html::Field;

const POLICY: &str = "cleanup.policy";
const POLICIES: [(&str, &str); 4] = [
    ("", "The brokers' default"),
    ("delete", "Delete old records"),
    ("compact", "Compact: keep the last of each key"),
    ("compact,delete", "Compact and delete"),
];
/// The choice among the units that stands for -1.
const UNLIMITED: &str = "unlimited";

struct Limit {
    /// Also the name of the field with the number.
    setting: &'static str,
    unit_field: &'static str,
    label: &'static str,
    /// The largest first, down to 1.
    units: &'static [(&'static str, i64)],
}

const LIMITS: [Limit; 2] = [
    Limit {
        setting: "retention.ms",
        unit_field: "timeUnit",
        label: "Retention time",
        units: &[("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000), ("seconds", 1000), ("ms", 1)],
    },
    Limit {
        setting: "retention.bytes",
        unit_field: "sizeUnit",
        label: "Retention size per partition",
        units: &[("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("bytes", 1)],
    },
];

impl Limit {
    fn parse(&self, input: &Input) -> Result<Option<i64>, Error> {
        let (unit, invalid) = (input.get(self.unit_field), |message: &str| Error::invalid(self.setting, message));
        if unit == UNLIMITED {
            return Ok(Some(-1));
        }
        let Some(number) = input.optional_number::<u64>(self.setting)? else { return Ok(None) };
        let (_, factor) = self.units.iter().find(|(name, _)| *name == unit).ok_or_else(|| invalid("choose a unit"))?;
        let product = i64::try_from(number).ok().and_then(|number| number.checked_mul(*factor));
        product.map(Some).ok_or_else(|| invalid("the number is too large"))
    }

    /// The number in the largest unit that divides it.
    fn split(&self, value: &str) -> Option<(String, &'static str)> {
        if value == "-1" {
            return Some((String::new(), UNLIMITED));
        }
        let number = value.parse::<i64>().ok().filter(|number| *number >= 0)?;
        let (unit, factor) = self.units.iter().find(|(_, factor)| number % factor == 0)?;
        Some(((number / factor).to_string(), unit))
    }
}

pub(super) fn fields(input: &Input) -> Vec<Field<'_>> {
    let limits = LIMITS.map(|Limit { setting, unit_field, label, units }| {
        let units = units.iter().map(|(name, _)| *name).chain([UNLIMITED]).collect();
        Field::number(setting, label, input.get(setting)).placeholder("Default").units(
            unit_field,
            input.get(unit_field),
            units,
        )
    });
    [Field::select(POLICY, "Cleanup policy", input.get(POLICY), &POLICIES)].into_iter().chain(limits).collect()
}

/// Puts a line `NAME=VALUE` into its control. Returns false if no control can show it.
pub(super) fn preset(input: &mut Input, line: &str) -> bool {
    let (name, value) = line.split_once('=').unwrap_or_default();
    if name == POLICY && POLICIES[1..].iter().any(|(policy, _)| *policy == value) {
        input.preset(POLICY, value);
        return true;
    }
    let Some(limit) = LIMITS.iter().find(|limit| limit.setting == name) else { return false };
    let Some((number, unit)) = limit.split(value) else { return false };
    input.preset(limit.setting, number);
    input.preset(limit.unit_field, unit);
    true
}

/// The settings of the controls and of the lines in the field `settings`.
pub(super) fn all_settings(input: &Input) -> Result<BTreeMap<String, String>, Error> {
    let mut settings = input.settings("settings")?;
    let mut add = |name: &str, value: String| match settings.insert(name.to_owned(), value) {
        Some(_) => Err(Error::invalid("settings", format!("a field above sets {name} too; remove its line"))),
        None => Ok(()),
    };
    if !input.get(POLICY).is_empty() {
        add(POLICY, input.get(POLICY).to_owned())?;
    }
    for limit in &LIMITS {
        if let Some(number) = limit.parse(input)? {
            add(limit.setting, number.to_string())?;
        }
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_return_exactly_what_they_were_given() {
        for value in [-1, 0, 7, 129_600_000, 1 << 30, i64::MAX] {
            for Limit { setting, .. } in LIMITS {
                let mut input = Input::default();
                assert!(preset(&mut input, &format!("{setting}={value}")));
                assert_eq!(all_settings(&input).unwrap(), BTreeMap::from([(setting.to_owned(), value.to_string())]));
            }
        }
        for line in ["cleanup.policy=", "cleanup.policy=delete,compact", "retention.bytes=-5", "segment.ms=1"] {
            assert!(!preset(&mut Input::default(), line), "{line}");
        }
    }

    #[test]
    fn wrong_amounts_are_refused() {
        for (values, reason) in [
            (["999999999999", "days", ""], "too large"),
            (["-1", "days", ""], "whole number"),
            (["7", "", ""], "choose a unit"),
            (["7", "days", "retention.ms=1"], "remove its line"),
        ] {
            let mut input = Input::default();
            for (name, value) in ["retention.ms", "timeUnit", "settings"].into_iter().zip(values) {
                input.preset(name, value);
            }
            assert!(all_settings(&input).unwrap_err().to_string().contains(reason), "{values:?}");
        }
    }
}
