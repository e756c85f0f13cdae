// SPDX-License-Identifier: Apache-2.0
//! The user names of Kubernetes' ServiceAccounts, which are the subjects of their tokens (kubernetes.io, "Authenticating").

/// Begins the name of each ServiceAccount.
pub const PREFIX: &str = "system:serviceaccount:";

/// The longest lifetime of an accepted token, in seconds. A token outlives its pod and its ServiceAccount, and the API server also
/// issues tokens for ten years.
pub const MAX_TOKEN_SECONDS: i64 = 2 * 24 * 3600;

/// The user name of a ServiceAccount, such as `system:serviceaccount:team-a:shop`.
pub fn user_name(namespace: &str, name: &str) -> String {
    format!("{PREFIX}{namespace}:{name}")
}

/// Whether Kubernetes reserves the name. If a listener accepts ServiceAccounts, no other one accepts such names, so that a person
/// or a certificate cannot pose as a pod.
pub fn is_reserved(user_name: &str) -> bool {
    user_name.starts_with("system:")
}
