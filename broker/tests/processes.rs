// SPDX-License-Identifier: Apache-2.0
//! Runs the binary as separate processes with a shared Lease file: conflicts over broker ids and data folders,
//! malformed Leases, and the exclusion of a lost voter.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]
#[path = "../runtime/tests/support/ports.rs"]
mod ports;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use ports::free_ports;

const BINARY: &str = env!("CARGO_BIN_EXE_odradek-broker");
const PATIENCE: Duration = Duration::from_secs(30);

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
        let [http, private, plain] = free_ports();
        Self { folder: root.join(name), http, private, plain, id }
    }

    fn config_file(&self) -> PathBuf {
        self.folder.with_extension("yaml")
    }

    /// Writes the configuration file of this broker.
    fn configure(&self, root: &Path, cluster: &str, all: &[&Self]) {
        let brokers =
            all.iter().map(|site| format!("- {{id: {}, host: 127.0.0.1, port: {}}}\n", site.id, site.private));
        let brokers = brokers.collect::<String>();
        std::fs::write(root.join("secret"), "what these brokers share").unwrap();
        let Self { folder, http, private, plain, id } = self;
        let (folder, root) = (folder.display(), root.display());
        let text = format!(
            "clusterId: {cluster}\nbrokerId: {id}\ndataFolder: {folder}\nlisteners:\n\
             - {{name: plain, bind: \"127.0.0.1:{plain}\"}}\n- {{name: PRIVATE, bind: \"127.0.0.1:{private}\"}}\n\
             http: \"127.0.0.1:{http}\"\nclusterSecretFile: {root}/secret\n\
             coordination:\n  local: {{leaseFile: {root}/lease}}\nbrokers:\n{brokers}"
        );
        std::fs::write(self.config_file(), text).unwrap();
    }

    fn start(&self) -> Process {
        let errors = self.folder.with_extension("log");
        let file = std::fs::File::options().create(true).append(true).open(&errors).unwrap();
        let child = Command::new(BINARY)
            .args(["run", "--config"])
            .arg(self.config_file())
            .env_remove("RUST_LOG")
            .stdin(Stdio::null())
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn()
            .unwrap();
        Process { child, errors, http: self.http }
    }

    fn recover(&self, arguments: &[&str]) -> Output {
        Command::new(BINARY).args(["recover", "--config"]).arg(self.config_file()).args(arguments).output().unwrap()
    }

    /// The voter as `<broker id>:<directory id>`.
    fn voter(&self) -> String {
        let text = std::fs::read_to_string(self.folder.join("odradek-meta.json")).unwrap();
        let directory = text.split("\"directoryId\":").nth(1).unwrap().split('"').nth(1).unwrap();
        format!("{}:{directory}", self.id)
    }
}

struct Process {
    child: Child,
    errors: PathBuf,
    http: u16,
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Process {
    fn log(&self) -> String {
        std::fs::read_to_string(&self.errors).unwrap()
    }

    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let begun = Instant::now();
        while !holds(self) {
            let ended = self.child.try_wait().unwrap();
            assert!(ended.is_none() && begun.elapsed() < PATIENCE, "{what}: {ended:?}\n{}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn wait_until_ready(&mut self) {
        self.until("serving", |process| {
            process.get("/readyz").is_some_and(|answer| answer.starts_with("HTTP/1.1 200"))
        });
    }

    fn get(&self, path: &str) -> Option<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.http)).ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: broker\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        Some(answer)
    }

    fn wait_for_log(&mut self, text: &str) {
        self.until(text, |process| process.log().contains(text));
    }

    /// Waits until the process fails with this text in the last line of its log.
    fn expect_failure(mut self, text: &str) {
        let begun = Instant::now();
        let status = loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                break status;
            }
            assert!(begun.elapsed() < PATIENCE, "the process is still running:\n{}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        };
        let log = self.log();
        let last = log.lines().last().unwrap_or_default();
        assert!(!status.success() && last.starts_with("odradek-broker: ") && last.contains(text), "{status}\n{log}");
    }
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
    let holder = whole.split("\"holderIdentity\": ").nth(1).unwrap().lines().next().unwrap();
    let cases = [
        ("{", "EOF while parsing"),
        (&*whole.replace(holder, "\"somebody\","), "somebody"),
        (&*whole.replace("\"one\"", "\"other\""), "it belongs to cluster other, not to one"),
        (&*whole.replace("\"leaseTransitions\": ", "\"leaseTransitions\": -"), "a negative count"),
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
        assert!(!process.get("/readyz").unwrap_or_default().starts_with("HTTP/1.1 200"), "{}", process.log());
        assert_eq!(std::fs::read_to_string(&lease).unwrap(), text, "the Lease was overwritten");
        std::fs::write(&lease, &whole).unwrap();
        process.wait_until_ready();
        std::fs::write(site.folder.with_extension("log"), "").unwrap();
    }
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
    processes.iter_mut().for_each(Process::wait_until_ready);
    let lease = root.join("lease");
    let all: Vec<_> = sites.iter().map(Site::voter).collect();
    // A remaining voter must have stored the voter set before the loss.
    let names_all = |_: &Process| {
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
    processes.iter_mut().for_each(Process::wait_until_ready);
    assert!(!std::fs::read_to_string(&lease).unwrap().contains(&all[2]));
    for (process, site) in processes.iter_mut().zip(&sites) {
        process.until("the exclusion to be removed", |_| !site.folder.join("recover-without").exists());
    }
}

#[test]
fn a_broker_without_a_controller_follows_its_file_with_log_levels() {
    let root = tempfile::tempdir().unwrap();
    let (site, absent) = (Site::new(root.path(), "a", 0), Site::new(root.path(), "b", 1));
    site.configure(root.path(), "c", &[&site, &absent]);
    let levels = root.path().join("log-level");
    let config = std::fs::read_to_string(site.config_file()).unwrap();
    std::fs::write(site.config_file(), format!("{config}log: {{levelFile: {}}}\n", levels.display())).unwrap();
    let mut process = site.start();
    process.until("probes", |process| process.get("/livez").is_some());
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
    let mut command = Command::new(BINARY);
    command.args(["run", "--config"]).arg(site.config_file()).env("RUST_LOG", "debug");
    let child = command.stdin(Stdio::null()).stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap();
    // There is no log to show.
    Process { child, errors: site.config_file(), http: site.http }.wait_until_ready();
}
