// SPDX-License-Identifier: Apache-2.0
//! Why TLS or SASL has failed. The same attempt would fail again, so none of these is retried.

use rustls::{AlertDescription, CertificateError};
use thiserror::Error;

use crate::oauth::TokenError;

/// Contains no secret.
#[derive(Clone, Debug, Error)]
pub enum SecurityFailure {
    /// None of the trusted authorities has signed the broker's certificate.
    #[error("its certificate is not signed by a trusted certificate authority")]
    UntrustedCertificate,
    /// The broker's certificate does not have the name of its address.
    #[error("its certificate is for another host name ({0})")]
    WrongHostName(String),
    /// The broker's certificate has another defect, e.g. it has expired.
    #[error("its certificate is not valid ({0})")]
    InvalidCertificate(String),
    /// The broker requires a client certificate, and the client has none.
    #[error("it requires a client certificate")]
    ClientCertificateRequired,
    /// The broker does not accept the client's certificate. Has the name of the TLS alert.
    #[error("it refuses the client certificate ({0})")]
    ClientCertificateRefused(String),
    /// The TLS handshake has failed for another reason.
    #[error("the TLS handshake failed ({0})")]
    Handshake(String),
    /// The listener has TLS, the client does not.
    #[error("it requires TLS")]
    TlsRequired,
    /// The client has TLS, the listener does not.
    #[error("it does not use TLS")]
    TlsNotOffered,
    /// The listener has SASL, the client does not.
    #[error("it requires a login with {}", offered.join(" or "))]
    LoginRequired {
        /// The mechanisms of the listener.
        offered: Vec<String>,
    },
    /// The client has SASL, the listener does not.
    #[error("it has no login by SASL on this port")]
    LoginNotOffered,
    /// The listener has other mechanisms.
    #[error("it does not offer {mechanism}, only {}", offered.join(" and "))]
    MechanismNotOffered {
        /// The client's mechanism.
        mechanism: &'static str,
        /// The mechanisms of the listener.
        offered: Vec<String>,
    },
    /// The broker refuses the password or the token.
    #[error("authentication with {mechanism} failed: {}", refusal(user.as_deref()))]
    AuthenticationFailed {
        /// The client's mechanism.
        mechanism: &'static str,
        /// `None` for a token.
        user: Option<String>,
    },
    /// The broker has violated the mechanism, e.g. it cannot prove that it knows the SCRAM credential.
    #[error("its SASL response is not valid: {0}")]
    InvalidResponse(String),
    /// The source of tokens has failed.
    #[error("cannot get an OAuth token: {0}")]
    NoToken(TokenError),
}

fn refusal(user: Option<&str>) -> String {
    user.map_or("the token is refused".to_owned(), |user| format!("wrong password, or no user {user:?}"))
}

impl SecurityFailure {
    /// What to change, in the terms of the file of `--command-config`.
    pub fn next_step(&self) -> &'static str {
        match self {
            Self::UntrustedCertificate => {
                "name the cluster's CA in ssl.truststore.location or ssl.truststore.certificates of --command-config"
            }
            Self::WrongHostName(_) => {
                "connect to a name that the certificate has; through a tunnel, an empty \
                 ssl.endpoint.identification.algorithm in --command-config turns this check off"
            }
            Self::InvalidCertificate(_) => "check the broker's certificate, and the clock of this machine",
            Self::ClientCertificateRequired => "name one in ssl.keystore.location of --command-config",
            Self::ClientCertificateRefused(_) => {
                "check that the certificate in --command-config has not expired, and that the broker trusts its CA"
            }
            Self::Handshake(_) => "check that the port is a listener with TLS 1.2 or 1.3",
            Self::TlsRequired => "pass --command-config with a file that sets security.protocol to SSL or SASL_SSL",
            Self::TlsNotOffered => {
                "choose the port of a listener with TLS, or set security.protocol in --command-config to PLAINTEXT or \
                 SASL_PLAINTEXT"
            }
            Self::LoginRequired { .. } => {
                "pass --command-config with a file that has the account (security.protocol, sasl.mechanism, \
                 sasl.jaas.config), such as the client.properties of a User"
            }
            Self::LoginNotOffered => {
                "choose the port of a listener with SASL, or set security.protocol in --command-config to SSL or \
                 PLAINTEXT"
            }
            Self::MechanismNotOffered { .. } => "set sasl.mechanism in --command-config, or choose another listener",
            Self::AuthenticationFailed { user: Some(_), .. } => {
                "check username and password in sasl.jaas.config of --command-config"
            }
            Self::AuthenticationFailed { user: None, .. } => {
                "check the token's issuer, audience and expiry; the broker's log has the reason"
            }
            Self::InvalidResponse(_) => "check that the address belongs to the intended cluster",
            Self::NoToken(_) => "check the provider, and its URL and the client's credentials in --command-config",
        }
    }

    /// Classifies an error of a TLS handshake. `has_identity`: whether the client has a certificate.
    pub(crate) fn of_tls(error: &rustls::Error, has_identity: bool) -> Self {
        use AlertDescription as Alert;
        match error {
            // Another authority with the name of a trusted one has a bad signature.
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
                Self::UntrustedCertificate
            }
            rustls::Error::InvalidCertificate(
                cause @ (CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }),
            ) => Self::WrongHostName(cause.to_string()),
            rustls::Error::InvalidCertificate(cause) => Self::InvalidCertificate(cause.to_string()),
            rustls::Error::AlertReceived(
                alert @ (Alert::CertificateRequired
                | Alert::BadCertificate
                | Alert::UnknownCA
                | Alert::DecryptError
                | Alert::CertificateUnknown
                | Alert::CertificateExpired
                | Alert::CertificateRevoked
                | Alert::UnsupportedCertificate),
            ) => {
                if has_identity {
                    Self::ClientCertificateRefused(format!("{alert:?}"))
                } else {
                    Self::ClientCertificateRequired
                }
            }
            other => Self::Handshake(other.to_string()),
        }
    }
}
