// SPDX-License-Identifier: Apache-2.0
//! Administration of ACLs, and the operations that they allow the client's own account.

use std::collections::BTreeMap;

use odradek_model::TopicName;
use odradek_wire::messages::{
    AclCreation, CreateAclsRequest, DescribeAclsResponse, DescribeClusterRequest, MetadataRequest,
};
use odradek_wire::{ErrorCode, requests};

use crate::cluster::Client;
use crate::error::{Error, Subject, check};

fn acls_of(response: &DescribeAclsResponse) -> impl Iterator<Item = AclCreation> {
    response.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| AclCreation {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            resource_pattern_type: resource.pattern_type,
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        })
    })
}

impl Client {
    /// All ACLs.
    ///
    /// # Errors
    /// Fails if no broker can be reached, the cluster has no authorizer, or the account may not describe the cluster.
    pub async fn acls(&mut self) -> Result<Vec<AclCreation>, Error> {
        let response = self.call(|_| requests::describe_acls(None)).await?;
        check(|| Subject::Cluster, response.error_code, response.error_message.as_deref())?;
        Ok(acls_of(&response).collect())
    }

    /// Creates ACLs.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because an ACL is invalid or the
    /// account may not alter the cluster. Some of the ACLs may have been created.
    pub async fn create_acls(&mut self, acls: &[AclCreation]) -> Result<(), Error> {
        let response = self
            .call_controller(
                |_| CreateAclsRequest { creations: acls.to_vec() },
                |all| Some(all.results.first()?.error_code),
            )
            .await?;
        for result in response.results {
            check(|| Subject::Cluster, result.error_code, result.error_message.as_deref())?;
        }
        self.await_acl(acls.last(), true).await;
        Ok(())
    }

    /// Deletes exactly these ACLs, and returns those that existed.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the account may not alter the
    /// cluster. Some of the ACLs may have been deleted.
    pub async fn delete_acls(&mut self, acls: &[AclCreation]) -> Result<Vec<AclCreation>, Error> {
        let request = requests::delete_acls(acls);
        let response =
            self.call_controller(|_| request.clone(), |all| Some(all.filter_results.first()?.error_code)).await?;
        let mut deleted = Vec::new();
        for (acl, result) in acls.iter().zip(response.filter_results) {
            check(|| Subject::Cluster, result.error_code, result.error_message.as_deref())?;
            for matching in &result.matching_acls {
                check(|| Subject::Cluster, matching.error_code, matching.error_message.as_deref())?;
            }
            if !result.matching_acls.is_empty() {
                deleted.push(acl.clone());
            }
        }
        self.await_acl(deleted.last(), false).await;
        Ok(deleted)
    }

    /// Waits until the brokers have the last change of a request. They apply changes in order.
    async fn await_acl(&mut self, acl: Option<&AclCreation>, exists: bool) {
        let Some(acl) = acl else { return };
        // The change may have taken the right to list ACLs from this account.
        let has_change = |response: &DescribeAclsResponse| {
            response.error_code != 0 || acls_of(response).any(|found| found == *acl) == exists
        };
        self.await_change(requests::describe_acls(Some(&acl.principal)), has_change).await;
    }

    /// The operations on the cluster that this account may do, one bit for each.
    ///
    /// # Errors
    /// Fails if no broker can be reached, or if the broker does not support or rejects `DescribeCluster`.
    pub async fn cluster_operations(&mut self) -> Result<i32, Error> {
        let request =
            DescribeClusterRequest { include_cluster_authorized_operations: true, ..DescribeClusterRequest::default() };
        let response = self.call(|_| request.clone()).await?;
        check(|| Subject::Cluster, response.error_code, response.error_message.as_deref())?;
        Ok(response.cluster_authorized_operations)
    }

    /// The operations on a topic that this account may do, one bit for each; `i32::MIN` if the broker does not say.
    ///
    /// # Errors
    /// Fails if no broker can be reached, the topic does not exist, or the account may not describe it.
    pub async fn topic_operations(&mut self, topic: &TopicName) -> Result<i32, Error> {
        let response = self
            .call(|version| MetadataRequest {
                include_topic_authorized_operations: version >= 8,
                ..requests::describe_topic(topic)
            })
            .await?;
        let found = response.topics.into_iter().next().unwrap_or_default();
        check(|| Subject::Topic(topic.clone()), found.error_code, None)?;
        Ok(found.topic_authorized_operations)
    }

    /// As [`Self::topic_operations`], by name, for topics that need not exist. A hidden topic has no operations.
    ///
    /// # Errors
    /// Fails if no broker can be reached, or if the broker rejects the request as a whole. An error of a single topic
    /// does not fail the call.
    pub async fn operations_of_topics(&mut self, topics: &[TopicName]) -> Result<BTreeMap<String, i32>, Error> {
        let names = topics.iter().flat_map(|topic| requests::describe_topic(topic).topics.unwrap_or_default());
        let topics = Some(names.collect::<Vec<_>>());
        let response = self
            .call(|version| MetadataRequest {
                topics: topics.clone(),
                allow_auto_topic_creation: false,
                include_topic_authorized_operations: version >= 8,
                ..MetadataRequest::default()
            })
            .await?;
        check(|| Subject::Cluster, response.error_code, None)?;
        let operations = response.topics.into_iter().filter_map(|found| {
            let is_hidden = found.error_code == ErrorCode::TopicAuthorizationFailed.code();
            Some((found.name?.into(), if is_hidden { 0 } else { found.topic_authorized_operations }))
        });
        Ok(operations.collect())
    }
}
