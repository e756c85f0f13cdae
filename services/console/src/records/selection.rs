// SPDX-License-Identifier: Apache-2.0
//! The parameters that select records. The page and the API have the same ones.
use odradek_admin::acl::Operation;
use odradek_admin::records::{Query, Ranges, TopicMask};
use odradek_admin::rights::{self, Rights};
use odradek_admin::{Command, Error, position};
use odradek_model::TopicName;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::problem::Problem;
use crate::session::Caller;
use crate::urls;

/// Longest text of unread offsets in a URL: about 800 partitions. With the rest it stays below the limit of a request's
/// head, also percent-encoded and repeated in `Referer`.
const MAX_UNREAD_BYTES: usize = 20_000;

/// Which records to read. An empty parameter is treated as missing.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Selection {
    /// Filter terms that a record must all match, as in `odradek consume --filter`.
    pub(super) filter: String,
    /// The first record, as in `odradek consume --from`.
    pub(super) from: String,
    /// The only partition to read.
    pub(super) partition: String,
    /// Whether a search for an exact key reads all partitions, and not only the one that Kafka's Java client chooses.
    pub(super) all_partitions: bool,
    /// Resumes an earlier request with the same parameters. Pass the field `unread` from the last line of its response.
    pub(super) unread: String,
}

impl Selection {
    /// Checks the parameters. An error names the parameter.
    pub(super) fn query(&self, mask: TopicMask, topic: &TopicName, preview_bytes: usize) -> Result<Query, Error> {
        Ok(Query {
            topic: topic.clone(),
            filter: self.filter.parse().map_err(|error| Error::invalid("filter", error))?,
            from: optional("from", &self.from, position::parse)?,
            partition: parse_partition(&self.partition)?,
            unread: optional("unread", &self.unread, str::parse)?,
            all_partitions: self.all_partitions,
            mask,
            preview_bytes,
        })
    }

    /// Adds the parameters to a URL, without `unread`.
    pub(super) fn url(&self, url: &str) -> String {
        let all = if self.all_partitions { "true" } else { "" };
        let parameters =
            [("filter", &*self.filter), ("from", &self.from), ("partition", &self.partition), ("allPartitions", all)];
        urls::with_query(url, &parameters)
    }

    /// The command that prints the records. `default_from` stands for an empty `from`.
    pub(super) fn command(&self, topic: &TopicName, default_from: &str) -> Command {
        let from = given(&self.from).or(given(default_from));
        let command = Command::new("consume").argument(topic).options("--from", from);
        command.options("--partition", given(&self.partition)).options("--filter", given(&self.filter))
    }
}

pub(super) fn given(text: &str) -> Option<&str> {
    Some(text.trim()).filter(|text| !text.is_empty())
}

fn optional<T>(field: &'static str, text: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>, Error> {
    given(text).map(parse).transpose().map_err(|message| Error::invalid(field, message))
}

/// Parses the field `partition`, which may be empty.
pub(super) fn parse_partition(text: &str) -> Result<Option<i32>, Error> {
    optional("partition", text, |text| {
        let index = text.parse().ok().filter(|index| *index >= 0);
        index.ok_or_else(|| "expected the number of a partition, such as 0, or nothing".to_owned())
    })
}

/// The parameter `unread` for these offsets. `None` if there are none, or too many for a URL.
pub(super) fn unread_parameter(unread: &Ranges) -> Option<String> {
    // Each range has at least 5 characters.
    let text = (1..MAX_UNREAD_BYTES / 5).contains(&unread.partitions()).then(|| unread.to_string());
    text.filter(|text| text.len() <= MAX_UNREAD_BYTES)
}

/// What the visitor may do with a topic. Fails if the topic does not exist.
pub(super) async fn rights_on(caller: &Caller, topic: &TopicName) -> Result<Rights, Problem> {
    Ok(rights::of_topic(&mut *caller.client().await?, topic).await?)
}

/// Refuses an operation that the brokers would refuse later, or for an empty topic never.
pub(super) fn require(rights: Rights, operation: Operation, topic: &TopicName) -> Result<(), Problem> {
    if rights.allows(operation) {
        return Ok(());
    }
    Err(Problem::forbidden(format!(
        "the ACLs do not allow your account the operation {operation} on topic {topic}; `odradek acl create` adds one"
    )))
}
