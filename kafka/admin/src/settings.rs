// SPDX-License-Identifier: Apache-2.0
//! All settings of a topic, a group or a broker, with their sources and descriptions.

use std::fmt;

use odradek_client::Client;
use odradek_model::TopicName;
use odradek_wire::messages::{ConfigSource, DescribeConfigsResourceResult};
use schemars::JsonSchema;
use serde::Serialize;

use crate::error::Error;

/// The topic setting that switches tiered storage on (KIP-405).
pub const TIERING: &str = "remote.storage.enable";
/// The group setting that names the dead letter topic of a queue (KIP-1191).
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Where the value of a setting comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum SettingSource {
    /// Set for this topic.
    Topic,
    /// Set for this group.
    Group,
    /// Set for this broker while it runs.
    Broker,
    /// Set for all brokers while they run.
    AllBrokers,
    /// The broker's configuration file.
    File,
    /// The built-in default.
    Default,
    /// A source that this version does not know.
    Other,
}

impl fmt::Display for SettingSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Topic => "topic",
            Self::Group => "group",
            Self::Broker => "broker",
            Self::AllBrokers => "all brokers",
            Self::File => "broker's file",
            Self::Default => "default",
            Self::Other => "other",
        })
    }
}

/// A setting with the value that applies.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Setting {
    /// Kafka's name.
    pub name: String,
    /// Null if the setting has no value, or is sensitive.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: SettingSource,
    /// Whether a topic or a group has a value of its own, or a broker another source than the built-in default.
    pub changed: bool,
    /// Whether the brokers hide the value.
    pub sensitive: bool,
    /// Whether the setting cannot be changed while the broker runs.
    pub read_only: bool,
    /// The broker's description, as plain text.
    pub description: Option<String>,
}

/// All settings of a topic: the changed ones first, then by name. Needs DescribeConfigs on the topic.
///
/// # Errors
/// Fails if no broker can be reached, the topic does not exist, or the account may not read its settings.
pub async fn topic_settings(client: &mut Client, topic: &TopicName) -> Result<Vec<Setting>, Error> {
    Ok(convert(client.topic_settings(topic).await?, |source| source == SettingSource::Topic))
}

/// All settings of a group: the changed ones first, then by name. Needs DescribeConfigs on the group.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject the request, for example because the account may not read the
/// group's settings.
pub async fn group_settings(client: &mut Client, group: &str) -> Result<Vec<Setting>, Error> {
    Ok(convert(client.group_settings(group).await?, |source| source == SettingSource::Group))
}

/// The dead letter topic that the settings of a group name (KIP-1191).
pub fn dead_letter_topic(settings: &[Setting]) -> Option<&str> {
    value_of(settings, DEAD_LETTER_TOPIC).filter(|name| !name.is_empty())
}

/// The value of the setting with this name.
pub fn value_of<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings.iter().find(|setting| setting.name == name)?.value.as_deref().map(str::trim)
}

/// All settings of a running broker: the changed ones first, then by name. Needs DescribeConfigs on the cluster.
///
/// # Errors
/// Fails if the broker is not running or cannot be reached, or if the account may not read its settings.
pub async fn broker_settings(client: &mut Client, broker: i32) -> Result<Vec<Setting>, Error> {
    Ok(convert(client.broker_settings(broker).await?, |source| source != SettingSource::Default))
}

pub(crate) fn convert(
    described: Vec<DescribeConfigsResourceResult>,
    is_changed: fn(SettingSource) -> bool,
) -> Vec<Setting> {
    let setting = |described: DescribeConfigsResourceResult| {
        let source = match ConfigSource::try_from(described.config_source) {
            Ok(ConfigSource::Topic) => SettingSource::Topic,
            Ok(ConfigSource::Group) => SettingSource::Group,
            Ok(ConfigSource::DynamicBroker) => SettingSource::Broker,
            Ok(ConfigSource::DynamicDefaultBroker) => SettingSource::AllBrokers,
            Ok(ConfigSource::StaticBroker) => SettingSource::File,
            Ok(ConfigSource::Default) => SettingSource::Default,
            _ => SettingSource::Other,
        };
        Setting {
            name: described.name.into(),
            value: described.value.map(String::from),
            source,
            changed: is_changed(source),
            sensitive: described.is_sensitive,
            read_only: described.read_only,
            description: described.documentation.as_deref().map(plain_text).filter(|text| !text.is_empty()),
        }
    };
    let mut settings: Vec<Setting> = described.into_iter().map(setting).collect();
    settings.sort_by(|one, other| (!one.changed, &one.name).cmp(&(!other.changed, &other.name)));
    settings
}

/// Removes the HTML that Apache Kafka's descriptions have. Other text in angle brackets, such as `<host>`, stays. The
/// result is still untrusted text.
fn plain_text(html: &str) -> String {
    const INLINE: [&str; 7] = ["a", "b", "code", "em", "i", "strong", "tt"];
    const BLOCKS: [&str; 6] = ["br", "li", "ol", "p", "pre", "ul"];
    let mut parts = html.split('<');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (tag, rest) = part.split_once('>').unwrap_or_default();
        let name = tag.trim_matches('/').split(' ').next().unwrap_or_default();
        if INLINE.contains(&name) {
            text.push_str(rest);
        } else if BLOCKS.contains(&name) {
            text.extend([" ", rest]);
        } else {
            text.extend(["<", part]);
        }
    }
    let text = text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptions_lose_their_markup_and_keep_their_text() {
        let html = "See <a href=\"#x\">this</a>.<p>One of<ul><li><code>a</code></li>\n<li>b</li></ul><br/>";
        assert_eq!(plain_text(html), "See this. One of a b");
        assert_eq!(plain_text("<host>:<port>, if a < b &amp;&amp; c &lt; d"), "<host>:<port>, if a < b && c < d");
    }

    #[test]
    fn changed_settings_come_first() {
        let described = |name: &str, source: ConfigSource| DescribeConfigsResourceResult {
            name: name.into(),
            config_source: source.into(),
            ..DescribeConfigsResourceResult::default()
        };
        let all = vec![
            described("b", ConfigSource::StaticBroker),
            described("c", ConfigSource::Topic),
            described("a", ConfigSource::Default),
        ];
        let settings = convert(all, |source| source == SettingSource::Topic);
        let order: Vec<_> = settings.iter().map(|setting| (&*setting.name, setting.changed)).collect();
        assert_eq!(order, [("c", true), ("a", false), ("b", false)]);
    }
}
