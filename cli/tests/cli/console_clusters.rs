// SPDX-License-Identifier: Apache-2.0
//! The console below a path, and one console for several clusters.
use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use odradek_harness::http::basic_login;
use odradek_harness::wait_until;

use crate::http::{Console, NOTHING};
use crate::process::{BINARY, Dev, error_line, run};
use crate::{ONE_OFFSETS_PARTITION, assert_has};

/// `file` is the text of the file of `--clusters`.
fn start(file: &str, arguments: &[&str], log: Stdio) -> Console {
    let path = tempfile::NamedTempFile::new().unwrap();
    fs::write(&path, file).unwrap();
    let mut command = Command::new(BINARY);
    command.args(["console", "--listen=127.0.0.1:0", "--clusters"]).arg(path.path()).args(arguments);
    Console::spawn(command, log)
}

/// The URLs of a page. Any attribute that begins with a slash counts, so that one that the console does not know is found.
fn urls(page: &str) -> impl Iterator<Item = String> {
    let parts: Vec<&str> = page.split('"').collect();
    let attributes = parts.as_chunks::<2>().0.iter().filter_map(|pair| {
        let name = pair[0].strip_suffix('=')?.rsplit(' ').next()?;
        let is_link = ["href", "src", "action", "formaction"].contains(&name) && !pair[1].starts_with('#');
        let is_path = pair[1].starts_with('/') && !["value", "data-cookie-path"].contains(&name);
        (is_link || is_path).then(|| pair[1].replace("&amp;", "&"))
    });
    attributes.filter(|url| !url.is_empty()).collect::<Vec<_>>().into_iter()
}

/// The same for URLs that lead to the same kind of page: they differ only in numbers, and in the names of topics.
fn kind(url: &str) -> String {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let path = match path.split_once("/topics/") {
        Some((before, topic)) => format!("{before}/topics/*/{}", topic.split_once('/').unwrap_or_default().1),
        None => path.to_owned(),
    };
    // The pages of queues and of consumer groups have different links.
    let parameters =
        query.split('&').map(|pair| if pair == "name=mailers" { pair } else { pair.split('=').next().unwrap() });
    format!("{path}?{}", parameters.collect::<Vec<_>>().join("&"))
        .replace(|character: char| character.is_ascii_digit(), "")
}

#[test]
fn no_link_form_or_redirect_leaves_the_path() {
    const BASE: &str = "/tools/kafka/";
    const SHOP: &str = "/tools/kafka/clusters/shop/";
    let dev = Dev::start(&["--demo", "--audit", "--no-console", ONE_OFFSETS_PARTITION]);
    wait_until("the dead letters", || dev.json(&["queue", "describe", "mailers"])["deadLetters"] == 3);
    let (brokers, registry) = (dev.bootstrap(), dev.registry_url());
    let file = format!("shop: {{bootstrap-server: '{brokers}', registry: '{registry}', allow-changes: true}}");
    let console = start(&file, &["--base-path", BASE], Stdio::inherit());

    // No link leads to a search or a tail.
    let more = ["topics/orders?filter=x", "topics/orders?follow=1", "topics/reviews/records/0/0", "topics/"];
    let mut queue: VecDeque<String> =
        [BASE.to_owned()].into_iter().chain(more.map(|url| format!("{SHOP}{url}"))).collect();
    let mut seen = BTreeSet::new();
    while let Some(url) = queue.pop_front() {
        // A tail does not end, so the API is only asked whether it has the route.
        let is_api = url.contains("/api/v1/");
        let response =
            console.send(&format!("{} {url}", if is_api { "OPTIONS" } else { "GET" }), &["Authorization: x"], "");
        assert!(!response.body.contains("nothing at this address"), "{url}");
        let is_page = response.header("content-type").is_some_and(|media_type| media_type.starts_with("text/html"));
        let page = if is_page { response.body.as_str() } else { "" };
        for found in urls(page).chain(response.header("location").map(str::to_owned)) {
            let (path, rest) =
                found.split_at(found.len().min(if url.starts_with(SHOP) { SHOP.len() } else { BASE.len() }));
            assert!([SHOP, BASE].contains(&path) && !rest.starts_with(&BASE[1..]), "{url} leads to {found}");
            // These downloads need not be text.
            if !found.ends_with("/key") && !found.ends_with("/value") && seen.insert(kind(&found)) {
                queue.push_back(found);
            }
        }
    }
    for page in [
        "create-topic?",
        "create-topic/preview?",
        "schema?",
        "group/dead-letters?",
        "brokers//settings?",
        "api/v/topics/*/tail?",
    ] {
        assert!(seen.iter().any(|kind| kind.starts_with(&format!("{SHOP}{page}"))), "{page} is not in {seen:#?}");
    }

    let created = console.post(&format!("{SHOP}create-topic"), NOTHING, "name=below");
    let location = created.header("location").unwrap_or_else(|| panic!("{created:?}"));
    assert!(location.starts_with(&format!("{SHOP}topics/below")), "{location}");
    assert_has(&created.head, "; Path=/tools/kafka/clusters/shop;");
    assert_has(&console.get(location, &created.cookie()).body, "id=\"confirmation\"");
}

#[test]
fn each_cluster_has_its_own_accounts_sessions_options_and_limits() {
    let folder = tempfile::tempdir().unwrap();
    // Both clusters have a user alice, whose password is the name of the cluster.
    let [one, two] = ["one", "two"].map(|name| {
        let password = folder.path().join(name);
        fs::write(&password, name).unwrap();
        let security =
            ["--security-protocol=SASL_PLAINTEXT", "--user=alice", "--password-file", password.to_str().unwrap()];
        Dev::start(&[&["--no-console", "--no-registry"][..], &security].concat())
    });
    let [one_file, two_file] = [&one, &two].map(|dev| dev.ready["clientProperties"].as_str().unwrap());
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let file = format!(
        "one: {{command-config: '{one_file}', login: true, allow-changes: true}}
two: {{command-config: '{two_file}', login: true}}
open: {{command-config: '{one_file}'}}
hung: {{bootstrap-server: '{}'}}",
        silent.local_addr().unwrap()
    );
    let log = folder.path().join("log");
    let console = start(&file, &[], File::create(&log).unwrap().into());
    let topics = |cluster: &str, header: &str| console.get(&format!("/clusters/{cluster}/api/v1/topics"), header);
    let log_in = |cluster: &str, password: &str| {
        console.post(
            &format!("/clusters/{cluster}/login"),
            NOTHING,
            &format!("username=alice&password={password}&next=/../two/"),
        )
    };

    assert_eq!(
        console.get("/clusters/one/topics", NOTHING).header("location"),
        Some("/clusters/one/login?next=%2Ftopics")
    );
    let logged_in = log_in("one", "one");
    assert_eq!(logged_in.header("location"), Some("/clusters/one/"));
    let (session, script) = (logged_in.cookie(), basic_login("alice", "one"));
    assert_eq!([&session, &script].map(|header| topics("one", header).status), [200; 2]);
    let renamed = session.replacen(".one=", ".two=", 1);
    assert_ne!(renamed, session);
    assert_eq!([&session, &renamed, &script].map(|header| topics("two", header).status), [401; 3]);
    assert_eq!(log_in("two", "one").status, 401);

    let other_session = log_in("two", "two").cookie();
    let create = |cluster: &str, header| {
        console.post(&format!("/clusters/{cluster}/create-topic"), header, "name=orders").status
    };
    assert_eq!([create("one", &session), create("two", &other_session)], [303, 403]);
    wait_until("the topic", || console.get("/clusters/open/api/v1/topics/orders/records", NOTHING).status == 200);
    assert_eq!(topics("two", &other_session).json()["total"], 0);
    let is_change = |line: &str| line.contains("console change") && line.contains("cluster=\"one\"");
    wait_until("the log names the cluster", || fs::read_to_string(&log).unwrap().lines().any(is_change));

    // These requests exceed what one visitor may use of each limit, and wait for a broker that never responds.
    let pages =
        ["api/v1/topics/orders/records", "api/v1/topics/orders/records?filter=x", "topics/orders/export", "topics"];
    let requests =
        pages.iter().cycle().take(40).map(|page| console.open(&format!("GET /clusters/hung/{page}"), &[], ""));
    let _waiting: Vec<_> = requests.collect();
    for page in pages {
        assert_eq!(console.get(&format!("/clusters/open/{page}"), NOTHING).status, 200, "{page}");
    }
    assert_has(&console.get("/", NOTHING).body, "href=\"/clusters/hung/\"");
    assert_eq!(console.get("/clusters/three/topics", NOTHING).status, 404);

    console.post("/clusters/one/logout", &session, "");
    assert_eq!([topics("one", &session).status, topics("two", &other_session).status], [401, 200]);
}

#[test]
fn an_option_or_a_variable_for_all_clusters_is_rejected_and_so_is_an_open_cluster_in_a_network() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "a: {bootstrap-server: 'a.test:1', allow-anonymous: true}\nb: {bootstrap-server: 'b.test:1'}";
    fs::write(&file, text).unwrap();
    let arguments = ["console", "--listen=0.0.0.0:0", "--clusters", file.path().to_str().unwrap()];
    for option in ["--allow-anonymous", "--allow-changes", "--no-records", "--mask=a:key", "--command-config=a"] {
        let output = run(&[&arguments[..], &[option]].concat());
        assert_has(&String::from_utf8_lossy(&output.stderr), "cannot be used with");
    }
    let output = Command::new(BINARY).args(arguments).env("ODRADEK_BOOTSTRAP_SERVER", "c.test:1").output().unwrap();
    assert_has(&String::from_utf8_lossy(&output.stderr), "cannot be used with");
    let output = run(&arguments);
    assert_has(&error_line(&output), "cluster b: other machines could use it without a login");
    assert_eq!(output.status.code(), Some(2));
}
