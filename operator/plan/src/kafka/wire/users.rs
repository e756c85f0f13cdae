// SPDX-License-Identifier: Apache-2.0
//! Describes and changes users with Kafka's protocol.

use std::collections::{BTreeMap, BTreeSet};

use odradek_security::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use odradek_security::quota::{EntityType, QuotaKey, QuotaValue};
use odradek_security::sasl::{MIN_ITERATIONS, ScramMechanism};
use odradek_wire::messages::{
    AclCreation, AclDescription, AlterClientQuotasRequest, AlteredEntity, ComponentData, CreateAclsRequest,
    DescribeAclsResource, DescribeClientQuotasRequest, EntityData, OpData, QuotaMatchType, ScramCredentialUpsertion,
};
use odradek_wire::{ErrorCode, Text, requests};

use super::{WireKafka, check_error, only};
use crate::kafka::users::{KafkaUsers, ScramPassword, UserChanges, UserView, principal};
use crate::kafka::{ClusterKey, KafkaError, KafkaFuture};

/// Maximum number of access control lists in a request. Brokers accept 10,000, with 8 MiB of text.
const ACLS_AT_ONCE: usize = 1000;

impl WireKafka {
    async fn mechanisms(&self, cluster: &ClusterKey, name: &str) -> Result<BTreeSet<ScramMechanism>, KafkaError> {
        let response = self.call(cluster, requests::describe_credentials(name)).await?;
        check_error(response.error_code, response.error_message.as_deref())?;
        let user = only(response.results)?;
        if user.error_code == ErrorCode::ResourceNotFound as i16 {
            return Ok(BTreeSet::new());
        }
        check_error(user.error_code, user.error_message.as_deref())?;
        Ok(user.credential_infos.iter().filter_map(|info| ScramMechanism::from_id(info.mechanism)).collect())
    }

    /// The access control lists of a principal; `None` if the brokers store none.
    async fn acls(&self, cluster: &ClusterKey, principal: &str) -> Result<Option<BTreeSet<Acl>>, KafkaError> {
        let response = self.call(cluster, requests::describe_acls(Some(principal))).await?;
        if response.error_code == ErrorCode::SecurityDisabled as i16 {
            return Ok(None);
        }
        check_error(response.error_code, response.error_message.as_deref())?;
        let acls = response.resources.iter().flat_map(|resource| {
            // Types that only later versions know are left to them.
            resource.acls.iter().filter_map(|acl| described_acl(resource, acl))
        });
        Ok(Some(acls.collect()))
    }

    async fn quotas(&self, cluster: &ClusterKey, name: &str) -> Result<BTreeMap<QuotaKey, QuotaValue>, KafkaError> {
        let user = ComponentData {
            entity_type: Text::from_static(EntityType::User.name()),
            match_type: QuotaMatchType::Exact.into(),
            r#match: Some(Text::from(name)),
        };
        // Strict: without the quotas of the user together with a client id.
        let request = DescribeClientQuotasRequest { components: vec![user], strict: true };
        let response = self.call(cluster, request).await?;
        check_error(response.error_code, response.error_message.as_deref())?;
        let values = response.entries.iter().flatten().flat_map(|entry| &entry.values);
        Ok(values.filter_map(|quota| Some((QuotaKey::from_name(&quota.key)?, QuotaValue::new(quota.value)?))).collect())
    }

    async fn create_acls(&self, cluster: &ClusterKey, acls: &[Acl]) -> Result<(), KafkaError> {
        for acls in acls.chunks(ACLS_AT_ONCE) {
            let request = CreateAclsRequest { creations: creations(acls) };
            for result in self.call(cluster, request).await?.results {
                check_error(result.error_code, result.error_message.as_deref())?;
            }
        }
        Ok(())
    }

    async fn delete_acls(&self, cluster: &ClusterKey, acls: &[Acl]) -> Result<(), KafkaError> {
        for acls in acls.chunks(ACLS_AT_ONCE) {
            let request = requests::delete_acls(&creations(acls));
            for result in self.call(cluster, request).await?.filter_results {
                check_error(result.error_code, result.error_message.as_deref())?;
                for acl in result.matching_acls {
                    check_error(acl.error_code, acl.error_message.as_deref())?;
                }
            }
        }
        Ok(())
    }

    async fn set_password(&self, cluster: &ClusterKey, name: &str, new: &ScramPassword) -> Result<(), KafkaError> {
        // Takes about 3 ms. All users have the same number of iterations, so that it reveals nothing about them.
        let salted = new.mechanism.salted_password(new.password.as_bytes(), &new.salt, MIN_ITERATIONS);
        let upsertion = ScramCredentialUpsertion {
            name: Text::from(name),
            mechanism: new.mechanism.id(),
            iterations: i32::try_from(MIN_ITERATIONS).unwrap_or(i32::MAX),
            salt: new.salt.clone().into(),
            salted_password: salted.into(),
        };
        let result = only(self.call(cluster, requests::set_credential(upsertion)).await?.results)?;
        check_error(result.error_code, result.error_message.as_deref())
    }

    async fn delete_password(
        &self,
        cluster: &ClusterKey,
        name: &str,
        mechanism: ScramMechanism,
    ) -> Result<(), KafkaError> {
        let result = only(self.call(cluster, requests::delete_credential(name, mechanism.id())).await?.results)?;
        if result.error_code == ErrorCode::ResourceNotFound as i16 {
            return Ok(());
        }
        check_error(result.error_code, result.error_message.as_deref())
    }

    async fn alter_quotas(
        &self,
        cluster: &ClusterKey,
        name: &str,
        quotas: &BTreeMap<QuotaKey, Option<QuotaValue>>,
    ) -> Result<(), KafkaError> {
        let entity =
            EntityData { entity_type: Text::from_static(EntityType::User.name()), entity_name: Some(Text::from(name)) };
        let ops = quotas.iter().map(|(key, value)| OpData {
            key: Text::from_static(key.name()),
            value: value.map_or_default(QuotaValue::get),
            remove: value.is_none(),
        });
        let request = AlterClientQuotasRequest {
            entries: vec![AlteredEntity { entity: vec![entity], ops: ops.collect() }],
            validate_only: false,
        };
        let result = only(self.call(cluster, request).await?.entries)?;
        check_error(result.error_code, result.error_message.as_deref())
    }
}

fn creations(acls: &[Acl]) -> Vec<AclCreation> {
    let creation = |acl: &Acl| AclCreation {
        resource_type: acl.resource.id(),
        resource_name: Text::from(&acl.name),
        resource_pattern_type: acl.pattern.id(),
        principal: Text::from(&acl.principal),
        host: Text::from(&acl.host),
        operation: acl.operation.id(),
        permission_type: acl.permission.id(),
    };
    acls.iter().map(creation).collect()
}

fn described_acl(resource: &DescribeAclsResource, acl: &AclDescription) -> Option<Acl> {
    Some(Acl {
        resource: ResourceType::from_id(resource.resource_type)?,
        pattern: PatternType::from_id(resource.pattern_type)?,
        name: resource.resource_name.to_string(),
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: Operation::from_id(acl.operation)?,
        permission: Permission::from_id(acl.permission_type)?,
    })
}

impl KafkaUsers for WireKafka {
    fn user<'a>(&'a self, cluster: &'a ClusterKey, name: &'a str) -> KafkaFuture<'a, UserView> {
        Box::pin(async move {
            Ok(UserView {
                mechanisms: self.mechanisms(cluster, name).await?,
                acls: self.acls(cluster, &principal(name)).await?,
                quotas: self.quotas(cluster, name).await?,
            })
        })
    }

    fn alter_user<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        name: &'a str,
        changes: &'a UserChanges,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            self.create_acls(cluster, &changes.created_acls).await?;
            if let Some(password) = &changes.password {
                self.set_password(cluster, name, password).await?;
            }
            for mechanism in &changes.deleted_mechanisms {
                self.delete_password(cluster, name, *mechanism).await?;
            }
            self.delete_acls(cluster, &changes.deleted_acls).await?;
            if !changes.quotas.is_empty() {
                self.alter_quotas(cluster, name, &changes.quotas).await?;
            }
            Ok(())
        })
    }
}
