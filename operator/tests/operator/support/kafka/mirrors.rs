// SPDX-License-Identifier: Apache-2.0
//! The mirrors of the fake brokers, which have no topics. The histories send the same requests to real brokers.

use odradek_model::{MirrorId, MirrorSpec};
use odradek_plan::kafka::{
    ClusterKey, KafkaError, KafkaFuture, KafkaMirrors, MirrorAction, MirrorDescription, MirrorRequest,
};
use odradek_wire::{ErrorCode, Text};

use super::{FakeKafka, key};

#[derive(Default)]
pub(crate) struct FakeMirror {
    /// `None` if the mirror does not exist.
    pub(crate) spec: Option<MirrorSpec>,
    /// Each password that was sent.
    pub(crate) passwords: Vec<String>,
}

impl FakeKafka {
    pub(crate) fn with_mirror<T>(
        &self,
        namespace: &str,
        cluster: &str,
        name: &str,
        f: impl FnOnce(&FakeMirror) -> T,
    ) -> T {
        f(self.state.lock().unwrap().mirrors.entry((key(namespace, cluster), name.into())).or_default())
    }
}

fn describe(spec: &MirrorSpec) -> MirrorDescription {
    let texts = |all: &[String]| all.iter().map(|text| Text::from(text.as_str())).collect();
    MirrorDescription {
        id: "3u5Ke7bcQ4S1RZJ0PYzwkQ".parse::<MirrorId>().unwrap().0,
        bootstrap: texts(&spec.source.bootstrap),
        authentication: spec.source.authentication.name().into(),
        topics_include: texts(&spec.topics.include),
        groups_include: texts(&spec.groups.include),
        is_paused: spec.is_paused,
        source_cluster_id: "source".into(),
        has_progress: true,
        ..MirrorDescription::default()
    }
}

impl KafkaMirrors for FakeKafka {
    fn mirror<'a>(&'a self, cluster: &'a ClusterKey, name: &'a str) -> KafkaFuture<'a, Option<MirrorDescription>> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                state.mirrors.get(&(cluster.clone(), name.into()))?.spec.as_ref().map(describe)
            })
        })
    }

    fn alter_mirror<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        name: &'a str,
        request: &'a MirrorRequest,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                let mirror = state.mirrors.entry((cluster.clone(), name.into())).or_default();
                let (spec, credentials) = match request.action.clone() {
                    MirrorAction::Create { spec, credentials } => (Some(spec), Some(credentials)),
                    _ if mirror.spec.is_none() => {
                        let code = ErrorCode::ResourceNotFound.name().to_owned();
                        return Err(KafkaError::Refused { code, message: None, retriable: false });
                    }
                    MirrorAction::Update { spec, credentials } => (Some(spec), credentials),
                    MirrorAction::Delete => (None, None),
                    other => panic!("a mirror without topics needs no {other:?}"),
                };
                mirror.spec = spec;
                mirror.passwords.extend(credentials.and_then(|credentials| credentials.password));
                Ok(())
            })?
        })
    }
}
