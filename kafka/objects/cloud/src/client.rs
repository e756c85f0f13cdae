// SPDX-License-Identifier: Apache-2.0
//! The client of a bucket for one set of credentials. Each method makes a single attempt.
use std::str::FromStr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ClientOptions, CopyOptions, GetOptions, GetRange, PutMode, PutOptions, PutPayload, RetryConfig};
use odradek_http::{HttpClient, Url, trusting};
use odradek_objects::StoreErrorKind::{Denied, InvalidConfig, InvalidRequest, NotFound, Unavailable};
use odradek_objects::{
    Activity, AddressingStyle, BucketUrl, Cloud, DEFAULT_SILENCE_TIMEOUT, MAX_PAGE_ITEMS, ObjectInfo, Page,
    StoreConfig, StoreFailure, StoreUrl, UploadChecksum, check_deletion, check_key, check_prefix, check_range,
};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::sync::Mutex;

use crate::credentials::{AZURE_ACCOUNT, Credentials};
use crate::failure::{self, Secrets};
use crate::features::{Feature, MissingFeatures};
use crate::transport::{Expected, Transport};

/// Includes DNS, a proxy's tunnel and TLS. It allows for one lost DNS query, which the resolver repeats after 5 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

trait Backend: object_store::ObjectStore + PaginatedListStore {}

impl<T: object_store::ObjectStore + PaginatedListStore> Backend for T {}

/// The items of a listing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listed {
    Objects,
    /// Each has the size 0.
    Prefixes,
}

pub(crate) struct Client {
    backend: Box<dyn Backend>,
    /// If the cloud is S3, a backend that uses no [`Feature`].
    basic_backend: Option<Box<dyn Backend>>,
    missing: Arc<MissingFeatures>,
    /// Whether the settings leave the choice of the checksum to this client.
    detects_checksum: bool,
    url: BucketUrl,
    /// The settings of the backend, if the cloud is S3.
    s3: Option<AmazonS3Builder>,
    /// The other bucket of the last copy, and the backend for such copies, which caches the tokens of workload identity.
    last_copy_source: Mutex<Option<(String, Arc<dyn Backend>)>>,
    secrets: Secrets,
}

impl Client {
    /// Sends no request, but may block to read the system's CAs or a key file.
    pub(crate) fn build(
        config: &StoreConfig,
        url: &BucketUrl,
        credentials: &Credentials,
        missing: Arc<MissingFeatures>,
    ) -> Result<Self, StoreFailure> {
        config.validate().map_err(|error| InvalidConfig.because(error.to_string()))?;
        let endpoint = config.endpoint.as_deref().map(Url::parse).transpose();
        let endpoint = endpoint.map_err(|error| InvalidConfig.because(format!("the endpoint is invalid: {error}")))?;
        let secrets = Secrets(credentials.secrets());
        let parts = BackendParts {
            bucket: &url.bucket,
            endpoint: endpoint.as_ref().map(|endpoint| endpoint.as_str().trim_end_matches('/')),
            credentials,
            transport: Transport::new(http_client(config, credentials)?, secrets.clone()),
        };
        let invalid = |error: object_store::Error| failure::of_library(&error, InvalidConfig, &secrets);
        let (mut s3, mut basic_backend) = (None, None);
        let backend = match url.cloud {
            Cloud::S3 => {
                let basic = parts.s3(config, UploadChecksum::Sha256)?.with_disable_bulk_delete(true);
                basic_backend = Some(Box::new(basic.build().map_err(invalid)?) as Box<dyn Backend>);
                let builder = parts.s3(config, config.checksum.unwrap_or(UploadChecksum::Crc64Nvme))?;
                s3 = Some(builder.clone());
                builder.build().map(|backend| Box::new(backend) as Box<dyn Backend>)
            }
            Cloud::Google => parts.google(),
            Cloud::Azure => parts.azure(azure_account(credentials, endpoint.as_ref())?),
        };
        let backend = backend.map_err(invalid)?;
        Ok(Self {
            backend,
            basic_backend,
            missing,
            detects_checksum: config.checksum.is_none(),
            url: url.clone(),
            s3,
            last_copy_source: Mutex::default(),
            secrets,
        })
    }

    pub(crate) async fn put(&self, key: &str, payload: PutPayload, mode: PutMode) -> Result<(), StoreFailure> {
        let (path, plain) = (self.path(key)?, PutOptions::from(mode));
        let Some(basic) = self.basic_backend.as_deref().filter(|_| self.detects_checksum) else {
            return self.put_with(&*self.backend, &path, payload, plain).await;
        };
        // This lets the transport report a server that accepts the CRC without verifying it.
        let mut options = plain.clone();
        options.extensions.insert(Arc::clone(&self.missing));
        let preferred = self.put_with(&*self.backend, &path, payload.clone(), options);
        let replacement = self.put_with(basic, &path, payload, plain);
        self.missing.send_either(Feature::Crc, preferred, replacement).await
    }

    async fn put_with(
        &self,
        backend: &dyn Backend,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<(), StoreFailure> {
        self.convert(backend.put_opts(path, payload, options).await).map(drop)
    }

    pub(crate) async fn get(&self, key: &str, expected: Expected) -> Result<Bytes, StoreFailure> {
        self.get_path(&self.path(key)?, expected).await
    }

    async fn get_path(&self, path: &Path, expected: Expected) -> Result<Bytes, StoreFailure> {
        let mut options = GetOptions::default();
        if let Expected::Range(range) = &expected {
            check_range(range)?;
            options.range = Some(GetRange::Bounded(range.clone()));
        }
        options.extensions.insert(expected);
        let response = self.convert(self.backend.get_opts(path, options).await)?;
        self.convert(response.bytes().await)
    }

    pub(crate) async fn list(
        &self,
        listed: Listed,
        prefix: &str,
        start_after: Option<&str>,
        max_items: usize,
    ) -> Result<Page<ObjectInfo>, StoreFailure> {
        check_prefix(prefix)?;
        let (whole_prefix, max_items) = (format!("{}{prefix}", self.url.prefix), max_items.clamp(1, MAX_PAGE_ITEMS));
        let mut options = PaginatedListOptions {
            // SeaweedFS ignores the prefix if the start lies before it.
            offset: start_after.filter(|after| *after > prefix).map(|after| format!("{}{after}", self.url.prefix)),
            delimiter: (listed == Listed::Prefixes).then(|| "/".into()),
            max_keys: Some(max_items),
            ..PaginatedListOptions::default()
        };
        options.extensions.insert(Expected::Listing);
        // A store may return empty pages before the end, and Azurite ignores the start. Listings do not count as activity, so
        // the timeout ends the loop.
        loop {
            let requested = (!whole_prefix.is_empty()).then_some(whole_prefix.as_str());
            let page = self.convert(self.backend.list_paginated(requested, options.clone()).await)?;
            let entries: Vec<(String, u64)> = match listed {
                Listed::Objects => {
                    page.result.objects.iter().map(|item| (item.location.to_string(), item.size)).collect()
                }
                Listed::Prefixes => page.result.common_prefixes.iter().map(|path| (format!("{path}/"), 0)).collect(),
            };
            let mut items: Vec<ObjectInfo> = entries
                .into_iter()
                .filter(|(key, _)| key.starts_with(&whole_prefix) && *key != whole_prefix)
                .map(|(key, size)| ObjectInfo { key: key[self.url.prefix.len()..].to_owned(), size })
                .filter(|item| Some(item.key.as_str()) > start_after)
                .collect();
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            options.offset = None;
            if !items.is_empty() || options.page_token.is_none() {
                let has_more = options.page_token.is_some() || items.len() > max_items;
                items.sort_unstable_by(|left, right| left.key.cmp(&right.key));
                items.truncate(max_items);
                return Ok(Page { items, has_more });
            }
        }
    }

    pub(crate) async fn delete(&self, keys: &[String]) -> Result<(), StoreFailure> {
        check_deletion(keys)?;
        let preferred = self.delete_with(&*self.backend, keys);
        let Some(basic) = self.basic_backend.as_deref() else { return preferred.await };
        self.missing.send_either(Feature::BulkDeletion, preferred, self.delete_with(basic, keys)).await
    }

    async fn delete_with(&self, backend: &dyn Backend, keys: &[String]) -> Result<(), StoreFailure> {
        let (mut results, mut outcome) = (backend.delete_stream(self.paths(keys)?), Ok(()));
        while let Some(result) = results.next().await {
            // Azure reports a missing object within its response to the batch, and Google in a response of its own.
            if !matches!(result, Err(object_store::Error::NotFound { .. }))
                && let Err(failure) = self.convert(result)
                && failure.kind != NotFound
            {
                // A locked object must not keep the later ones in the bucket, which may belong to other topics.
                if failure.kind != Denied {
                    return Err(failure);
                }
                outcome = outcome.and(Err(failure));
            }
            Activity::current().note();
        }
        outcome
    }

    pub(crate) async fn copy(&self, source: &StoreUrl, from: &str, to: &str) -> Result<(), StoreFailure> {
        let source = match source {
            StoreUrl::Bucket(source) if source.cloud == self.url.cloud => source,
            _ => return Err(InvalidRequest.because("a bucket can only copy from its own cloud")),
        };
        let (from, to) = (object_path(source, from)?, self.path(to)?);
        if source.bucket != self.url.bucket {
            let backend = self.backend_for_copies(&source.bucket).await?;
            return self.convert(backend.copy_opts(&from, &to, CopyOptions::default()).await);
        }
        let result = self.convert(self.backend.copy_opts(&from, &to, CopyOptions::default()).await);
        // Stores differ in how they report a missing source: SeaweedFS calls it an invalid argument.
        if result.as_ref().is_err_and(|failure| failure.kind == InvalidConfig)
            && self.get_path(&from, Expected::Range(0..1)).await.is_err_and(|failure| failure.kind == NotFound)
        {
            return Err(StoreFailure::not_found());
        }
        result
    }

    /// The library only copies within a bucket. But it takes the source of a copy from the bucket's name, and with the
    /// virtual-hosted style the target from the endpoint alone, so the two can name different buckets.
    async fn backend_for_copies(&self, source_bucket: &str) -> Result<Arc<dyn Backend>, StoreFailure> {
        let mut last = self.last_copy_source.lock().await;
        if let Some((_, backend)) = last.as_ref().filter(|(bucket, _)| bucket == source_bucket) {
            return Ok(Arc::clone(backend));
        }
        let builder = self.s3.clone().ok_or_else(|| InvalidRequest.because("only S3 can copy from another bucket"))?;
        let target = s3_bucket_endpoint(&builder, &self.url.bucket);
        let builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, target).with_bucket_name(source_bucket);
        let built = self.convert(builder.with_virtual_hosted_style_request(true).build())?;
        let backend: Arc<dyn Backend> = Arc::new(built);
        *last = Some((source_bucket.to_owned(), Arc::clone(&backend)));
        Ok(backend)
    }

    fn path(&self, key: &str) -> Result<Path, StoreFailure> {
        object_path(&self.url, key)
    }

    fn paths(&self, keys: &[String]) -> Result<BoxStream<'static, object_store::Result<Path>>, StoreFailure> {
        let paths = keys.iter().map(|key| self.path(key)).collect::<Result<Vec<Path>, StoreFailure>>()?;
        Ok(futures::stream::iter(paths).map(Ok).boxed())
    }

    fn convert<T>(&self, result: object_store::Result<T>) -> Result<T, StoreFailure> {
        result.map_err(|error| failure::of_library(&error, Unavailable, &self.secrets))
    }
}

fn object_path(url: &BucketUrl, key: &str) -> Result<Path, StoreFailure> {
    check_key(key)?;
    Path::parse(format!("{}{key}", url.prefix)).map_err(|error| InvalidConfig.because(error.to_string()))
}

/// The endpoint from our settings or from the environment.
fn s3_endpoint(builder: &AmazonS3Builder) -> Option<String> {
    let specific = builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
    specific.or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint))
}

/// For the virtual-hosted style, the library expects an endpoint whose host already begins with the bucket.
fn with_addressing_style(
    builder: AmazonS3Builder,
    style: AddressingStyle,
    bucket: &str,
) -> Result<AmazonS3Builder, StoreFailure> {
    let is_hosted = style == AddressingStyle::VirtualHosted;
    let builder = builder.with_virtual_hosted_style_request(is_hosted);
    let Some(endpoint) = s3_endpoint(&builder).filter(|_| is_hosted) else { return Ok(builder) };
    // A host name ignores case, so a capital letter would lead to another bucket.
    if bucket.bytes().any(|byte| byte.is_ascii_uppercase())
        || !Url::parse(&endpoint).is_ok_and(|url| url.domain().is_some())
    {
        return Err(InvalidConfig.because(
            "the addressing style virtual-hosted needs a bucket name in lower case, and an endpoint with a host name",
        ));
    }
    let hosted = endpoint.trim_end_matches('/').replacen("://", &format!("://{bucket}."), 1);
    Ok(builder.with_config(AmazonS3ConfigKey::S3Endpoint, hosted))
}

/// The URL of a bucket with these settings, which the library does not expose.
fn s3_bucket_endpoint(builder: &AmazonS3Builder, bucket: &str) -> String {
    let setting = |key: AmazonS3ConfigKey| builder.get_config_value(&key);
    let Some(endpoint) = s3_endpoint(builder) else {
        let region = setting(AmazonS3ConfigKey::Region);
        return format!("https://s3.{}.amazonaws.com/{bucket}", region.as_deref().unwrap_or("us-east-1"));
    };
    let style = setting(AmazonS3ConfigKey::VirtualHostedStyleRequest).unwrap_or_default().to_ascii_lowercase();
    let includes_bucket = matches!(style.as_str(), "true" | "yes" | "y" | "on" | "1");
    if includes_bucket { endpoint } else { format!("{}/{bucket}", endpoint.trim_end_matches('/')) }
}

/// What the builders of all three clouds need. Each resets the client options that the environment may have set, because
/// the transport recognises metadata servers by them.
struct BackendParts<'a> {
    bucket: &'a str,
    endpoint: Option<&'a str>,
    credentials: &'a Credentials,
    transport: Transport,
}

impl BackendParts<'_> {
    /// The variables that the library knows for one cloud.
    fn settings<Key: FromStr>(&self) -> Vec<(Key, String)> {
        let variables = self.credentials.variables.iter();
        variables.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value.clone()))).collect()
    }

    fn s3(&self, config: &StoreConfig, checksum: UploadChecksum) -> Result<AmazonS3Builder, StoreFailure> {
        let mut builder = AmazonS3Builder::new();
        // The environment must not switch off the verification of uploads, or add a header that the server rejects.
        for (key, value) in self.settings::<AmazonS3ConfigKey>() {
            if key != AmazonS3ConfigKey::Checksum {
                builder = builder.with_config(key, value);
            }
        }
        builder = match checksum {
            UploadChecksum::Crc64Nvme => {
                builder.with_unsigned_payload(true).with_checksum_algorithm(Checksum::CRC64NVME)
            }
            UploadChecksum::Sha256 => builder.with_unsigned_payload(false),
        };
        if let Some(endpoint) = self.endpoint {
            builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
        }
        if let Some(region) = &config.region {
            builder = builder.with_region(region);
        }
        if let Some(key) = &config.kms_key_id {
            builder = builder.with_sse_kms_encryption(key);
        }
        if let Some(style) = config.addressing_style {
            builder = with_addressing_style(builder, style, self.bucket)?;
        }
        let builder = builder.with_bucket_name(self.bucket).with_client_options(ClientOptions::new());
        Ok(builder.with_retry(no_retries()).with_http_connector(self.transport.clone()))
    }

    fn google(self) -> object_store::Result<Box<dyn Backend>> {
        let mut builder = GoogleCloudStorageBuilder::new();
        for (key, value) in self.settings() {
            builder = builder.with_config(key, value);
        }
        if let Some(endpoint) = self.endpoint {
            builder = builder.with_base_url(endpoint);
        }
        // Batch requests belong to Google's JSON API, which compatible servers may lack. Our checks of responses know only the XML API.
        let builder = builder.with_disable_bulk_delete(true);
        let builder = builder.with_bucket_name(self.bucket).with_client_options(ClientOptions::new());
        Ok(Box::new(builder.with_retry(no_retries()).with_http_connector(self.transport).build()?))
    }

    fn azure(self, account: &str) -> object_store::Result<Box<dyn Backend>> {
        let mut builder = MicrosoftAzureBuilder::new().with_account(account);
        for (key, value) in self.settings() {
            builder = builder.with_config(key, value);
        }
        if let Some(endpoint) = self.endpoint {
            builder = builder.with_endpoint(endpoint.to_owned());
        }
        let builder = builder.with_container_name(self.bucket).with_client_options(ClientOptions::new());
        Ok(Box::new(builder.with_retry(no_retries()).with_http_connector(self.transport).build()?))
    }
}

/// The store retries whole operations instead. The library would log each of its retries.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// Azure's endpoints name the account in their host, and emulators in their path.
fn azure_account<'a>(credentials: &'a Credentials, endpoint: Option<&'a Url>) -> Result<&'a str, StoreFailure> {
    let in_endpoint = endpoint.and_then(|endpoint| match endpoint.path().trim_matches('/') {
        "" => endpoint.domain()?.split('.').next(),
        path => Some(path),
    });
    let account = credentials.variables.get(AZURE_ACCOUNT).map(String::as_str).or(in_endpoint);
    account.filter(|account| account.bytes().all(|byte| byte.is_ascii_alphanumeric())).ok_or_else(|| {
        InvalidConfig.because(format!(
            "the storage account is missing or invalid; provide {AZURE_ACCOUNT}, or set the endpoint to \
             https://ACCOUNT.blob.core.windows.net"
        ))
    })
}

fn http_client(config: &StoreConfig, credentials: &Credentials) -> Result<HttpClient, StoreFailure> {
    static SYSTEM_AUTHORITIES: LazyLock<RootCertStore> = LazyLock::new(|| {
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        authorities
    });
    let mut authorities = RootCertStore::clone(&SYSTEM_AUTHORITIES);
    if let (Some(pem), Some(path)) = (&credentials.authorities, &config.ca_file) {
        let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok);
        if authorities.add_parsable_certificates(certificates).0 == 0 {
            return Err(InvalidConfig.because(format!("the CA file {} contains no PEM certificate", path.display())));
        }
    }
    let http = HttpClient::external(Some(trusting(authorities)), DEFAULT_SILENCE_TIMEOUT)
        .with_connect_timeout(CONNECT_TIMEOUT);
    match &config.proxy {
        Some(proxy) => http.with_proxy(proxy).map_err(|error| InvalidConfig.because(error.to_string())),
        None => Ok(http),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_of_a_bucket_names_it_once() {
        let aws = AmazonS3Builder::new().with_region("eu-west-1");
        assert_eq!(s3_bucket_endpoint(&aws, "new"), "https://s3.eu-west-1.amazonaws.com/new");
        assert_eq!(s3_bucket_endpoint(&aws.clone().with_endpoint("http://store/"), "new"), "http://store/new");
        let hosted = aws.with_endpoint("http://new.store").with_virtual_hosted_style_request(true);
        assert_eq!(s3_bucket_endpoint(&hosted, "new"), "http://new.store");
    }

    #[test]
    fn the_addressing_style_decides_where_the_bucket_is_named() {
        let url = |endpoint: &str, style: AddressingStyle| {
            let builder = with_addressing_style(AmazonS3Builder::new().with_endpoint(endpoint), style, "new");
            builder.ok().map(|builder| s3_bucket_endpoint(&builder, "new"))
        };
        assert_eq!(url("https://store:9/", AddressingStyle::Path).unwrap(), "https://store:9/new");
        assert_eq!(url("https://store:9/", AddressingStyle::VirtualHosted).unwrap(), "https://new.store:9");
        assert_eq!(url("https://10.0.0.1", AddressingStyle::VirtualHosted), None);
    }

    #[tokio::test]
    async fn the_metadata_server_is_not_reached_through_the_proxy() {
        let url = BucketUrl { cloud: Cloud::S3, bucket: "records".into(), prefix: String::new() };
        let config = StoreConfig {
            proxy: Some("http://127.0.0.1:1".into()),
            ..StoreConfig::new("s3://records".parse().unwrap())
        };
        // TCP cannot connect to a multicast address, so the request fails at once.
        let variables = [("AWS_METADATA_ENDPOINT".to_owned(), "http://224.0.0.1".to_owned())].into();
        let client =
            Client::build(&config, &url, &Credentials { variables, authorities: None }, Arc::default()).unwrap();
        let reason = client.put("a", PutPayload::default(), PutMode::Overwrite).await.unwrap_err().reason;
        assert!(reason.contains("workload identity") && reason.contains("224.0.0.1"), "{reason}");
        assert!(!reason.contains("through the proxy"), "{reason}");
    }
}
