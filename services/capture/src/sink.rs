// SPDX-License-Identifier: Apache-2.0
//! What Iceberg tables and plain files have in common for a writer: files that become visible together with a position.

mod iceberg;
mod plain_files;
mod port;

use std::sync::Arc;

use odradek_capture_iceberg::{Environment, Error};

use crate::errors::stopped;
use crate::options::{Destination, TableOptions};
use crate::planted::Planted;
pub(crate) use port::{Sink, Summary};

/// Loads the table, and creates it if it is missing.
pub(crate) async fn open(
    destination: &Destination,
    options: &TableOptions,
    environment: Arc<dyn Environment>,
    planted: Planted,
) -> Result<Box<dyn Sink>, Error> {
    Ok(match destination.clone() {
        Destination::Iceberg { storage, catalog, maintenance } => {
            Box::new(iceberg::IcebergSink::open(storage, catalog, maintenance, options, environment).await?)
        }
        Destination::Files { .. } if options.mode.is_latest() => {
            return Err(stopped("plain files cannot have one row for each key; write an Iceberg table"));
        }
        Destination::Files { storage, format } => {
            Box::new(plain_files::PlainFiles::open(storage, format, options, environment, planted).await?)
        }
    })
}
