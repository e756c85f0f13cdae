// SPDX-License-Identifier: Apache-2.0
//! The login of `odradek console` against real brokers, by plain HTTP requests.
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use odradek_harness::http::Response;
use odradek_harness::tokens::{FIRST_TOKEN_LIFETIME, parameters};
use odradek_harness::wait_until;

use crate::http::{Console, NOTHING};
use crate::process::Dev;
use crate::security::{Secured, succeed};
use crate::tokens::TokenCluster;

fn start_console(config: &Path, arguments: &[&str]) -> Console {
    Console::start(config, &[&["--login"], arguments].concat(), Stdio::inherit())
}

const TOPICS: &str = "/api/v1/topics";

fn basic(user: &str, password: &str) -> String {
    format!("Authorization: Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

#[test]
fn visitors_have_the_rights_of_their_own_account() {
    let cluster = Secured::start();
    // The console's own account may do everything.
    let (config, password) = (cluster.path("alice", "client.properties"), cluster.read("alice", "password"));
    succeed(&config, &["topic", "create", "orders"], "");
    succeed(&config, &["user", "create", "bob"], "bobs-password\n");
    let console = start_console(&config, &[]);

    assert_eq!(console.get("/topics?q=a", NOTHING).header("location"), Some("/login?next=%2Ftopics%3Fq%3Da"));
    for header in [NOTHING, &basic("alice", "wrong"), "Authorization: Bearer a.b.c", "Authorization: Digest x"] {
        let refused = console.get(TOPICS, header);
        assert!(refused.status == 401 && refused.header("www-authenticate").is_none(), "{refused:?}");
    }
    assert!(console.get(TOPICS, &basic("alice", &password)).body.contains("orders"));
    let of_bob = console.get(TOPICS, &basic("bob", "bobs-password"));
    assert!(of_bob.status == 200 && !of_bob.body.contains("orders"), "{of_bob:?}");

    let wrong = console.log_in("alice", "hunter2", "/");
    assert!(
        wrong.status == 401 && wrong.header("set-cookie").is_none() && !wrong.body.contains("hunter2"),
        "{wrong:?}"
    );
    let bob = console.log_in("bob", "bobs-password", "//evil.test");
    assert_eq!(bob.header("location"), Some("/"));
    let alice = console.log_in("alice", &password, "/topics");
    assert_eq!(alice.header("location"), Some("/topics"));
    assert!(console.get("/topics", &alice.cookie()).body.contains("orders"));
    let page = console.get("/topics", &bob.cookie());
    assert!(page.body.contains("bob") && !page.body.contains("orders"), "{page:?}");

    // A logout ends the streams of the session.
    let mut tail = BufReader::new(console.open("GET /api/v1/topics/orders/tail", &[&alice.cookie()], ""));
    let mut status = String::new();
    tail.read_line(&mut status).unwrap();
    assert!(status.contains("200"), "{status}");
    assert_eq!(console.post("/logout", &alice.cookie(), "").status, 303);
    let mut lines = tail.lines();
    wait_until("the end of the tail", || lines.next().transpose().unwrap().is_none());
    assert_eq!(console.get(TOPICS, &alice.cookie()).status, 401);

    succeed(&config, &["user", "delete", "bob", "--yes"], "");
    wait_until("the end of a deleted user's session", || console.get(TOPICS, &bob.cookie()).status == 401);

    // The console's certificate would be accepted.
    let with_certificate = cluster.folder.path().join("certificate.properties");
    std::fs::write(&with_certificate, cluster.read("carol", "client.properties") + "security.protocol=SASL_SSL")
        .unwrap();
    let refused = start_console(&with_certificate, &[]).get(TOPICS, &basic("alice", &password));
    assert!(refused.body.contains("requires a client certificate, which callers do not have"), "{refused:?}");
}

#[test]
fn wrong_passwords_are_logged_and_limited_and_keep_no_known_browser_out() {
    let cluster = Secured::start();
    let (config, password) = (cluster.path("alice", "client.properties"), cluster.read("alice", "password"));
    succeed(&config, &["user", "create", "bob"], "bobs-password\n");
    let log = cluster.folder.path().join("log");
    let console = Console::start(&config, &["--login"], std::fs::File::create(&log).unwrap().into());
    let log_in = |user: &str, password: &str, header: &str| {
        console.post("/login", header, &format!("username={user}&password={password}"))
    };
    let browser_of = |response: Response| {
        let cookie = response.head.lines().find_map(|line| line.strip_prefix("set-cookie: odradek-browser"));
        format!("Cookie: odradek-browser{}", cookie.unwrap_or_default().split(';').next().unwrap())
    };
    let known = browser_of(log_in("alice", &password, NOTHING));

    // A busy machine can get a further attempt.
    let refused = (0..20).take_while(|_| console.get(TOPICS, &basic("alice", "hunter2")).status == 401).count();
    assert!((10..20).contains(&refused), "{refused}");
    let bob = log_in("bob", "bobs-password", NOTHING);
    assert_eq!(bob.status, 303);
    let of_bob = browser_of(bob);
    let limited = (0..3).map(|_| log_in("alice", "hunter2", &of_bob)).find(|page| page.status == 429).unwrap();
    assert!(limited.body.contains("wrong passwords for this user name"), "{limited:?}");
    assert_eq!(log_in("alice", &password, &known).status, 303);

    assert_eq!(console.get(TOPICS, "Authorization: Basic YQpiOmM=").status, 401, "a line break in the name");
    let log = std::fs::read_to_string(log).unwrap();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("login with a password failed")).collect();
    assert!(lines.len() > refused && lines.iter().all(|line| line.contains("127.0.0.1")), "{log}");
    assert!(lines[0].contains("alice") && log.contains("a\\nb") && !log.contains("hunter2"), "{log}");
}

#[test]
fn plain_is_used_with_tls() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let security = ["--security-protocol", "SASL_SSL", "--sasl-mechanism", "PLAIN"];
    let _dev = Dev::start(&[&["--no-console", "--data-dir", data.to_str().unwrap()], &security[..]].concat());
    let console = start_console(&folder.path().join("data-security/client.properties"), &[]);
    assert_eq!(console.log_in("dev", "wrong", "/").status, 401);
    assert_eq!(console.get(TOPICS, &console.log_in("dev", "dev-secret", "/").cookie()).status, 200);
}

#[test]
fn single_sign_on_is_bound_to_the_browser_and_renews_its_token() {
    let cluster = TokenCluster::start();
    let (provider, secret) = (&cluster.provider, cluster.write("secret", "hunter2\n"));
    let secret = secret.to_str().unwrap();
    let options = ["--oidc-issuer", &provider.issuer, "--oidc-client-id", "app", "--oidc-client-secret-file", secret];
    let console = start_console(&cluster.settings(""), &options);
    let page = console.get("/login", NOTHING).body;
    assert!(page.contains("single sign-on") && !page.contains("Password"), "{page}");
    for (audience, status) in [("kafka", 200), ("other", 401)] {
        let header = format!("Authorization: Bearer {}", provider.token(audience).unwrap());
        assert_eq!(console.get(TOPICS, &header).status, status, "{audience}");
    }

    // Returns the cookie, the callback, and the request to the provider.
    let begin = || {
        let begun = console.get("/login/oidc?next=/topics", NOTHING);
        let query =
            begun.header("location").and_then(|url| url.strip_prefix(&format!("{}/authorize?", provider.issuer)));
        let request = parameters(query.unwrap_or_else(|| panic!("{begun:?}")));
        (begun.cookie(), format!("/login/oidc/callback?code=granted&state={}", request["state"]), request)
    };
    let ((cookie, callback, request), (other_cookie, other_callback, _)) = (begin(), begin());
    let authorize = || *provider.authorized.lock() = Some(request.clone());
    authorize();
    for header in [NOTHING, &other_cookie] {
        assert_eq!(console.get(&callback, header).status, 400, "the state of another browser");
    }
    assert_eq!(console.get(&other_callback, &other_cookie).status, 401, "the code of another browser");
    authorize();
    let finished = console.get(&callback, &cookie);
    assert!(finished.status == 200 && finished.body.contains("content=\"0; url=/topics\""), "{finished:?}");
    // The page has the name that the broker reports, and not the provider's `preferred_username`.
    assert!(console.get("/topics", &finished.cookie()).body.contains("<bdi>alice</bdi>"));

    // A request shortly before the end of the first access token could reach the broker after it.
    let begun = Instant::now();
    wait_until("the end of the first token", || begun.elapsed() > FIRST_TOKEN_LIFETIME);
    wait_until("a refresh", || {
        assert_eq!(console.get(TOPICS, &finished.cookie()).status, 200);
        provider.grants.lock().iter().any(|grant| grant == "refresh_token")
    });
}
