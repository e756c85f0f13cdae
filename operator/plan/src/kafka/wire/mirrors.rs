// SPDX-License-Identifier: Apache-2.0
//! The requests about mirrors.

use odradek_security::mirror_request::MirrorRequest;
use odradek_wire::messages::{ConfigResourceType, DescribeConfigsRequest, DescribeConfigsResource, MirrorDescription};
use odradek_wire::{ErrorCode, requests};

use super::{WireKafka, check_error, only};
use crate::kafka::{ClusterKey, KafkaFuture, KafkaMirrors};

impl KafkaMirrors for WireKafka {
    fn mirror<'a>(&'a self, cluster: &'a ClusterKey, name: &'a str) -> KafkaFuture<'a, Option<MirrorDescription>> {
        Box::pin(async move {
            let resource = DescribeConfigsResource {
                resource_type: ConfigResourceType::Mirror.into(),
                resource_name: name.into(),
                configuration_keys: None,
            };
            let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
            // While the source is down, which is when a failover needs this, each topic may have a problem with a long text.
            let mut connection = self.connect_for_all_topics(cluster).await?;
            let mut result = only(self.call_once(&mut connection, cluster, request).await?.results)?;
            if result.error_code == ErrorCode::ResourceNotFound.code() {
                return Ok(None);
            }
            check_error(result.error_code, result.error_message.as_deref())?;
            Ok(result.mirrors.pop().filter(|mirror| !mirror.id.is_nil()))
        })
    }

    fn alter_mirror<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        name: &'a str,
        request: &'a MirrorRequest,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            let entries = request.entries();
            let entries = entries.iter().map(|(name, value)| (*name, Some(value.as_str())));
            let request = requests::alter_settings(ConfigResourceType::Mirror, name, entries);
            let result = only(self.call(cluster, request).await?.responses)?;
            check_error(result.error_code, result.error_message.as_deref())
        })
    }
}
