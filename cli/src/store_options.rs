// SPDX-License-Identifier: Apache-2.0
//! The arguments of the commands that use a bucket without a broker.
use std::path::PathBuf;

use clap::Args;
use odradek_objects::{AddressingStyle, StoreConfig, StoreUrl};

#[derive(Debug, Args)]
pub(crate) struct StoreOptions {
    /// The cluster's bucket: `s3://BUCKET/PREFIX`, or a URL with `gs://`, `az://` or `file://`.
    url: StoreUrl,
    /// Server of the bucket, such as `http://localhost:9000` for MinIO; by default the cloud's own server.
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of an S3 bucket; by default `AWS_REGION`, or us-east-1.
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// Where requests to an S3 server name the bucket: `path` (the default), or `virtual-hosted` for the host name.
    #[arg(long, value_name = "STYLE")]
    addressing_style: Option<AddressingStyle>,
    /// A PEM file with CAs to trust in addition to the system's.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

impl StoreOptions {
    /// The settings of the store, which the caller has to validate.
    pub(crate) fn config(&self) -> StoreConfig {
        StoreConfig {
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            addressing_style: self.addressing_style,
            ca_file: self.ca_file.clone(),
            ..StoreConfig::new(self.url.clone())
        }
    }
}
