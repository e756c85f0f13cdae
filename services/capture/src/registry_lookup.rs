// SPDX-License-Identifier: Apache-2.0
//! Looks schemas up in a registry with Confluent's API, and decides which of its errors say something about the schema.

use std::sync::Arc;

use odradek_capture_iceberg::{BoxFuture, Error};
use odradek_records::SchemaId;
use odradek_registry_client::{Error as RegistryError, Loader, Registry};
use tokio::sync::watch;

use crate::errors::{stopped, unavailable};
use crate::ports::{Lookup, SchemaLookup};

/// The reason why a schema is unusable is repeated in each of its rows.
const MAX_REASON_CHARACTERS: usize = 200;

pub(crate) struct RegistryLookup {
    pub(crate) registry: Option<watch::Receiver<Registry>>,
    pub(crate) loader: Loader,
    /// The subject of the topic's values, which selects the context of the ids.
    pub(crate) subject: String,
}

impl RegistryLookup {
    async fn load(&self, id: SchemaId) -> Result<(odradek_registry_formats::Schema, usize), Option<RegistryError>> {
        let registry = self.registry.as_ref().ok_or(None)?.borrow().clone();
        self.loader.load_for_record(&registry, &self.subject, id).await.map_err(Some)
    }

    /// Fails unless a registry responds and accepts the login.
    pub(crate) async fn probe(&self) -> Result<(), Error> {
        // Ids count from 1.
        match self.load(SchemaId::Number(0)).await {
            Ok(_) | Err(Some(RegistryError::Refused { status: 403 | 404, .. })) => Ok(()),
            Err(Some(error)) => Err(unavailable(error.to_string())),
            Err(None) => Err(no_registry()),
        }
    }
}

impl SchemaLookup for RegistryLookup {
    fn look_up(&mut self, id: SchemaId) -> BoxFuture<'_, Result<Lookup, Error>> {
        Box::pin(async move {
            match self.load(id).await {
                Ok((schema, bytes)) => Ok(Lookup::Found(Arc::new(schema), bytes)),
                Err(Some(error)) if error.is_unknown_id() => Ok(Lookup::Unknown),
                Err(Some(RegistryError::Invalid(reason))) => {
                    Ok(Lookup::Unusable(reason.chars().take(MAX_REASON_CHARACTERS).collect()))
                }
                // Only this partition waits, and it continues by itself once the account has the permission.
                Err(Some(error @ RegistryError::Refused { status: 403, .. })) => Err(unavailable(format!(
                    "the account may not read schema {id}: {error}; allow the operation READ on a subject that has this \
                     schema and on the subjects that it refers to, or register the same schema in {}",
                    self.subject
                ))),
                Err(Some(error)) => Err(unavailable(format!("cannot look up schema {id}: {error}"))),
                Err(None) => Err(no_registry()),
            }
        })
    }
}

fn no_registry() -> Error {
    stopped("no schema registry is known; name one, or capture the topic as TOPIC:json or TOPIC:bytes")
}
