// SPDX-License-Identifier: Apache-2.0
//! Shared by the tests: runs `odradek console`, and sends it plain HTTP requests.
use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::process::{BINARY, Dev};
use odradek_harness::TIMEOUT;
use odradek_harness::http::{self, Response};

pub(crate) struct Console {
    /// `None` for the console of `odradek dev`.
    child: Option<Child>,
    pub(crate) address: String,
}

impl Console {
    pub(crate) fn start(config: &Path, arguments: &[&str], log: Stdio) -> Self {
        Self::start_with(Command::new(BINARY), config, arguments, log)
    }

    /// `command` is the program with its environment.
    pub(crate) fn start_with(mut command: Command, config: &Path, arguments: &[&str], log: Stdio) -> Self {
        command.args(["console", "--listen", "127.0.0.1:0", "--command-config"]).arg(config).args(arguments);
        Self::spawn(command, log)
    }

    /// `command` is `odradek console` with all of its arguments.
    pub(crate) fn spawn(mut command: Command, log: Stdio) -> Self {
        // Otherwise glibc keeps large freed buffers for each thread, and the peak depends on the number of cores.
        command.env("MALLOC_MMAP_THRESHOLD_", "1048576");
        let mut child =
            command.env_remove("ODRADEK_BOOTSTRAP_SERVER").stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        Self { child: Some(child), address: line.trim().split('/').nth(2).expect(&line).to_owned() }
    }

    pub(crate) fn of(dev: &Dev) -> Self {
        Self { child: None, address: dev.ready["console"].as_str().unwrap().replace("http://", "") }
    }

    /// The largest resident memory of the process so far.
    #[cfg(target_os = "linux")]
    pub(crate) fn peak_mebibytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.as_ref().unwrap().id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<u64>().unwrap() >> 10
    }

    pub(crate) fn open(&self, request: &str, headers: &[&str], body: &str) -> TcpStream {
        http::send(&self.address, TIMEOUT, request, headers, body).unwrap()
    }

    pub(crate) fn send(&self, request: &str, headers: &[&str], body: &str) -> Response {
        http::read(self.open(request, headers, body)).unwrap()
    }

    pub(crate) fn get(&self, path: &str, header: &str) -> Response {
        self.send(&format!("GET {path}"), &[header], "")
    }

    pub(crate) fn post(&self, path: &str, header: &str, form: &str) -> Response {
        let headers = ["Sec-Fetch-Site: same-origin", "Content-Type: application/x-www-form-urlencoded", header];
        self.send(&format!("POST {path}"), &headers, form)
    }

    pub(crate) fn log_in(&self, user: &str, password: &str, next: &str) -> Response {
        self.post("/login", NOTHING, &format!("username={user}&password={password}&next={next}"))
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// A header that does not matter.
pub(crate) const NOTHING: &str = "Accept: */*";
