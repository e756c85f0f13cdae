// SPDX-License-Identifier: Apache-2.0
//! The APIs and versions that brokers advertise, and the responses to ApiVersions.

use crate::error_code::ErrorCode;
use crate::messages::{ApiKey, ApiVersion, ApiVersionsResponse};

/// APIs with messages, but without a handler yet. Brokers refuse their requests like those of an unknown API.
const NOT_ADVERTISED: &[ApiKey] = &[];

/// The APIs that brokers advertise and handle, ordered by key.
pub fn advertised() -> impl Iterator<Item = ApiKey> {
    ApiKey::ALL.iter().copied().filter(|key| !NOT_ADVERTISED.contains(key))
}

/// Whether brokers handle requests of this version. Others close the connection, except for ApiVersions: see
/// [`unsupported_version_response`].
pub fn is_supported(key: ApiKey, version: i16) -> bool {
    key.has_version(version) && !NOT_ADVERTISED.contains(&key)
}

/// The response to ApiVersions, without features. `is_enabled` selects the APIs that the cluster has.
pub fn response(is_enabled: impl Fn(ApiKey) -> bool) -> ApiVersionsResponse {
    let keys = advertised().filter(|key| is_enabled(*key));
    ApiVersionsResponse { api_keys: keys.map(api_version).collect(), ..ApiVersionsResponse::default() }
}

/// The response to an unsupported version of ApiVersions: `UNSUPPORTED_VERSION` and the supported versions of
/// ApiVersions, so that the client can retry. Must be encoded in **version 0** (KIP-511,
/// `ApiVersionsRequest.getErrorResponse`).
pub fn unsupported_version_response() -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: vec![api_version(ApiKey::ApiVersions)],
        ..ApiVersionsResponse::default()
    }
}

fn api_version(key: ApiKey) -> ApiVersion {
    ApiVersion { api_key: key.code(), min_version: key.min_version(), max_version: key.max_version() }
}
