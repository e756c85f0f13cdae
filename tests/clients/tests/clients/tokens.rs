// SPDX-License-Identifier: Apache-2.0
//! OAUTHBEARER: the Java client with signed tokens in a file. The librdkafka of these tests and of kcat cannot send
//! signed tokens without a server that issues them.

use anyhow::{Result, ensure};
use odradek_harness::tokens::{KeySource, SigningKey, TokenProvider};
use odradek_harness::tools::TOPICS;
use odradek_harness::{JavaTools, Process, TIMEOUT, ToolRun};
use std::path::PathBuf;
use std::sync::Arc;

/// A broker that accepts tokens, and a client's settings.
pub(crate) struct TokenBroker {
    pub(crate) process: Process,
    pub(crate) address: String,
    /// Where the clients find their token.
    url: String,
    pub(crate) properties: PathBuf,
    provider: Arc<TokenProvider>,
}

impl TokenBroker {
    /// Also writes a token that the broker accepts.
    pub(crate) fn start(source: KeySource) -> Result<Self> {
        let provider = TokenProvider::start(SigningKey::rsa("first")?)?;
        let (process, address) = provider.start_broker(source)?;
        let folder = provider.folder();
        std::fs::write(folder.join("token"), provider.token("kafka")?)?;

        let url = format!("file://{}", folder.join("token").display());
        let classes = "org.apache.kafka.common.security.oauthbearer";
        let properties = folder.join("client.properties");
        let text = [
            &format!("bootstrap.servers={address}"),
            "security.protocol=SASL_PLAINTEXT",
            "sasl.mechanism=OAUTHBEARER",
            &format!("sasl.jaas.config={classes}.OAuthBearerLoginModule required;"),
            &format!("sasl.login.callback.handler.class={classes}.OAuthBearerLoginCallbackHandler"),
            &format!("sasl.oauthbearer.token.endpoint.url={url}"),
        ];
        std::fs::write(&properties, text.join("\n"))?;
        Ok(Self { process, address, url, properties, provider })
    }
}

#[test]
#[ignore = "needs Java: make test-all"]
fn java_clients_authenticate_themselves_by_tokens() -> Result<()> {
    check_tokens(KeySource::File)
}

#[test]
#[ignore = "needs Java: make test-all"]
fn the_keys_for_tokens_are_fetched() -> Result<()> {
    check_tokens(KeySource::Url)
}

fn check_tokens(source: KeySource) -> Result<()> {
    let TokenBroker { provider, process: mut broker, address, url, properties } = TokenBroker::start(source)?;
    let write_token = |token: String| std::fs::write(provider.folder().join("token"), token);
    let mut tools = JavaTools::start_with(&[&format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")])?;
    let properties = properties.to_string_lossy().into_owned();
    let mut list_topics = || -> Result<ToolRun> {
        tools.run(TOPICS, &["--bootstrap-server", &address, "--command-config", &properties, "--list"], "")
    };
    let is_refused = |run: &ToolRun| run.status != 0 && run.stderr.contains("SaslAuthenticationException");
    let run = list_topics()?;
    ensure!(run.status == 0, "{run:?}\n{}", broker.log_tail());
    write_token(provider.token("other")?)?;
    ensure!(is_refused(&list_topics()?), "a token for another service was accepted");

    // The provider changes its key.
    let second = SigningKey::rsa("second")?;
    write_token(provider.token_signed_by(&second, "kafka")?)?;
    ensure!(is_refused(&list_topics()?), "a token with an unknown key was accepted");
    provider.publish(&[&second])?;
    // The broker reads the file every two seconds, and fetches unknown keys every ten.
    broker.eventually(TIMEOUT, || list_topics()?.succeeded("a client with the new key")).map(drop)
}
