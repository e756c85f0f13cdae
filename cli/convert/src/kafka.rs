// SPDX-License-Identifier: Apache-2.0
//! Converts the topics, group settings, users, ACLs and quotas of a running Kafka cluster.
//!
//! The result contains no Cluster resource, because Kafka's protocol reveals neither volumes nor certificates. Instead,
//! the findings tell the user what the Cluster needs.

mod mirror;
mod script;
mod users;

use std::collections::BTreeMap;

use odradek_admin::acl::Acl;
use odradek_admin::quota::Quota;
use odradek_admin::settings::Setting;
use odradek_admin::topic::ListedTopic;
use odradek_admin::user::User;
use odradek_crds::Kind;
use odradek_model::{SettingNotice, UnusedSetting};
use serde_json::{Map, Value, json};

pub use self::mirror::Connection;
use crate::mirror::MIRROR_MAKER_TOPICS;
use crate::resource::{self, Target};
use crate::{Conversion, Severity, names, validate};

/// Name of the Cluster, unless the user chooses one.
const DEFAULT_CLUSTER: &str = "kafka";
/// The object of findings about the whole source.
const CLUSTER: &str = "cluster";

/// What a running cluster has reported. A part is `None` if the account may not describe it.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// Number of running brokers.
    pub brokers: usize,
    /// The settings of one broker.
    pub broker_settings: Option<Vec<Setting>>,
    /// The topics, without those that the brokers mark as internal.
    pub topics: Vec<SourceTopic>,
    /// The own settings of each group that has some.
    pub group_settings: BTreeMap<String, Option<BTreeMap<String, String>>>,
    /// The users with a SCRAM credential.
    pub users: Option<Vec<User>>,
    /// Whether the brokers check ACLs.
    pub has_authorizer: bool,
    /// All ACLs.
    pub acls: Option<Vec<Acl>>,
    /// All quotas.
    pub quotas: Option<Vec<Quota>>,
    /// The names of the subscriptions to client metrics.
    pub metrics_subscriptions: Vec<String>,
    /// How the cluster was reached. Without it, no Mirror is proposed.
    pub connection: Option<Connection>,
}

/// A topic of the source.
#[derive(Clone, Debug)]
pub struct SourceTopic {
    /// Name, partitions and replicas.
    pub listed: ListedTopic,
    /// The settings of the topic itself; `None` if the account may not describe them.
    pub settings: Option<BTreeMap<String, String>>,
}

/// The choices of the user.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Where the resources go.
    pub target: Target,
    /// The path of the file with the current password, by user name. Other users get new passwords.
    pub password_files: BTreeMap<String, String>,
}

impl Options {
    fn cluster(&self) -> &str {
        self.target.cluster.as_deref().unwrap_or(DEFAULT_CLUSTER)
    }

    /// A Topic, Group or User of the Cluster.
    fn resource(&self, kind: Kind, name: &str, mut spec: Value) -> Value {
        spec["clusterRef"] = json!({"name": self.cluster()});
        resource::new(kind, name, self.target.namespace.as_deref(), spec)
    }
}

/// Returns a Topic for each topic, a Group for each group with settings, and a User for each principal, as far as resources can
/// express them. Also proposes a Mirror.
pub fn convert(source: &Source, options: &Options) -> Conversion {
    let mut conversion = Conversion::default();
    report_cluster(source, options, &mut conversion);
    let has_mirror_maker = source.topics.iter().any(|topic| is_mirror_maker_topic(&topic.listed.name));
    for topic in &source.topics {
        convert_topic(topic, has_mirror_maker, options, &mut conversion);
    }
    for (group, settings) in &source.group_settings {
        convert_group(group, settings.as_ref(), options, &mut conversion);
    }
    users::convert(source, options, &mut conversion);
    if let Some(connection) = &source.connection {
        let of_mirror_maker = MIRROR_MAKER_TOPICS.into_iter().chain(["heartbeats", "*.heartbeats"]);
        let excluded = if has_mirror_maker { of_mirror_maker.map(str::to_owned).collect() } else { Vec::new() };
        mirror::propose(connection, excluded, options.cluster(), options.target.namespace.as_deref(), &mut conversion);
    }
    conversion
}

/// Reports what the Cluster needs, which the user writes.
fn report_cluster(source: &Source, options: &Options, conversion: &mut Conversion) {
    let authorization = if source.has_authorizer { " and with spec.authorization: {type: simple}" } else { "" };
    let message = format!(
        "no Cluster is written, since Kafka does not reveal volumes and certificates; write one with the name {}\
         {authorization}; Kafka runs {} broker(s)",
        options.cluster(),
        source.brokers
    );
    conversion.report(Severity::Note, CLUSTER, "", message);
    for name in &source.metrics_subscriptions {
        let message = format!(
            "the subscription {name:?} to client metrics is not converted; set spec.clientMetrics of the Cluster, or \
             create it again with `odradek client subscription alter`"
        );
        conversion.report(Severity::Lost, CLUSTER, "", message);
    }
    let Some(settings) = &source.broker_settings else {
        let message = "the account may not describe the settings of brokers, such as the default retention of topics; \
                       allow it DescribeConfigs on the cluster, and convert again";
        return conversion.report(Severity::Lost, CLUSTER, "", message);
    };
    let brokers = i64::try_from(source.brokers).unwrap_or(i64::MAX);
    let (mut ignored, mut others) = (Vec::new(), Vec::new());
    for Setting { name, value, .. } in settings.iter().filter(|setting| setting.changed) {
        let message = match (name.as_str(), value) {
            ("super.users", _) => {
                "Kafka hides the value; give each super user that is no broker rules with the operation All".to_owned()
            }
            ("allow.everyone.if.no.acl.found", _) => "if it is true, give the clients that rely on it rules of their \
                 own; in spec.config it would also open each resource whose ACLs the new cluster lacks"
                .to_owned(),
            ("remote.log.storage.system.enable", Some(value)) if value == "true" => {
                "is true; give the Cluster a bucket in spec.bucket".to_owned()
            }
            ("remote.log.backup.enable", Some(value)) if value == "true" => {
                "is true; set spec.backup in the Cluster".to_owned()
            }
            // Kafka 4.1 and later set this themselves (KIP-966). Odradek's default is safer.
            ("min.insync.replicas", Some(value)) if value == "1" => continue,
            (_, Some(value)) if validate::broker_setting(name, &json!(value), brokers).is_ok() => {
                match SettingNotice::of(name, value) {
                    Some(SettingNotice::NoEffect(_)) => {
                        ignored.push(name.as_str());
                        continue;
                    }
                    Some(notice) => format!("is {value}; add it to spec.config of the Cluster, where it {notice}"),
                    None => format!("is {value}; add it to spec.config of the Cluster"),
                }
            }
            _ => {
                let Some(unused) = UnusedSetting::find(name).filter(|unused| !unused.is_for_node) else {
                    others.push(name.as_str());
                    continue;
                };
                format!("{}; check that you do not depend on this setting", unused.reason)
            }
        };
        conversion.report(Severity::Lost, CLUSTER, name, message);
    }
    if !others.is_empty() {
        // Without values: those of plugins may be secret, although Kafka shows them.
        let message = format!(
            "spec.config does not accept these settings of the brokers; see whether another field of the Cluster \
             replaces them: {}",
            others.join(", ")
        );
        conversion.report(Severity::Note, CLUSTER, "", message);
    }
    if !ignored.is_empty() {
        let message = format!("these settings of the brokers have no effect in Odradek: {}", ignored.join(", "));
        conversion.report(Severity::Note, CLUSTER, "", message);
    }
}

/// MirrorMaker does not copy the settings of a group.
fn convert_group(
    group: &str,
    settings: Option<&BTreeMap<String, String>>,
    options: &Options,
    conversion: &mut Conversion,
) {
    let object = format!("group {group}");
    let Some(settings) = settings else {
        let message = "has settings that the account may not describe; allow it DescribeConfigs on the group, and \
                       convert again";
        return conversion.report(Severity::Lost, &object, "", message);
    };
    let config = convert_settings(Kind::Group, &object, settings, conversion);
    let name = names::resource_name(group);
    let spec = json!({"groupName": (name != group).then_some(group), "config": config});
    conversion.add(&object, options.resource(Kind::Group, &name, spec), Severity::Lost);
}

/// `spec.config` of a Topic or Group; null if it is empty.
fn convert_settings(
    kind: Kind,
    object: &str,
    settings: &BTreeMap<String, String>,
    conversion: &mut Conversion,
) -> Value {
    let mut config = Map::new();
    for (setting, value) in settings {
        let value = json!(value);
        if setting.ends_with(".replication.throttled.replicas") {
            conversion.report(Severity::Note, object, setting, "is omitted, since it refers to the old brokers");
        } else if let Err(reason) = validate::setting(kind, setting, &value) {
            let message = format!("is omitted; check that the applications do not depend on it: {reason}");
            conversion.report(Severity::Lost, object, setting, message);
        } else {
            config.insert(setting.clone(), value);
        }
    }
    resource::compact(Value::Object(config))
}

/// Whether MirrorMaker 2 has created the topic for itself (`ReplicationPolicy.isMM2InternalTopic`).
fn is_mirror_maker_topic(name: &str) -> bool {
    name.strip_suffix(".internal").is_some_and(|rest| rest.starts_with("mm2") || rest.ends_with(".checkpoints"))
}

fn convert_topic(topic: &SourceTopic, has_mirror_maker: bool, options: &Options, conversion: &mut Conversion) {
    let ListedTopic { name, partitions, replicas, .. } = &topic.listed;
    let object = format!("topic {name}");
    // Without MirrorMaker, a topic of this name belongs to an application.
    let is_heartbeats = has_mirror_maker && name.rsplit('.').next() == Some("heartbeats");
    if is_mirror_maker_topic(name) || is_heartbeats {
        return conversion.report(Severity::Note, &object, "", "no Topic is written, since it belongs to MirrorMaker");
    }
    if name.starts_with("__") {
        let message = "no Topic is written, and MirrorMaker does not copy it, since names with __ are internal; if an \
                       application needs the topic, write a Topic for it";
        return conversion.report(Severity::Lost, &object, "", message);
    }
    let Some(settings) = &topic.settings else {
        // With the default retention, the new cluster could delete records that the old one keeps.
        let message = "no Topic is written, since the account may not describe its settings; allow it DescribeConfigs \
                       on the topic, and convert again";
        return conversion.report(Severity::Lost, &object, "", message);
    };
    let config = convert_settings(Kind::Topic, &object, settings, conversion);
    if config["remote.storage.enable"] == "true" {
        conversion.report(Severity::Note, &object, "remote.storage.enable", "needs spec.bucket in the Cluster");
    }
    let resource_name = names::resource_name(name);
    let topic_name = (resource_name != *name).then_some(name);
    if topic_name.is_some() {
        let message = format!("is no name for Kubernetes, so its Topic is {resource_name}; the topic keeps its name");
        conversion.report(Severity::Note, &object, "", message);
    }
    let spec = json!({"topicName": topic_name, "partitions": partitions, "replicas": replicas, "config": config});
    conversion.add(&object, options.resource(Kind::Topic, &resource_name, spec), Severity::Lost);
}

#[cfg(test)]
mod tests;
