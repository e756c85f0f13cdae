// SPDX-License-Identifier: Apache-2.0
//! OAUTHBEARER: Kafka's settings in `--command-config`, against a broker that verifies the tokens of a small provider.
use std::path::PathBuf;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use odradek_harness::tokens::{KeySource, SigningKey, TokenProvider};
use odradek_harness::{Process, wait_until};
use serde_json::json;

use crate::security::{failure, run_with_config, succeed, use_all_commands};

/// A broker that accepts the provider's tokens for the audience `kafka`.
pub(crate) struct TokenCluster {
    _broker: Process,
    pub(crate) provider: Arc<TokenProvider>,
    address: String,
}

impl TokenCluster {
    pub(crate) fn start() -> Self {
        let provider = TokenProvider::start(SigningKey::ed25519("only").unwrap()).unwrap();
        let (broker, address) = provider.start_broker(KeySource::File).unwrap();
        let cluster = Self { _broker: broker, provider, address };
        let settings = cluster.settings_with_token("kafka");
        wait_until("the broker", || run_with_config(&settings, &["topic", "list"], "").status.success());
        cluster
    }

    pub(crate) fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.provider.folder().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    /// A file without an account, and with `more`.
    pub(crate) fn settings(&self, more: &str) -> PathBuf {
        let start = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER";
        self.write("client.properties", &format!("bootstrap.servers={}\n{start}\n{more}", self.address))
    }

    fn settings_with_token(&self, audience: &str) -> PathBuf {
        let token = self.write("token", &(self.provider.token(audience).unwrap() + "\n"));
        self.settings(&format!("sasl.oauthbearer.token.endpoint.url=file://{}", token.display()))
    }
}

#[test]
fn tokens_come_from_a_file_or_from_the_provider() {
    let cluster = TokenCluster::start();
    use_all_commands(&cluster.settings_with_token("kafka"), "from-file");
    let error = failure(&cluster.settings_with_token("other"));
    assert!(error.contains("the token is refused") && !error.contains("eyJ"), "{error}");
    assert!(failure(&cluster.settings("")).contains("it requires a login with OAUTHBEARER"));

    let classes = "org.apache.kafka.common.security.oauthbearer";
    // The file that the operator writes for a ServiceAccount.
    let token = cluster.write("token", &cluster.provider.token("kafka").unwrap());
    let settings = format!(
        "sasl.login.callback.handler.class={classes}.OAuthBearerLoginCallbackHandler\n\
         sasl.jaas.config={classes}.OAuthBearerLoginModule required;\n\
         sasl.oauthbearer.token.endpoint.url=file://{}\n\
         sasl.oauthbearer.jwt.validator.class={classes}.ClientJwtValidator\n",
        token.display()
    );
    assert!(succeed(&cluster.settings(&settings), &["topic", "list"], "").contains("from-file"));

    let settings = format!(
        "sasl.oauthbearer.token.endpoint.url={}/token\n\
         sasl.login.callback.handler.class={classes}.OAuthBearerLoginCallbackHandler\n\
         sasl.jaas.config={classes}.OAuthBearerLoginModule required \\\n  clientId='app' clientSecret='hunter2' \\\n  \
         scope='kafka' extension_cluster='a';\n",
        cluster.provider.issuer
    );
    use_all_commands(&cluster.settings(&settings), "from-provider");
    assert_eq!(cluster.provider.grants.lock().len(), 4, "one token for all connections of a command");
    let error = failure(&cluster.settings(&format!("{settings}sasl.oauthbearer.scope=other")));
    assert!(error.contains("the token is refused"), "{error}");
    let secret = "sasl.oauthbearer.client.credentials.client.secret=hunter3";
    let error = failure(&cluster.settings(&format!("{settings}{secret}")));
    assert!(error.contains("401 Unauthorized (invalid_client)") && !error.contains("hunter"), "{error}");
}

#[test]
fn a_token_that_has_just_expired_is_reported_as_refused_and_not_as_an_outage() {
    let cluster = TokenCluster::start();
    // The broker still accepts this token for the login, because it allows for 30 s of clock skew.
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let token = cluster.provider.token_with(&json!({"iat": now - 60, "exp": now - 1})).unwrap();
    let url = format!("sasl.oauthbearer.token.endpoint.url=file://{}", cluster.write("token", &token).display());
    let error = failure(&cluster.settings(&url));
    assert!(error.contains("the token is refused") && !error.contains("cannot reach"), "{error}");
}
