// SPDX-License-Identifier: Apache-2.0
//! Runs the binary as separate processes with a shared Lease file: conflicts over broker ids and data folders,
//! malformed Leases, and the exclusion of a lost voter.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use odradek_harness::{BrokerBuilder, Process, TIMEOUT, http, ports};
use serde_json::{Value, json};

const BINARY: &str = env!("CARGO_BIN_EXE_odradek-broker");

/// Data folder, configuration file and ports of a broker.
struct Site {
    folder: PathBuf,
    http: u16,
    private: u16,
    plain: u16,
    id: usize,
}

impl Site {
    fn new(root: &Path, name: &str, id: usize) -> Self {
        let [http, private, plain] = ports::free().unwrap();
        Self { folder: root.join(name), http, private, plain, id }
    }

    fn builder(&self) -> BrokerBuilder {
        BrokerBuilder::new(self.folder.clone()).program(BINARY)
    }

    fn config_file(&self) -> PathBuf {
        self.builder().config_file()
    }

    /// Writes the configuration file of this broker, and returns its content.
    fn configure(&self, root: &Path, cluster: &str, all: &[&Self]) -> Value {
        let brokers = all.iter().map(|site| json!({"id": site.id, "host": "127.0.0.1", "port": site.private}));
        std::fs::write(root.join("secret"), "what these brokers share").unwrap();
        let [http, private, plain] = [self.http, self.private, self.plain].map(|port| format!("127.0.0.1:{port}"));
        let config = json!({
            "clusterId": cluster,
            "brokerId": self.id,
            "listeners": [{"name": "plain", "bind": plain}, {"name": "PRIVATE", "bind": private}],
            "http": http,
            "clusterSecretFile": root.join("secret"),
            "coordination": {"local": {"leaseFile": root.join("lease")}},
            "brokers": brokers.collect::<Vec<_>>(),
        });
        self.builder().configure(config.clone()).unwrap();
        config
    }

    fn start(&self) -> Broker {
        Broker { process: self.builder().start().unwrap(), http: self.http }
    }

    fn recover(&self, arguments: &[&str]) -> Output {
        self.builder().command("recover").unwrap().args(arguments).output().unwrap()
    }

    /// The voter as `<broker id>:<directory id>`.
    fn voter(&self) -> String {
        let text = std::fs::read_to_string(self.folder.join("odradek-meta.json")).unwrap();
        let directory = text.split("\"directoryId\":").nth(1).unwrap().split('"').nth(1).unwrap();
        format!("{}:{directory}", self.id)
    }
}

struct Broker {
    process: Process,
    http: u16,
}

impl Broker {
    fn log(&self) -> String {
        std::fs::read_to_string(self.process.log()).unwrap()
    }

    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let waited = odradek_harness::eventually(TIMEOUT, || {
            if !holds(self) {
                self.process.check_running().expect(what);
                anyhow::bail!("{what}:\n{}", self.log());
            }
            Ok(())
        });
        waited.unwrap();
    }

    fn wait_until_ready(&mut self) {
        self.until("serving", |process| process.status_of("/readyz") == Some(200));
    }

    fn status_of(&self, path: &str) -> Option<u16> {
        Some(http::get(([127, 0, 0, 1], self.http).into(), path).ok()?.status)
    }

    fn wait_for_log(&mut self, text: &str) {
        self.until(text, |process| process.log().contains(text));
    }

    /// Waits until the process fails with this text in the last line of its log.
    fn expect_failure(mut self, text: &str) {
        let status = self.process.wait(TIMEOUT).unwrap();
        let log = self.log();
        let last = log.lines().last().unwrap_or_default();
        assert!(!status.success() && last.starts_with("odradek-broker: ") && last.contains(text), "{status}\n{log}");
    }
}

#[test]
fn a_file_operation_that_never_returns_does_not_prevent_the_exit() {
    let root = tempfile::tempdir().unwrap();
    let (site, pipe) = (Site::new(root.path(), "broker", 0), root.path().join("levels"));
    // Opening a pipe without a writer blocks, like any call to a store on a dead mount.
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let mut config = site.configure(root.path(), "one", &[&site]);
    config["log"] = json!({"levelFile": pipe});
    site.builder().configure(config).unwrap();
    let mut broker = site.start();
    broker.wait_until_ready();
    let (status, _) = broker.process.terminate(TIMEOUT).unwrap();
    assert!(status.success(), "{}", broker.log());
}

/// Sets one field in the text of a Lease file, and corrects its CRC32C.
fn edit_lease(text: &str, field: &str, value: Value) -> String {
    let mut lease: Value = serde_json::from_str(text).unwrap();
    lease[field] = value;
    let counts = ["leaseTransitions", "sequence", "committedEpoch", "committedEnd"].map(|name| lease[name].clone());
    let covered = json!([lease["uid"], lease["clusterId"], lease["holderIdentity"], lease["voters"], counts]);
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    let crc = covered.to_string().bytes().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(byte), shift));
    lease["checksum"] = json!(!crc);
    lease.to_string()
}

#[test]
fn a_malformed_or_foreign_lease_is_reported_and_not_changed() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let site = Site::new(root, "broker", 0);
    site.configure(root, "one", &[&site]);
    let mut process = site.start();
    process.wait_until_ready();
    let lease = root.join("lease");
    let whole = std::fs::read_to_string(&lease).unwrap();
    let cases = [
        ("{", "EOF while parsing"),
        (&*whole.replace("\"checksum\"", "\"unused\""), "missing field `checksum`"),
        (&*edit_lease(&whole, "holderIdentity", json!("somebody")), "somebody"),
        (&*edit_lease(&whole, "clusterId", json!("other")), "it belongs to cluster other, not to one"),
        (&*edit_lease(&whole, "leaseTransitions", json!(-1)), "a negative count"),
    ];
    for (text, named) in cases {
        assert_ne!(text, whole);
        // An active controller continues and logs the problem.
        std::fs::write(&lease, text).unwrap();
        process.wait_for_log(named);
        process.wait_until_ready();
        // A starting broker waits and does not change the Lease.
        drop(process);
        std::fs::write(site.folder.with_extension("log"), "").unwrap();
        process = site.start();
        process.wait_for_log(named);
        assert_ne!(process.status_of("/readyz"), Some(200), "{}", process.log());
        assert_eq!(std::fs::read_to_string(&lease).unwrap(), text, "the Lease was overwritten");
        std::fs::write(&lease, &whole).unwrap();
        process.wait_until_ready();
        std::fs::write(site.folder.with_extension("log"), "").unwrap();
    }
}

#[test]
fn a_folder_in_an_older_format_is_refused_before_any_file_is_created() {
    let root = tempfile::tempdir().unwrap();
    let site = Site::new(root.path(), "broker", 0);
    site.configure(root.path(), "one", &[&site]);
    std::fs::create_dir_all(&site.folder).unwrap();
    std::fs::write(site.folder.join("odradek-meta.json"), r#"{"formatVersion": 1}"#).unwrap();
    // Kubernetes shows the last lines of the log as the termination message.
    site.start().expect_failure("an earlier version of Odradek wrote it in format 1,");
    assert_eq!(std::fs::read_dir(&site.folder).unwrap().count(), 1);
    let mut names = std::fs::read_dir(root.path()).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(!names.any(|name| name.to_string_lossy().starts_with("lease")));
}

#[test]
fn a_second_process_of_a_folder_or_of_a_broker_id_is_refused_in_one_line() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let sites = [0, 1].map(|id| Site::new(root, &format!("broker-{id}"), id));
    for site in &sites {
        site.configure(root, "two", &[&sites[0], &sites[1]]);
    }
    // Broker 0 starts first and becomes controller.
    let mut first = sites[0].start();
    first.wait_until_ready();
    let mut second = sites[1].start();
    second.wait_until_ready();

    // Start a second process with the id of the controller, and of the other broker, with its own and with the
    // same folder.
    for (id, site) in sites.iter().enumerate() {
        let again = Site::new(root, &format!("again-{id}"), id);
        let text = std::fs::read_to_string(site.config_file()).unwrap();
        let text = text
            .replace(&format!(":{}\"", site.plain), &format!(":{}\"", again.plain))
            .replace(&format!(":{}\"", site.private), &format!(":{}\"", again.private))
            .replace(&format!(":{}\"", site.http), &format!(":{}\"", again.http));
        let own_folder = text.replace(&site.folder.display().to_string(), &again.folder.display().to_string());
        let lease = root.join("lease");
        let lock = format!("another process is broker {id}: it holds the lock {}-broker-{id}.lock", lease.display());
        for text in [&own_folder, &text] {
            std::fs::write(again.config_file(), text).unwrap();
            again.start().expect_failure(&lock);
            assert!(!again.folder.exists(), "the data folder was created");
        }

        // Through a symbolic link to the Lease, the lock of the id is another file, but the lock of the folder is
        // the same.
        let way = root.join(format!("way-{id}"));
        std::os::unix::fs::symlink(&lease, &way).unwrap();
        let by_way = |text: &str| text.replace(&lease.display().to_string(), &way.display().to_string());
        std::fs::write(again.config_file(), by_way(&text)).unwrap();
        again.start().expect_failure("is in use by another process");
        // With another folder too, the controller refuses the registration.
        if id == 1 {
            std::fs::write(again.config_file(), by_way(&own_folder)).unwrap();
            let mut other = again.start();
            other.wait_for_log("another process is registered with this broker id; waiting until its session expires");
            other.expect_failure("another process is registered as broker 1");
        }
    }
    first.wait_until_ready();
    second.wait_until_ready();
    for process in [&first, &second] {
        assert_eq!(process.log().matches("serving").count(), 1, "the first process was affected:\n{}", process.log());
    }

    // A kill releases the locks.
    drop(first);
    sites[0].start().wait_until_ready();
}

#[test]
fn brokers_recover_without_a_lost_voter_once_it_is_excluded() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let sites = [0, 1, 2].map(|id| Site::new(root, &format!("broker-{id}"), id));
    for site in &sites {
        site.configure(root, "three", &[&sites[0], &sites[1], &sites[2]]);
    }
    let mut processes: Vec<_> = sites.iter().map(Site::start).collect();
    processes.iter_mut().for_each(Broker::wait_until_ready);
    let lease = root.join("lease");
    let all: Vec<_> = sites.iter().map(Site::voter).collect();
    // A remaining voter must have stored the voter set before the loss.
    let names_all = |_: &Broker| {
        sites.iter().all(|site| {
            let kept = std::fs::read(site.folder.join("__metadata/promise")).unwrap_or_default();
            let kept = String::from_utf8_lossy(&kept);
            all.iter().all(|voter| kept.contains(voter))
        })
    };
    processes[0].until("three voters", names_all);
    let refused = sites[0].recover(&["--without", &all[2]]);
    let text = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && text.starts_with("odradek-broker: no recovery needed"), "{text}");
    assert_eq!(text.lines().count(), 1, "{text}");

    drop(processes);
    std::fs::remove_dir_all(&sites[2].folder).unwrap();
    std::fs::remove_file(&lease).unwrap();
    for site in &sites {
        let _ = std::fs::remove_file(site.folder.with_extension("log"));
    }
    let mut processes: Vec<_> = sites[..2].iter().map(Site::start).collect();
    for process in &mut processes {
        process.wait_for_log("until these voters respond");
        assert!(process.log().contains(&all[2]), "{}", process.log());
    }
    // The command works while the brokers are running.
    for site in &sites[..2] {
        let dry = site.recover(&["--without", &all[2], "--dry-run"]);
        assert!(dry.status.success(), "{dry:?}");
        let text = String::from_utf8(dry.stdout).unwrap();
        assert!(text.contains(&format!("Without {}:", all[2])), "{text}");
        assert!(text.ends_with("Dry run: nothing was changed.\n"), "{text}");
        assert!(!site.folder.join("recover-without").exists());
        let ordered = site.recover(&["--without", &all[2]]);
        assert!(ordered.status.success(), "{ordered:?}");
        assert_eq!(std::fs::read_to_string(site.folder.join("recover-without")).unwrap(), format!("{}\n", all[2]));
    }
    drop(processes);
    let mut processes: Vec<_> = sites[..2].iter().map(Site::start).collect();
    processes.iter_mut().for_each(Broker::wait_until_ready);
    assert!(!std::fs::read_to_string(&lease).unwrap().contains(&all[2]));
    for (process, site) in processes.iter_mut().zip(&sites) {
        process.until("the exclusion to be removed", |_| !site.folder.join("recover-without").exists());
    }
}

#[test]
fn a_broker_without_a_controller_follows_its_file_with_log_levels() {
    let root = tempfile::tempdir().unwrap();
    let (site, absent) = (Site::new(root.path(), "a", 0), Site::new(root.path(), "b", 1));
    let mut config = site.configure(root.path(), "c", &[&site, &absent]);
    let levels = root.path().join("log-level");
    config["log"] = json!({"levelFile": levels});
    site.builder().configure(config).unwrap();
    let mut process = site.start();
    process.until("probes", |process| process.status_of("/livez").is_some());
    assert!(!process.log().contains("DEBUG"), "{}", process.log());
    std::fs::write(&levels, "info,odradek_net=debug\n").unwrap();
    process.wait_for_log("levels=\"info,odradek_net=debug\"");
    process.until("a line of that level", |process| {
        drop(TcpStream::connect(("127.0.0.1", site.private)));
        process.log().contains("DEBUG odradek_net")
    });
    std::fs::remove_file(&levels).unwrap();
    process.wait_for_log("levels=\"info\"");
}

#[test]
fn a_broker_serves_while_its_log_lines_cannot_be_written() {
    let root = tempfile::tempdir().unwrap();
    let site = Site::new(root.path(), "broker", 0);
    site.configure(root.path(), "one", &[&site]);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = site.builder().command("run").unwrap();
    command.env("RUST_LOG", "debug").stdin(Stdio::null()).stdout(writer.try_clone().unwrap()).stderr(writer);
    // There is no log to show.
    let process = Process::spawn("odradek-broker", command, &site.config_file()).unwrap();
    Broker { process, http: site.http }.wait_until_ready();
}

#[test]
fn a_broker_serves_and_stops_while_nothing_reads_its_output() {
    let root = tempfile::tempdir().unwrap();
    let site = Site::new(root.path(), "broker", 0);
    site.configure(root.path(), "one", &[&site]);
    let (_unread, mut writer) = std::io::pipe().unwrap();
    let mut command = site.builder().command("run").unwrap();
    command.stdin(Stdio::null()).stdout(writer.try_clone().unwrap()).stderr(writer.try_clone().unwrap());
    // Keeps the pipe full until the end of the test.
    std::thread::spawn(move || std::io::copy(&mut std::io::repeat(b'\n'), &mut writer));
    // There is no log to show.
    let process = Process::spawn("odradek-broker", command, &site.config_file()).unwrap();
    let mut broker = Broker { process, http: site.http };
    broker.wait_until_ready();
    assert!(broker.process.terminate(TIMEOUT).unwrap().0.success());
}
