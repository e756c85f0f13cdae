// SPDX-License-Identifier: Apache-2.0
//! The URL of a store, and the settings for reaching it.
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::key::check_key;

/// Google allows the longest names of buckets.
const MAX_BUCKET_BYTES: usize = 222;

/// A URL or a setting is invalid. The message omits the value, into which a user may have put a password.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct InvalidConfig(&'static str);

/// The API of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cloud {
    /// Amazon S3, or a compatible server.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

impl Cloud {
    /// The scheme of this cloud's URLs.
    pub fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        }
    }
}

/// The parts of a URL such as `s3://bucket/prefix`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketUrl {
    /// The API of the bucket.
    pub cloud: Cloud,
    /// The name of the bucket, or of the container in Azure.
    pub bucket: String,
    /// The text that precedes every key. It is empty or ends with `/`.
    pub prefix: String,
}

/// The location of a store. It is parsed from a URL, and displayed as one without a trailing slash.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum StoreUrl {
    /// `s3://bucket/prefix`, `gs://bucket/prefix` or `az://container/prefix`. The prefix is optional.
    Bucket(BucketUrl),
    /// `file:///path`. The path is absolute, and is taken literally, without percent-decoding.
    Directory(PathBuf),
}

impl FromStr for StoreUrl {
    type Err = InvalidConfig;

    fn from_str(text: &str) -> Result<Self, InvalidConfig> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let rest = rest.trim_end_matches('/');
        if scheme == "file" {
            require(rest.starts_with('/'), "a file:// URL needs an absolute path, as in file:///var/objects")?;
            return Ok(Self::Directory(rest.into()));
        }
        let cloud = [Cloud::S3, Cloud::Google, Cloud::Azure].into_iter().find(|cloud| cloud.scheme() == scheme);
        let cloud = cloud.ok_or(InvalidConfig("the URL of a store must begin with s3://, gs://, az:// or file://"))?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        require(
            bucket.len() <= MAX_BUCKET_BYTES && is_name(bucket),
            "the URL of a store needs a bucket name of letters, digits and `-_.`; set the endpoint and credentials separately",
        )?;
        require(
            prefix.is_empty() || check_key(prefix).is_ok(),
            "the prefix in the URL of a store may have 511 letters, digits and `-_.=/`, and no segment may be empty or \
             begin with a dot",
        )?;
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self::Bucket(BucketUrl { cloud, bucket: bucket.to_owned(), prefix }))
    }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bucket(BucketUrl { cloud, bucket, prefix }) => {
                formatter.write_str(format!("{}://{bucket}/{prefix}", cloud.scheme()).trim_end_matches('/'))
            }
            Self::Directory(path) => write!(formatter, "file://{}", path.display()),
        }
    }
}

impl TryFrom<String> for StoreUrl {
    type Error = InvalidConfig;

    fn try_from(text: String) -> Result<Self, InvalidConfig> {
        text.parse()
    }
}

impl From<StoreUrl> for String {
    fn from(url: StoreUrl) -> Self {
        url.to_string()
    }
}

/// Where a request to an S3 server names the bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AddressingStyle {
    /// `https://SERVER/BUCKET/KEY`.
    Path,
    /// `https://BUCKET.SERVER/KEY`.
    VirtualHosted,
}

impl FromStr for AddressingStyle {
    type Err = InvalidConfig;

    fn from_str(text: &str) -> Result<Self, InvalidConfig> {
        match text {
            "path" => Ok(Self::Path),
            "virtual-hosted" => Ok(Self::VirtualHosted),
            _ => Err(InvalidConfig("the addressing style must be path or virtual-hosted")),
        }
    }
}

/// How an S3 server verifies that an upload has arrived intact.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UploadChecksum {
    /// A CRC-64/NVME in a header. It takes little processor time, but not all servers know it.
    Crc64Nvme,
    /// A SHA-256 in the signature of the request, which needs no checksum header.
    Sha256,
}

impl FromStr for UploadChecksum {
    type Err = InvalidConfig;

    fn from_str(text: &str) -> Result<Self, InvalidConfig> {
        match text {
            "crc64nvme" => Ok(Self::Crc64Nvme),
            "sha256" => Ok(Self::Sha256),
            _ => Err(InvalidConfig("the checksum must be crc64nvme or sha256")),
        }
    }
}

/// The settings of a store. A directory uses only `url`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StoreConfig {
    /// The location of the objects.
    pub url: StoreUrl,
    /// The server's URL without the bucket, such as `https://minio.example:9000`. The default is the cloud's own server.
    /// For Azure, `https://ACCOUNT.blob.core.windows.net` also names the storage account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The region of an S3 bucket. The default is `AWS_REGION` of the environment, or else `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Where requests to an S3 server name the bucket. The default is the path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addressing_style: Option<AddressingStyle>,
    /// The checksum of uploads to an S3 server. The default is the CRC if the server verifies it, and otherwise SHA-256.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<UploadChecksum>,
    /// The id, alias or ARN of the key with which S3 encrypts new objects (SSE-KMS). The default is the bucket's encryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kms_key_id: Option<String>,
    /// A directory with one file for each credential, such as a mounted Secret. Changes take effect without a restart.
    /// Without the directory, credentials come from the environment or from workload identity.
    ///
    /// | cloud | files |
    /// |---|---|
    /// | S3 | `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, optionally with `AWS_SESSION_TOKEN` |
    /// | Google | `GOOGLE_SERVICE_ACCOUNT_KEY` or `key.json`, with the JSON key of a service account |
    /// | Azure | `AZURE_STORAGE_ACCOUNT_KEY`; or `AZURE_STORAGE_SAS_TOKEN`; or `AZURE_CLIENT_ID`, `AZURE_CLIENT_SECRET` and `AZURE_TENANT_ID`. Also `AZURE_STORAGE_ACCOUNT_NAME`, unless the endpoint names the account |
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_directory: Option<PathBuf>,
    /// A PEM file with CAs to trust in addition to the system's. Changes take effect without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// The `http://` URL of a proxy, which takes the place of `HTTPS_PROXY` and `HTTP_PROXY` for this store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
}

impl StoreConfig {
    /// The default settings for a URL.
    pub fn new(url: StoreUrl) -> Self {
        Self {
            url,
            endpoint: None,
            region: None,
            addressing_style: None,
            checksum: None,
            kms_key_id: None,
            credentials_directory: None,
            ca_file: None,
            proxy: None,
        }
    }

    /// Whether this store can [copy](crate::ObjectStore::copy) the objects of `source` by itself. Otherwise the caller has to
    /// read and upload them.
    pub fn can_copy_from(&self, source: &Self) -> bool {
        match (&self.url, &source.url) {
            (StoreUrl::Directory(_), StoreUrl::Directory(_)) => true,
            (StoreUrl::Bucket(own), StoreUrl::Bucket(other)) => {
                own.cloud == other.cloud
                    && (own.bucket == other.bucket || own.cloud == Cloud::S3)
                    && self.endpoint == source.endpoint
                    && self.region == source.region
                    && self.credentials_directory == source.credentials_directory
            }
            _ => false,
        }
    }

    /// Checks the syntax of the settings, without any I/O.
    ///
    /// # Errors
    /// Fails if the endpoint, the region, the KMS key or the proxy is invalid.
    pub fn validate(&self) -> Result<(), InvalidConfig> {
        let is_server = |url: &str| {
            url.strip_prefix("https://").or(url.strip_prefix("http://")).is_some_and(|rest| {
                rest.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '[')
                    && rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/[]".contains(&byte))
            })
        };
        require(
            self.endpoint.as_deref().is_none_or(is_server),
            "the endpoint must be an https:// or http:// URL without a user, a password or a query",
        )?;
        require(self.region.as_deref().is_none_or(is_name), "the region must be a name such as eu-central-1")?;
        if let Some(key) = &self.kms_key_id {
            require(
                matches!(self.url, StoreUrl::Bucket(BucketUrl { cloud: Cloud::S3, .. })),
                "a KMS key needs an s3:// URL; in other clouds, make it the default key of the bucket",
            )?;
            require(
                !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/".contains(&byte)),
                "the KMS key must be an id, an alias or an ARN of letters, digits and `-_.:/`",
            )?;
        }
        require(
            self.proxy.as_deref().is_none_or(|proxy| proxy.starts_with("http://")),
            "the proxy must be an http:// URL",
        )
    }
}

/// Omits the proxy and the endpoint, whose URLs may contain a password.
impl fmt::Debug for StoreConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("StoreConfig").field("url", &self.url).finish_non_exhaustive()
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn require(holds: bool, message: &'static str) -> Result<(), InvalidConfig> {
    if holds { Ok(()) } else { Err(InvalidConfig(message)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_displayed_as_it_was_parsed() {
        for text in ["s3://bucket", "gs://a.b_c/one/two", "az://container/one", "file:///var/my objects"] {
            assert_eq!(text.parse::<StoreUrl>().unwrap().to_string(), text);
            assert_eq!(format!("{text}/").parse::<StoreUrl>(), text.parse::<StoreUrl>());
        }
        let expected = BucketUrl { cloud: Cloud::Google, bucket: "a".into(), prefix: "b/c/".into() };
        assert_eq!("gs://a/b/c".parse::<StoreUrl>(), Ok(StoreUrl::Bucket(expected)));
    }

    #[test]
    fn a_store_copies_only_from_its_own_server_with_its_own_credentials() {
        let config = |url: &str| StoreConfig::new(url.parse().unwrap());
        for (own, source, expected) in [
            ("file:///a", "file:///b", true),
            ("s3://a", "s3://b/c", true),
            ("gs://a/b", "gs://a/c", true),
            ("gs://a", "gs://b", false),
            ("s3://a", "az://a", false),
            ("file:///a", "s3://a", false),
        ] {
            assert_eq!(config(own).can_copy_from(&config(source)), expected, "{own} from {source}");
        }
        for source in [
            StoreConfig { endpoint: Some("https://other".into()), ..config("s3://a") },
            StoreConfig { region: Some("other".into()), ..config("s3://a") },
            StoreConfig { credentials_directory: Some("/other".into()), ..config("s3://a") },
        ] {
            assert!(source.can_copy_from(&source) && !config("s3://a").can_copy_from(&source));
        }
    }

    #[test]
    fn a_kms_key_is_rejected_where_it_would_have_no_effect() {
        for (url, is_valid) in [("s3://a", true), ("gs://a", false), ("az://a", false), ("file:///a", false)] {
            let config = StoreConfig { kms_key_id: Some("alias/a".into()), ..StoreConfig::new(url.parse().unwrap()) };
            assert_eq!(config.validate().is_ok(), is_valid, "{url}");
        }
    }

    #[test]
    fn invalid_urls_are_rejected() {
        let texts = "bucket https://a s3:// s3:///a s3://a//b s3://a/../b s3://a:b@c az://a/b?sig=c file://a file:///";
        for text in texts.split(' ') {
            assert!(text.parse::<StoreUrl>().is_err(), "{text}");
        }
    }

    #[test]
    fn an_endpoint_with_credentials_is_rejected_and_not_shown() {
        let config = |endpoint: &str| StoreConfig {
            endpoint: Some(endpoint.to_owned()),
            proxy: Some("http://alice:hunter2@proxy".to_owned()),
            ..StoreConfig::new("s3://bucket".parse().unwrap())
        };
        assert_eq!(config("http://[::1]:9000/account").validate(), Ok(()));
        for endpoint in ["minio:9000", "https://", "https://alice:hunter2@minio", "https://minio?sig=hunter2"] {
            assert!(config(endpoint).validate().is_err(), "{endpoint}");
            assert!(!format!("{:?}", config(endpoint)).contains("hunter2"));
        }
    }
}
