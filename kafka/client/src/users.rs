// SPDX-License-Identifier: Apache-2.0
//! Administration of SCRAM credentials and client quotas.

use std::collections::BTreeMap;

use odradek_wire::messages::{
    AlterUserScramCredentialsRequest, CredentialInfo, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, EntryData, ScramCredentialUpsertion,
};
use odradek_wire::{ErrorCode, requests};

use crate::cluster::Client;
use crate::error::{Error, Subject, check};

impl Client {
    /// All users with their SCRAM credentials.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the account may not describe
    /// the cluster.
    pub async fn users(&mut self) -> Result<BTreeMap<String, Vec<CredentialInfo>>, Error> {
        // Null also stands for all users, but Kafka 4.3 never responds to it if the account lacks the right.
        self.describe_users(DescribeUserScramCredentialsRequest { users: Some(Vec::new()) }).await
    }

    /// The SCRAM credentials of a user.
    ///
    /// # Errors
    /// Fails with `RESOURCE_NOT_FOUND` if the user has no credentials. Also fails if no broker can be reached, or if
    /// the account may not describe the cluster.
    pub async fn credentials(&mut self, user: &str) -> Result<Vec<CredentialInfo>, Error> {
        let found = self.describe_users(requests::describe_credentials(user)).await?.remove(user);
        found.ok_or_else(|| Error::refused(Subject::User(user.to_owned()), ErrorCode::ResourceNotFound))
    }

    async fn describe_users(
        &mut self,
        request: DescribeUserScramCredentialsRequest,
    ) -> Result<BTreeMap<String, Vec<CredentialInfo>>, Error> {
        let response = self.call(|_| request.clone()).await?;
        check(|| Subject::Cluster, response.error_code, response.error_message.as_deref())?;
        let mut users = BTreeMap::new();
        for result in response.results {
            check(|| Subject::User(result.user.to_string()), result.error_code, result.error_message.as_deref())?;
            users.insert(result.user.into(), result.credential_infos);
        }
        Ok(users)
    }

    /// Creates or replaces one SCRAM credential. Brokers refuse a request with several changes of one user.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the credential is invalid or
    /// the account may not alter the cluster.
    pub async fn set_credential(&mut self, credential: ScramCredentialUpsertion) -> Result<(), Error> {
        let (user, mechanism) = (credential.name.to_string(), credential.mechanism);
        self.alter_credential(&user, mechanism, requests::set_credential(credential)).await
    }

    /// Deletes the credential of a user for the mechanism with this number.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the user has no such
    /// credential.
    pub async fn delete_credential(&mut self, user: &str, mechanism: i8) -> Result<(), Error> {
        self.alter_credential(user, mechanism, requests::delete_credential(user, mechanism)).await
    }

    async fn alter_credential(
        &mut self,
        user: &str,
        mechanism: i8,
        request: AlterUserScramCredentialsRequest,
    ) -> Result<(), Error> {
        let response = self.call_controller(|_| request.clone(), |all| Some(all.results.first()?.error_code)).await?;
        for result in response.results {
            check(|| Subject::User(user.to_owned()), result.error_code, result.error_message.as_deref())?;
        }
        // A replaced credential looks like the old one, so this waits only for new and deleted ones.
        let exists = request.deletions.is_empty();
        let has_change = |response: &DescribeUserScramCredentialsResponse| {
            let mut credentials = response.results.iter().flat_map(|result| &result.credential_infos);
            response.error_code != 0 || credentials.any(|found| found.mechanism == mechanism) == exists
        };
        self.await_change(requests::describe_credentials(user), has_change).await;
        Ok(())
    }

    /// All client quotas.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the account lacks
    /// `DescribeConfigs` on the cluster.
    pub async fn quotas(&mut self) -> Result<Vec<EntryData>, Error> {
        let response = self.call(|_| DescribeClientQuotasRequest { components: Vec::new(), strict: false }).await?;
        check(|| Subject::Cluster, response.error_code, response.error_message.as_deref())?;
        Ok(response.entries.unwrap_or_default())
    }
}
