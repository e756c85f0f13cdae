// SPDX-License-Identifier: Apache-2.0
//! Decides which values of a Kubernetes object enter a bundle. The structure, numbers and booleans stay. A text stays
//! only if a list in this file names its field, so a new field of any resource is removed until it is added here.
use odradek_crds::Kind;
use odradek_model::{BrokerSetting, GroupSetting, TopicSettings, UnusedSetting};
use serde_json::{Map, Value};

use super::redaction::{KnownSecrets, REMOVED, is_secret_name};

/// Fields that hold a name, an address, an amount, a state or a time. `value`, `args` and `command` are absent on
/// purpose, and so are hashes of inputs that include secrets.
const FIELDS: &str = "
    accessModes action addressingStyle address advertised advertisedHostTemplate alternativeNames apiGroup apiVersion
    appProtocol architecture at audience bind blockedBy blockedSince bootstrapServers brokersReady caSecret
    certificateExpiresAt checksum cidr claimName class clientAuth clusterIP clusterIPs clusterId clusterName component
    configMap connectorName containerRuntimeVersion creationTimestamp credentialsSecret currentRevision dataFolder days
    deletionPolicy deletionTimestamp description dnsPolicy drop effect end eventTime except externalTrafficPolicy
    fieldPath finalizers finishedAt firstTimestamp format group groupId groupName groups groupsClaim groupsPrefix
    holderIdentity host hostIP hostSpread hostTemplate hostname http ignore image imageID imagePullPolicy ip
    ipFamilies kernelVersion key kind kubeletVersion lastHeartbeatTime lastKill lastObservedTime lastTime lastTimestamp
    lastTransitionTime lastUpdateTime level listener loadBalancerSourceRanges matchLabelKeys maxSize maxSurge
    maxUnavailable mechanisms medium mode mountPath name names namespace nodeName operatingSystem operations operator
    osImage patternType phase pod podIP podManagementPolicy policyTypes port prefix principal priorityClassName
    protocol qosClass queueTopics rack readyPods reason recoveryPoint region renewTime acquireTime reportingComponent
    resourceVersion restartPolicy restore revision role scheme secretName sectionName serviceAccountName serviceName
    settings size sizeLimit start startTime startedAt state status storageClassName subPath superUsers target targetPort
    tasksRunning teams time timeZone topicId topicName topics topologyKey transactionalIds type uid unfinished
    unprotectedTopics updateRevision userNameClaim userNamePrefix username users values version volume volumeMode
    volumeName whenUnsatisfiable windowEnd windowStart worker workersReady zone zones log-level
    from interval lastCommit lastGap maintenance onBadRecord retention tablesRunning topic updatedAt
    bytesPerSecond exclude include mirrorId sentAt sourceClusterId syncPoint";
/// Fields with a URL, which stays without its account and its query.
const URL_FIELDS: &str =
    "endpoint issuer jwksUri location mavenRepository otlpEndpoint path proxy publicUrl tokenUrl url";
/// Maps of labels or of amounts, which stay as they are.
const KEPT_MAPS: &str =
    "allocatable allocatedResources capacity labels limits matchLabels nodeSelector requests selector";
/// Annotations below `odradek.dev/`. Others, such as kubectl's last applied configuration, can repeat a whole object.
const ANNOTATIONS: &str = "adopt-bucket broker-id broker-state cluster-id cordoned directory-id pod-uid rebalance
    release-volume released restart resume-bucket reuse-volumes sequence storage-class throttled version voters zone";
/// The settings of Kafka Connect that stay. Each plugin has settings of its own, and any of those may be a secret.
const CONNECT_SETTINGS: &str = "errors.deadletterqueue.topic.name errors.retry.timeout errors.tolerance
    exactly.once.source.support exactly.once.support header.converter key.converter offset.flush.interval.ms
    plugin.discovery predicates tasks.max topics topics.regex transforms value.converter";
/// The file in a broker's ConfigMap.
const BROKER_FILE: &str = "broker.yaml";

fn is_in(list: &str, name: &str) -> bool {
    list.split_ascii_whitespace().any(|listed| listed == name)
}

/// Removes from an object what the lists do not allow. Adds the removed secrets to `secrets`, so that they are also
/// found in logs and events.
pub(super) fn filter(object: &mut Value, secrets: &mut KnownSecrets) {
    // The messages about workers and connectors quote plugins, which in turn quote records. So does a Capture's reason.
    let kind = object["involvedObject"]["kind"].as_str().or(object["kind"].as_str()).and_then(Kind::from_name);
    let runs_plugins = matches!(kind, Some(Kind::Connect | Kind::Connector | Kind::Capture));
    if kind == Some(Kind::Capture) {
        let tables = object.pointer_mut("/status/tables").and_then(Value::as_array_mut).into_iter().flatten();
        tables.filter_map(|table| table.get_mut("reason")).for_each(|reason| *reason = REMOVED.into());
    }
    Filter { runs_plugins, secrets }.field("", object);
}

struct Filter<'a> {
    runs_plugins: bool,
    secrets: &'a mut KnownSecrets,
}

impl Filter<'_> {
    /// Filters the value of a field. The items of a list count as values of the list's field.
    fn field(&mut self, name: &str, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.field(name, item)),
            Value::Object(fields) => self.object(name, fields),
            Value::String(text) if is_in(URL_FIELDS, name) => *text = without_account(text),
            Value::String(_) if is_in(FIELDS, name) || name == "message" && !self.runs_plugins => {}
            Value::String(text) => {
                if let Some((option, argument)) = text.split_once('=') {
                    self.secrets.learn(option, argument);
                }
                *value = REMOVED.into();
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn object(&mut self, name: &str, fields: &mut Map<String, Value>) {
        match name {
            "metadata" => drop(fields.remove("managedFields")),
            // The message of a container that has ended can be the end of its log.
            "terminated" => self.keep_only(fields, |key| is_in(FIELDS, key) || is_in("exitCode signal", key)),
            "env" | "httpHeaders" => {
                let text = |key| fields.get(key).and_then(Value::as_str).unwrap_or_default();
                self.secrets.learn(text("name"), text("value"));
            }
            "annotations" => {
                let is_kept = |key: &str| key.strip_prefix("odradek.dev/").is_some_and(|key| is_in(ANNOTATIONS, key));
                return self.keep_only(fields, is_kept);
            }
            "config" | "clientSettings" if self.runs_plugins => {
                return self.keep_only(fields, |key| is_in(CONNECT_SETTINGS, key));
            }
            "config" => return self.keep_only(fields, is_kafka_setting),
            // The settings of a volume's driver.
            "options" | "volumeAttributes" => return self.keep_only(fields, |_| false),
            "data" | "binaryData" => {
                self.keep_only(fields, |key| [BROKER_FILE, "log-level"].contains(&key));
                if let Some(file) = fields.get_mut(BROKER_FILE) {
                    let parsed = file.as_str().and_then(|text| serde_yaml::from_str(text).ok());
                    *file = parsed.filter(Value::is_object).unwrap_or_else(|| REMOVED.into());
                }
            }
            _ if is_in(KEPT_MAPS, name) && fields.values().all(Value::is_string) => return,
            _ => {}
        }
        for (key, value) in fields {
            self.field(key, value);
        }
    }

    /// Filters a map whose keys users choose. Even a number may be a password there.
    fn keep_only(&mut self, fields: &mut Map<String, Value>, is_kept: impl Fn(&str) -> bool) {
        for (key, value) in fields.iter_mut().filter(|(key, _)| !is_kept(key)) {
            match value {
                Value::String(text) => self.secrets.learn(key, text),
                Value::Number(number) => self.secrets.learn(key, &number.to_string()),
                Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => {}
            }
            *value = REMOVED.into();
        }
    }
}

/// Whether this is a known setting of brokers, topics or groups, and no secret. A resource keeps its other settings
/// too, even though the operator rejects them.
fn is_kafka_setting(name: &str) -> bool {
    let is_topic_setting = TopicSettings::descriptions()
        .iter()
        .any(|topic| topic.name == name || topic.broker_settings.iter().any(|synonym| synonym.name == name));
    let is_known = is_topic_setting
        || BrokerSetting::find(name).is_some()
        || GroupSetting::find(name).is_some()
        || UnusedSetting::find(name).is_some_and(|unused| unused.name == name && unused.kind().is_some());
    is_known && !is_secret_name(name)
}

/// Unlike the redactor, this also understands a URL without a scheme, such as `alice:secret@proxy:3128`.
fn without_account(url: &str) -> String {
    let address = url.rsplit_once('@').map_or_else(|| url.to_owned(), |(_, host)| format!("{REMOVED}@{host}"));
    address.split_once('?').map_or_else(|| address.clone(), |(start, _)| format!("{start}?{REMOVED}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn filtered(mut object: Value) -> Value {
        filter(&mut object, &mut KnownSecrets::default());
        object
    }

    #[test]
    fn only_listed_texts_stay() {
        let pod = |secret: &str, proxy: &str| {
            json!({
                "metadata": {"labels": {"team": "shop"}, "annotations": {"odradek.dev/zone": "a", "name": secret}},
                "spec": {
                    "containers": [{"name": "a", "args": [secret], "env": [{"name": "B", "value": secret}]}],
                    "config": {"num.partitions": 3, "log.retention.hours": "1", "ssl.key.password": secret, "x": secret},
                    "fieldOfTheFuture": secret,
                    "proxy": proxy,
                },
                "status": {"message": "evicted", "terminated": {"exitCode": 1, "reason": "Error", "message": secret}},
                "data": {"name": secret},
            })
        };
        assert_eq!(filtered(pod("hunter2", "a:hunter2@b?hunter2")), pod(REMOVED, "[removed]@b?[removed]"));
    }

    #[test]
    fn connectors_lose_their_messages_and_the_settings_of_their_plugins() {
        let connector = |secret: Value| {
            json!({
                "kind": "Connector",
                "spec": {"config": {"topics": "orders", "pin": secret, "url": secret}},
                "status": {"cause": REMOVED, "conditions": [{"reason": "Failed", "message": REMOVED}]},
            })
        };
        assert_eq!(filtered(connector(json!(1234))), connector(REMOVED.into()));
        let event = filtered(json!({"kind": "Event", "involvedObject": {"kind": "Connector"}, "message": "a row"}));
        assert_eq!(event["message"], REMOVED);
    }
}
