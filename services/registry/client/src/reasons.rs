// SPDX-License-Identifier: Apache-2.0
//! Turns the reasons for an incompatible schema from Confluent's notation into sentences. The notation resembles JSON, but
//! its quotation marks are neither escaped nor always paired.
use crate::error::Error;

/// The beginnings of the messages in that notation.
const STARTS: [&str; 4] = ["{errorType:", "{oldSchema", "{validateFields:", "{compatibility:"];

/// What the messages of a registry say.
#[derive(Debug, Default)]
pub struct Reasons {
    /// One for each difference. A message in another notation stays as it is.
    pub sentences: Vec<String>,
    /// The version that was compared, and the compatibility level.
    details: Vec<String>,
}

impl Reasons {
    /// Reads the messages of a compatibility check.
    pub fn parse<'a>(messages: impl Iterator<Item = &'a str>) -> Self {
        let mut reasons = Self::default();
        for message in messages {
            let after = |name: &str| Some(message.split_once(name)?.1.trim_matches([' ', '\'', '"', '}']));
            if !STARTS.iter().any(|start| message.starts_with(start)) {
                reasons.sentences.push(message.to_owned());
            } else if message.starts_with("{errorType:") {
                reasons.sentences.push(description(message).unwrap_or(message).to_owned());
            } else if !message.starts_with("{oldSchema:") {
                reasons.details.extend(after("oldSchemaVersion:").map(|number| format!("version {number}")));
                reasons.details.extend(after("compatibility:").map(|level| format!("compatibility {level}")));
            }
        }
        reasons
    }

    /// Says that `schema`, such as the name of a file, is not compatible with the subject.
    pub fn headline(&self, schema: &str, subject: &str) -> String {
        let details = if self.details.is_empty() { String::new() } else { format!(" ({})", self.details.join(", ")) };
        format!("{schema} is not compatible with {subject}{details}")
    }
}

fn description(message: &str) -> Option<&str> {
    let quoted = message.split_once("description:")?.1.strip_suffix('}')?;
    let quoted = quoted.split(", additionalInfo:").next()?;
    quoted.strip_prefix(['\'', '"'])?.strip_suffix(['\'', '"'])
}

/// Explains the error of a registration if it lists such messages. `schema` is as for [`Reasons::headline`].
pub fn explain_refusal(error: &Error, schema: &str, subject: &str) -> Option<String> {
    let Error::Refused { status: 409, message, .. } = error else { return None };
    let list = message.split_once("details: [")?.1.trim_end_matches(']').replace('\n', " ");
    let lines = STARTS.iter().fold(list, |list, start| list.replace(&format!(", {start}"), &format!("\n{start}")));
    let reasons = Reasons::parse(lines.lines());
    Some(format!("{}: {}", reasons.headline(schema, subject), reasons.sentences.join("; ")))
}
