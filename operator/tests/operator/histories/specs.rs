// SPDX-License-Identifier: Apache-2.0
//! The specs and patches that the people in a history write.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::actions::{ClusterEdit, Edit, FieldGroup, ListenerEdit, Login, Spec, TeamSpec};
use super::features::Feature;
use super::resources::{
    BUCKET_SECRET, BUCKET_URL, CAPTURE, CHOSEN, CLUSTER, CONNECT, EVENTS, GROUP_SETTING, Kind, LAKE_URL, LINES,
    Namespace, Namespaces, ROOT, Slot, TEAM_GROUPS, TOPIC_SETTING, items,
};

/// The names and ports of the listeners that accept tokens.
pub(super) const PEOPLE: (&str, u16) = ("people", 9095);
pub(super) const PODS: (&str, u16) = ("pods", 9096);

pub(super) fn cluster(namespaces: &Namespaces, place: Namespace) -> Value {
    let has = |feature| place == Namespace::Home && namespaces.has(feature);
    let storage = if has(Feature::Ephemeral) {
        json!({"type": "ephemeral"})
    } else {
        json!({"type": "persistent-claim", "volumes": [{"id": 0, "size": "1Gi"}]})
    };
    let mut all_listeners = listeners(ListenerEdit::Port(9093), &Value::Null);
    if has(Feature::Identities) {
        let issuer = &namespaces.issuers.people.issuer;
        let oauth = json!({"issuer": issuer, "jwksUri": format!("{issuer}/keys"), "audience": ["kafka"], "groupsClaim": "groups"});
        all_listeners.extend([token_listener(PEOPLE, &json!({"type": "oauth", "oauth": oauth})), pods_listener()]);
    }
    let service = |feature| has(feature).then(|| json!({"replicas": 1, "tls": false}));
    json!({"spec": {
        "replicas": 1, "deletionPolicy": "Delete", "storage": storage,
        "config": {
            "group.initial.rebalance.delay.ms": 0, "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1,
        },
        "listeners": all_listeners,
        "authorization": authorization(place), "access": access(namespaces),
        "schemaRegistry": service(Feature::Registry), "restProxy": service(Feature::Proxy),
    }})
}

pub(super) fn cluster_patch(access: &Value, place: Namespace, present: &Value, edit: ClusterEdit) -> Value {
    let spec = match edit {
        ClusterEdit::Repair => json!({
            "paused": null, "template": null, "access": access,
            "listeners": listeners(ListenerEdit::Port(port(present)), present),
        }),
        ClusterEdit::Pause => json!({"paused": true}),
        ClusterEdit::ExcludeTenants => json!({"access": null}),
        ClusterEdit::RefusedVolume => {
            json!({"template": {"pod": {"volumes": [{"name": "logs", "hostPath": {"path": "/"}}]}}})
        }
        ClusterEdit::Authorization(is_on) => {
            // The listener for pods needs authorization. The next repair adds it again.
            let kept: Vec<_> =
                items(&present["spec"]["listeners"]).filter(|one| is_on || one["name"] != PODS.0).collect();
            json!({"authorization": is_on.then(|| authorization(place)), "listeners": kept})
        }
        ClusterEdit::Listener(edit) => json!({"listeners": listeners(edit, present)}),
        ClusterEdit::Rebalance { on_load, on_full_volume } => {
            json!({"rebalance": {"onLoad": on_load, "onFullVolume": on_full_volume}})
        }
        ClusterEdit::AddBucket => json!({
            "bucket": {"url": BUCKET_URL, "credentialsSecret": BUCKET_SECRET},
            "config": {"remote.log.probe.interval.ms": 1000, "remote.log.manager.task.retry.backoff.max.ms": 2000},
        }),
    };
    json!({"spec": spec})
}

/// Copies all values of `patch` into `target`. Unlike a merge patch it keeps nulls, so the result can remove fields.
pub(super) fn merge(target: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(fields) if target.is_object() => fields.iter().for_each(|(key, value)| merge(&mut target[key], value)),
        _ => target.clone_from(patch),
    }
}

/// The name of a group in the spec, and a value for each of its fields that no other action uses.
pub(super) fn other_values(group: FieldGroup) -> (&'static str, Value) {
    let (endpoint, missing) = ("https://store.example.com", format!("{BUCKET_SECRET}-missing"));
    match group {
        FieldGroup::Bucket => (
            "bucket",
            json!({
                "url": "s3://records/other", "endpoint": endpoint, "region": "other", "addressingStyle": "path",
                "checksum": "sha256", "kmsKeyId": "other", "credentialsSecret": missing, "caSecret": missing,
                "proxy": "http://proxy.example.com:3128",
            }),
        ),
        FieldGroup::Backup => {
            ("backup", json!({"restore": "Ask", "ignore": ["other"], "historyHours": 0, "dailyHistoryDays": 7}))
        }
        FieldGroup::RestoreFrom => (
            "restoreFrom",
            json!({
                "url": "s3://records/other", "clusterName": "other/other", "clusterId": "other", "snapshot": 1,
                "at": "2026-08-01T12:00:00Z", "newest": true, "acceptLoss": true, "endpoint": endpoint, "region": "other",
                "addressingStyle": "path", "credentialsSecret": missing,
            }),
        ),
    }
}

/// The beginning of a later minute.
pub(super) fn minutes_from_now(minutes: i64) -> Timestamp {
    Timestamp::from_second((Timestamp::now().as_second() / 60 + minutes) * 60).unwrap()
}

/// A daily window of one hour that opens at this time. India is always five and a half hours ahead of UTC.
pub(super) fn maintenance(opens: Timestamp) -> Value {
    let local = |minutes: i64| (opens + SignedDuration::from_mins(330 + minutes)).strftime("%H:%M").to_string();
    json!({"timeZone": "Asia/Kolkata", "windows": [{"start": local(0), "end": local(60)}]})
}

/// A patch of a Cluster's status with a record of balancing that no operator would write.
pub(super) fn forged_balancing_status(figure: i64) -> Value {
    let spent = json!({
        "lastStepMs": figure, "volumeBytes": figure, "zoneMoves": figure, "leaderMoves": figure, "replicaBytes": figure,
    });
    json!({"status": {"rebalance": {"automatic": {
        "reason": "not a reason!",
        "loads": [{"id": 0, "loadPercent": figure.clamp(i32::MIN.into(), i32::MAX.into())}],
        "moves": [{"description": "../\"\\\né}"}],
        "spent": vec![spent; 25],
        "unfinished": ["Volume/-1", "Leaders/99999999999", "/", ""],
    }}}})
}

fn port(cluster: &Value) -> i64 {
    let listener = items(&cluster["spec"]["listeners"]).find(|listener| listener["name"] == "scram");
    listener.and_then(|listener| listener["port"].as_i64()).unwrap_or(9093)
}

fn listeners(edit: ListenerEdit, present: &Value) -> Vec<Value> {
    let listener = |name: &str, port: i64, login: Option<&str>| {
        let mut listener = json!({"name": name, "port": port, "type": "internal", "tls": login == Some("tls")});
        listener["authentication"] = json!(login.map(|login| json!({"type": login})));
        listener
    };
    let mut all = vec![listener("admin", 9092, None), listener("mtls", 9094, Some("tls"))];
    all.extend(match edit {
        ListenerEdit::Port(port) => Some(listener("scram", port, Some("scram-sha-512"))),
        ListenerEdit::Certificates => Some(listener("scram", port(present), Some("tls"))),
        ListenerEdit::NoLogin => Some(listener("scram", port(present), None)),
        ListenerEdit::Remove => None,
    });
    if let Some(people) = items(&present["spec"]["listeners"]).find(|listener| listener["name"] == PEOPLE.0) {
        all.push(people.clone());
        all.extend(present["spec"]["authorization"].is_object().then(pods_listener));
    }
    all
}

fn token_listener((name, port): (&str, u16), authentication: &Value) -> Value {
    json!({"name": name, "port": port, "type": "internal", "tls": true, "authentication": authentication})
}

fn pods_listener() -> Value {
    token_listener(PODS, &json!({"type": "service-account"}))
}

fn authorization(place: Namespace) -> Value {
    let mut super_users = vec!["User:ANONYMOUS"];
    super_users.extend((place == Namespace::Home).then_some(ROOT));
    json!({"type": "simple", "superUsers": super_users})
}

pub(super) fn access(namespaces: &Namespaces) -> Value {
    let rule = |admitted: &[Namespace], prefix: &str, limits: Value| {
        let names: Vec<String> = admitted.iter().map(|namespace| namespaces.name(*namespace)).collect();
        let prefixes = json!({"topics": [prefix], "groups": [prefix], "users": [prefix]});
        json!({"namespaces": {"from": "Names", "names": names}, "prefixes": prefixes, "limits": limits})
    };
    let limited = |tenant: Namespace, limits| rule(&[tenant], tenant.prefix(), limits);
    let mut shared = rule(&[Namespace::Home, Namespace::Tenant], "a-", json!({"topics": 30, "users": 30}));
    shared["teams"] = json!(TEAM_GROUPS);
    json!([
        shared,
        rule(&[Namespace::Tenant], "e-", Value::Null),
        rule(&[Namespace::Tenant], "h-", json!({"partitions": 10, "groups": 5, "users": 10})),
        limited(Namespace::Shop, json!({"topics": 2, "groups": 1, "users": 2})),
        limited(Namespace::Bank, json!({"partitions": 3, "groups": 2, "users": 1})),
    ])
}

/// A new Topic, Group or User. `counter` makes its setting differ from all earlier ones.
pub(super) fn member(namespaces: &Namespaces, slot: Slot, spec: Spec, counter: u64) -> Value {
    let mut member = member_patch(namespaces, slot, Edit::Change(spec), counter);
    let cluster = if spec.is_parked { "mistyped" } else { CLUSTER };
    member["spec"]["clusterRef"] = json!({"name": cluster, "namespace": namespaces.name(spec.cluster)});
    if let Some(field) = slot.kind.name_field().filter(|_| spec.subject != slot.number) {
        member["spec"][field] = json!(Slot { number: spec.subject, ..slot }.name());
    }
    if slot.kind == Kind::Topic && slot.namespace == Namespace::Bank {
        member["spec"]["partitions"] = json!(spec.subject + 1);
    }
    member
}

pub(super) fn member_patch(namespaces: &Namespaces, slot: Slot, edit: Edit, counter: u64) -> Value {
    let spec = match (edit, slot.kind) {
        (Edit::Rotate, _) => return rotation(counter),
        (Edit::Pause, _) => json!({"paused": true}),
        (Edit::Retarget(cluster), _) => json!({"clusterRef": {"namespace": namespaces.name(cluster)}}),
        (Edit::Place { zone, is_pinned }, _) => {
            json!({"config": {"placement.leader.rack": zone, "placement.pinned": is_pinned}})
        }
        (Edit::Repair, Kind::User) => json!({"paused": null, "clusterRef": {"name": CLUSTER}, "template": null}),
        (Edit::Repair, _) => json!({"paused": null, "clusterRef": {"name": CLUSTER}, "config": {"unknown": null}}),
        (Edit::Invalidate, Kind::User) => {
            json!({"template": {"secret": {"metadata": {"labels": {"team": "not a label"}}}}})
        }
        (Edit::Invalidate, _) => json!({"config": {"unknown": "1"}}),
        (Edit::Change(spec), Kind::User) => {
            let chosen = json!({"secretKeyRef": {"name": CHOSEN, "key": "password"}});
            json!({
                "authentication": {
                    "type": if spec.login == Login::Certificate { "tls" } else { "scram-sha-512" },
                    "password": (spec.login == Login::ChosenPassword).then_some(chosen),
                },
                "authorization": {"type": "simple", "acls": [may_read(Slot { number: spec.subject, ..slot }.name())]},
            })
        }
        (Edit::Change(spec), kind) => {
            let (setting, base) =
                if kind == Kind::Topic { (TOPIC_SETTING, 86_400_000) } else { (GROUP_SETTING, 46_000) };
            json!({
                "deletionPolicy": if spec.deletes { "Delete" } else { "Retain" },
                "config": {setting: (base + counter).to_string()},
            })
        }
    };
    json!({"spec": spec})
}

/// A Team of the first Cluster, or a merge patch for it.
pub(super) fn team(namespaces: &Namespaces, spec: TeamSpec) -> Value {
    let authorization = if spec.denies {
        let denial = json!({"type": "deny", "resource": {"type": "topic", "name": spec.topic}, "operations": ["All"]});
        json!({"type": "simple", "roles": [{"role": "Reader", "prefix": "a-"}], "acls": [denial]})
    } else {
        reader_of(spec.topic)
    };
    json!({"spec": {"clusterRef": first_cluster(namespaces), "group": spec.group, "authorization": authorization}})
}

/// The User of a ServiceAccount, or a merge patch for it.
pub(super) fn app(namespaces: &Namespaces, topic: &str) -> Value {
    json!({"spec": {
        "clusterRef": first_cluster(namespaces), "paused": null,
        "authentication": {"type": "service-account"}, "authorization": reader_of(topic),
    }})
}

pub(super) fn first_cluster(namespaces: &Namespaces) -> Value {
    json!({"name": CLUSTER, "namespace": namespaces.name(Namespace::Home)})
}

fn reader_of(topic: &str) -> Value {
    json!({"type": "simple", "roles": [{"role": "Reader", "name": topic}], "acls": null})
}

pub(super) fn rotation(counter: u64) -> Value {
    json!({"metadata": {"annotations": {"odradek.dev/rotate": counter.to_string()}}})
}

pub(super) fn may_read(topic: &str) -> Value {
    json!({"resource": {"type": "topic", "name": topic}, "operations": ["Read"]})
}

pub(super) fn connect(namespaces: &Namespaces) -> Value {
    json!({"spec": {
        "clusterRef": first_cluster(namespaces),
        "replicas": i32::from(namespaces.has(Feature::Worker)),
        "groupId": CONNECT,
        "acls": [may_read(LINES)],
        "logging": {"level": "warn"},
        "config": {
            "plugin.discovery": "service_load", "offset.flush.interval.ms": 500,
            "offset.storage.partitions": 1, "status.storage.partitions": 1,
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        },
    }})
}

/// A Connector that copies the topic [`LINES`] to a file.
pub(super) fn sink(file: &str, state: &str) -> Value {
    json!({"spec": {
        "connectRef": {"name": CONNECT}, "class": "FileStreamSink", "state": state, "paused": null,
        "config": {"topics": LINES, "file": file},
    }})
}

/// A Capture that writes the topic [`EVENTS`] to files of JSON lines.
pub(super) fn capture(namespaces: &Namespaces) -> Value {
    json!({"spec": {
        "clusterRef": first_cluster(namespaces), "topics": [{"name": EVENTS, "value": "Json"}],
        "format": "JsonLines", "interval": "1s", "storage": {"url": LAKE_URL, "credentialsSecret": CAPTURE},
    }})
}
