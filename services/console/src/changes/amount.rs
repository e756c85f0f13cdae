// SPDX-License-Identifier: Apache-2.0
//! The control for a setting that is a duration or a size: a number, and a choice of its unit.
use odradek_admin::Error;

use super::input::Input;
use crate::html::Field;

pub(super) const TIME_UNITS: &[(&str, i64)] =
    &[("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000), ("seconds", 1000), ("ms", 1)];
pub(super) const SIZE_UNITS: &[(&str, i64)] = &[("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("bytes", 1)];
/// The choice among the units that stands for -1.
const UNLIMITED: &str = "unlimited";

pub(super) struct Amount {
    /// Also the name of the field with the number.
    pub(super) setting: &'static str,
    pub(super) unit_field: &'static str,
    pub(super) label: &'static str,
    /// The largest first, down to 1.
    pub(super) units: &'static [(&'static str, i64)],
    pub(super) can_be_unlimited: bool,
}

impl Amount {
    pub(super) fn field<'a>(&self, input: &'a Input) -> Field<'a> {
        let units = self.units.iter().map(|(name, _)| *name).chain(self.can_be_unlimited.then_some(UNLIMITED));
        Field::number(self.setting, self.label, input.get(self.setting))
            .placeholder(input.default_of(self.setting))
            .units(self.unit_field, input.get(self.unit_field), units.collect())
    }

    /// The value of the setting. `None` for an empty field.
    pub(super) fn parse(&self, input: &Input) -> Result<Option<i64>, Error> {
        let (unit, invalid) = (input.get(self.unit_field), |message: &str| Error::invalid(self.setting, message));
        if unit == UNLIMITED && self.can_be_unlimited {
            return Ok(Some(-1));
        }
        let Some(number) = input.optional_number::<u64>(self.setting)? else { return Ok(None) };
        let (_, factor) = self.units.iter().find(|(name, _)| *name == unit).ok_or_else(|| invalid("choose a unit"))?;
        let product = i64::try_from(number).ok().and_then(|number| number.checked_mul(*factor));
        product.map(Some).ok_or_else(|| invalid("the number is too large"))
    }

    /// Shows a value in the largest unit that divides it. Returns false if the control cannot show the value.
    pub(super) fn preset(&self, input: &mut Input, value: &str) -> bool {
        let Some((number, unit)) = self.split(value) else { return false };
        input.preset(self.setting, number);
        input.preset(self.unit_field, unit);
        true
    }

    fn split(&self, value: &str) -> Option<(String, &'static str)> {
        if value == "-1" && self.can_be_unlimited {
            return Some((String::new(), UNLIMITED));
        }
        let number = value.parse::<i64>().ok().filter(|number| *number >= 0)?;
        let (unit, factor) = self.units.iter().find(|(_, factor)| number % factor == 0)?;
        Some(((number / factor).to_string(), unit))
    }
}
