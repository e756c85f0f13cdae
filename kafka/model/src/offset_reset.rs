// SPDX-License-Identifier: Apache-2.0
//! The values of `share.auto.offset.reset` (`ShareGroupAutoOffsetResetStrategy` in Kafka).

/// Four numbers of ten digits fit.
const MAX_DURATION_BYTES: usize = 64;

/// Where a share group starts in a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// This many milliseconds ago. Not negative.
    ByDuration(i64),
}

impl OffsetReset {
    /// `None` if the text is not valid.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => duration_ms(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// `PnDTnHnMn.nS` of ISO 8601, in any case and without signs.
fn duration_ms(text: &str) -> Option<i64> {
    let text = (text.len() <= MAX_DURATION_BYTES).then(|| text.to_ascii_uppercase())?;
    let body = text.strip_prefix('P').filter(|body| !body.is_empty() && !body.ends_with('T'))?;
    let (date, mut time) = body.split_once('T').unwrap_or((body, ""));
    // With 32 bits for each number, the sum cannot overflow.
    let number = |digits: &str| digits.parse::<u32>().ok().filter(|_| !digits.starts_with('+')).map(i64::from);
    let mut total = if date.is_empty() { 0 } else { number(date.strip_suffix('D')?)? * 86_400_000 };
    for (unit, unit_ms) in [('H', 3_600_000), ('M', 60_000)] {
        if let Some((count, rest)) = time.split_once(unit) {
            total += number(count)? * unit_ms;
            time = rest;
        }
    }
    if !time.is_empty() {
        let seconds = time.strip_suffix('S')?;
        let (whole, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, ""));
        let nanoseconds = number(&format!("{fraction:0<9}")).filter(|_| fraction.len() <= 9)?;
        total += number(whole)? * 1_000 + nanoseconds / 1_000_000;
    }
    Some(total)
}
