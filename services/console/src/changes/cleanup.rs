// SPDX-License-Identifier: Apache-2.0
//! The settings of a topic that have controls of their own: the cleanup policy, and retention with units.
use super::amount::{Amount, SIZE_UNITS, TIME_UNITS};
use super::controls::Controls;
use super::input::Input;
use crate::html::Field;

const POLICY: &str = "cleanup.policy";
const POLICIES: [(&str, &str); 3] = [
    ("delete", "Delete old records"),
    ("compact", "Compact: keep the last of each key"),
    ("compact,delete", "Compact and delete"),
];

pub(super) const CONTROLS: Controls = Controls {
    texts: &[(POLICY, |value| POLICIES.iter().any(|(policy, _)| *policy == value))],
    amounts: &[
        Amount {
            setting: "retention.ms",
            unit_field: "timeUnit",
            label: "Retention time",
            units: TIME_UNITS,
            can_be_unlimited: true,
        },
        Amount {
            setting: "retention.bytes",
            unit_field: "sizeUnit",
            label: "Retention size per partition",
            units: SIZE_UNITS,
            can_be_unlimited: true,
        },
    ],
};

pub(super) fn fields(input: &Input) -> Vec<Field<'_>> {
    let policies: Vec<_> = [("", input.default_of(POLICY))].into_iter().chain(POLICIES).collect();
    let policy = Field::select(POLICY, "Cleanup policy", input.get(POLICY), &policies);
    [policy].into_iter().chain(CONTROLS.amounts.iter().map(|amount| amount.field(input))).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn controls_return_exactly_what_they_were_given() {
        for value in [-1, 0, 7, 129_600_000, 1 << 30, i64::MAX] {
            for Amount { setting, .. } in CONTROLS.amounts {
                let mut input = Input::default();
                assert!(CONTROLS.preset(&mut input, &format!("{setting}={value}")));
                assert_eq!(
                    CONTROLS.all_settings(&input).unwrap(),
                    BTreeMap::from([((*setting).to_owned(), value.to_string())])
                );
            }
        }
        for line in ["cleanup.policy=", "cleanup.policy=delete,compact", "retention.bytes=-5", "segment.ms=1"] {
            assert!(!CONTROLS.preset(&mut Input::default(), line), "{line}");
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
            assert!(CONTROLS.all_settings(&input).unwrap_err().to_string().contains(reason), "{values:?}");
        }
    }
}
