// SPDX-License-Identifier: Apache-2.0
//! Sends the requests of `object_store` with our HTTP client, and checks the responses before the library parses them.
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::client::{HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use object_store::{ClientConfigKey, ClientOptions};
use odradek_http::{HeaderMap, HttpClient, Method, PendingResponse, StatusCode};
use odradek_objects::StoreErrorKind::{InvalidConfig, NotFound, Unavailable};
use odradek_objects::{Activity, MAX_READ_BYTES, StoreFailure};
use tokio::time::timeout;

use crate::failure::{self, MISSING_OBJECT_CODES, Secrets, element};
use crate::features::{Feature, MissingFeatures};
use crate::listing::without_foreign_entries;

/// The largest response that is no object: a listing of 1,000 keys, each with 1 KiB and up to 3 KiB of properties.
const MAX_DOCUMENT_BYTES: usize = 4 << 20;
/// An error of S3 may repeat the request's headers twice, once in hexadecimal, with a session token of several KiB.
const MAX_ERROR_BYTES: usize = 64 << 10;
/// A metadata server is on the same machine. Outside of a cloud, its address often does not respond at all.
const METADATA_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A server that has verified this checksum of an upload repeats it in its response.
const CRC_HEADER: &str = "x-amz-checksum-crc64nvme";

/// An extension of a GET request that says what its response must contain.
#[derive(Clone, Debug)]
pub(crate) enum Expected {
    Range(Range<u64>),
    Object { max_bytes: usize },
    Listing,
}

/// The HTTP client of one store.
#[derive(Clone)]
pub(crate) struct Transport {
    http: HttpClient,
    secrets: Secrets,
    is_for_metadata_server: bool,
}

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<object_store::client::HttpClient> {
        let mut transport = self.clone();
        // We never set this option, and the library sets it exactly for the servers that give a machine or a pod its
        // credentials. A proxy would get the credentials of its own machine there.
        if options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true") {
            transport.http = transport.http.without_proxy().with_connect_timeout(METADATA_CONNECT_TIMEOUT);
            transport.is_for_metadata_server = true;
        }
        Ok(object_store::client::HttpClient::new(transport))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.exchange(&request).await.map_err(|mut failure| {
            if self.is_for_metadata_server {
                failure.reason.insert_str(0, "no credentials are configured, and workload identity provides none: ");
            }
            // The library neither retries nor logs an error of this kind.
            HttpError::new(HttpErrorKind::Unknown, failure)
        })
    }
}

impl Transport {
    pub(crate) fn new(http: HttpClient, secrets: Secrets) -> Self {
        Self { http, secrets, is_for_metadata_server: false }
    }

    async fn exchange(&self, request: &HttpRequest) -> Result<HttpResponse, StoreFailure> {
        self.http.check_url(request.uri()).map_err(|reason| InvalidConfig.because(reason))?;
        let activity = Activity::current();
        let start = self.http.start_streaming(request, move || activity.note());
        let started = if request.method() == Method::GET { within_attempt(start).await? } else { start.await };
        let mut pending = started.map_err(|error| Unavailable.because(error.to_string()))?;
        let (status, headers) = (pending.status(), pending.headers().clone());
        if !status.is_success() {
            let body = read_body(&mut pending, MAX_ERROR_BYTES, None).await?.unwrap_or_default();
            let mut failure = self.rejection(request, status, &String::from_utf8_lossy(&body));
            // Amazon's redirection to another region names that region only in a header.
            if let Some(region) = header(&headers, "x-amz-bucket-region").filter(|_| status.is_redirection()) {
                failure.reason = format!("{failure}; the bucket is in the region {}", self.secrets.redact(region));
            }
            return Err(failure);
        }
        check_encryption(request, &headers)?;
        check_crc(request, &headers)?;
        let body = match request.extensions().get::<Expected>() {
            Some(Expected::Range(range)) => read_range(&mut pending, range).await?,
            Some(&Expected::Object { max_bytes }) => {
                let max_bytes = max_bytes.min(MAX_READ_BYTES as usize);
                read_body(&mut pending, max_bytes, Some(Activity::current()))
                    .await?
                    .ok_or_else(|| StoreFailure::too_large(max_bytes))?
            }
            expected @ (Some(Expected::Listing) | None) => {
                let body =
                    read_body(&mut pending, MAX_DOCUMENT_BYTES, None).await?.ok_or_else(|| unusable("is too large"))?;
                let text = String::from_utf8_lossy(&body).into_owned();
                self.check_document(request, status, &headers, &text)?;
                if expected.is_some() { without_foreign_entries(&text).into_bytes() } else { body }
            }
        };
        let mut response = HttpResponse::new(body.into());
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }

    fn rejection(&self, request: &HttpRequest, status: StatusCode, body: &str) -> StoreFailure {
        let server = request.uri().host().unwrap_or_default();
        let failure = failure::of_response(server, status, body, &self.secrets.with_request(request));
        let is_read =
            matches!(request.extensions().get::<Expected>(), Some(Expected::Range(_) | Expected::Object { .. }));
        if failure.kind == NotFound && !(is_read || is_copy(request) || request.method() == Method::DELETE) {
            return InvalidConfig.because(format!("{failure}; check that the endpoint does not include the bucket"));
        }
        failure
    }

    /// Finds the failures that come with a successful status. The library would take any web page for an empty listing or
    /// for a completed copy, and a missing container for deleted objects.
    fn check_document(
        &self,
        request: &HttpRequest,
        status: StatusCode,
        headers: &HeaderMap,
        body: &str,
    ) -> Result<(), StoreFailure> {
        for (position, _) in body.match_indices("<Code>") {
            let error = &body[position..];
            if element(error, "Code").is_none_or(|code| !MISSING_OBJECT_CODES.contains(&code)) {
                return Err(self.rejection(request, status, error));
            }
        }
        if matches!(request.extensions().get::<Expected>(), Some(Expected::Listing)) {
            let is_listing = element(body, "IsTruncated") == Some("false")
                || element(body, "NextContinuationToken").is_some_and(|token| !token.is_empty())
                || body.contains("</EnumerationResults>");
            if !is_listing && element(body, "IsTruncated") == Some("true") {
                return Err(Unavailable
                    .because("the listing has no token for its next page; the store has to support ListObjectsV2"));
            }
            if !is_listing {
                return Err(unusable("is not a complete listing"));
            }
        }
        if is_copy(request)
            && !body.contains("</CopyObjectResult>")
            && header(headers, "x-ms-copy-status") != Some("success")
        {
            return Err(unusable("does not confirm that the copy is complete"));
        }
        Ok(())
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Transport").finish_non_exhaustive()
    }
}

/// A server that does not know SSE-KMS may ignore the request for it, and store the object unencrypted.
fn check_encryption(request: &HttpRequest, response: &HeaderMap) -> Result<(), StoreFailure> {
    let uses_kms = |headers: &HeaderMap| {
        header(headers, "x-amz-server-side-encryption").is_some_and(|kind| kind.starts_with("aws:kms"))
    };
    // A long copy sends its headers before it has a result.
    if uses_kms(request.headers()) && !uses_kms(response) && !is_copy(request) {
        return Err(InvalidConfig.because(
            "the store does not confirm that it has encrypted the object with the KMS key; use a store that supports \
             SSE-KMS, or remove the key from the settings",
        ));
    }
    // S3 responds with the key's ARN even if the request names an id or an alias, so only two ARNs of keys can be compared.
    let [wanted, used] = [request.headers(), response]
        .map(|headers| Some(header(headers, "x-amz-server-side-encryption-aws-kms-key-id")?.split_once(":key/")?.1));
    if wanted.zip(used).is_some_and(|(wanted, used)| !wanted.eq_ignore_ascii_case(used)) {
        return Err(InvalidConfig.because(
            "the store has encrypted the object with another KMS key than the requested one; check the bucket's \
             encryption and any proxy",
        ));
    }
    Ok(())
}

/// Notes a server that does not verify the CRC of an upload. If it responds with another CRC, it may have stored other bytes.
fn check_crc(request: &HttpRequest, response: &HeaderMap) -> Result<(), StoreFailure> {
    let (sent, confirmed) = (header(request.headers(), CRC_HEADER), header(response, CRC_HEADER));
    if sent.is_none() || sent == confirmed {
        return Ok(());
    }
    if let Some(missing) = request.extensions().get::<Arc<MissingFeatures>>() {
        missing.insert(Feature::Crc);
    }
    if confirmed.is_some() { Err(unusable("contains another checksum than the upload")) } else { Ok(()) }
}

fn is_copy(request: &HttpRequest) -> bool {
    request.headers().keys().any(|name| name.as_str().ends_with("-copy-source"))
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn unusable(defect: &str) -> StoreFailure {
    Unavailable.because(format!("the response {defect}; check the endpoint and any proxy"))
}

/// Only the size in `Content-Range` proves that an object is too short. A short body may be the fault of the network.
async fn read_range(response: &mut PendingResponse<'_>, range: &Range<u64>) -> Result<Vec<u8>, StoreFailure> {
    let size =
        header(response.headers(), "content-range").and_then(|value| value.rsplit_once('/')?.1.parse::<u64>().ok());
    if let Some(size) = size.filter(|size| *size < range.end) {
        return Err(StoreFailure::too_short(size, range));
    }
    let length = (range.end - range.start) as usize;
    let body = read_body(response, length, Some(Activity::current())).await?;
    body.filter(|body| body.len() == length).ok_or_else(|| unusable("does not contain the requested range"))
}

/// Waits for the head of a GET's response, or for the next part of any response. A quarter of the operation's timeout leaves
/// time for two more attempts.
async fn within_attempt<T>(step: impl Future<Output = T>) -> Result<T, StoreFailure> {
    let longest = Activity::current().timeout() / 4;
    timeout(longest, step).await.map_err(|_| StoreFailure::timed_out(longest))
}

/// Reads a body into one buffer, and notes each part in `activity`. Returns `None` if it is larger than `max_bytes`.
async fn read_body(
    response: &mut PendingResponse<'_>,
    max_bytes: usize,
    activity: Option<Activity>,
) -> Result<Option<Vec<u8>>, StoreFailure> {
    let announced = response.length().unwrap_or_default();
    if announced > max_bytes as u64 {
        return Ok(None);
    }
    let mut body = Vec::with_capacity(announced as usize);
    loop {
        match within_attempt(response.next_chunk()).await? {
            Ok(Some(chunk)) if chunk.len() > max_bytes - body.len() => return Ok(None),
            Ok(Some(chunk)) => body.extend_from_slice(&chunk),
            Ok(None) => return Ok(Some(body)),
            Err(error) => return Err(Unavailable.because(error.to_string())),
        }
        if let Some(activity) = &activity {
            activity.note();
        }
    }
}
