// SPDX-License-Identifier: Apache-2.0
//! Shared by the tests: runs `odradek console`, and sends it plain HTTP requests.
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::TIMEOUT;
use crate::process::{BINARY, Dev};

pub(crate) struct Console {
    /// `None` for the console of `odradek dev`.
    child: Option<Child>,
    pub(crate) address: String,
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The header that returns the first cookie of this response.
    pub(crate) fn cookie(&self) -> String {
        let set = self.header("set-cookie").unwrap_or_else(|| panic!("{self:?}"));
        format!("Cookie: {}", set.split(';').next().unwrap())
    }
}

impl Console {
    pub(crate) fn start(config: &Path, arguments: &[&str], log: Stdio) -> Self {
        let mut command = Command::new(BINARY);
        command.args(["console", "--listen", "127.0.0.1:0", "--command-config"]).arg(config).args(arguments);
        // Otherwise glibc keeps large freed buffers for each thread, and the peak depends on the number of cores.
        command.env("MALLOC_MMAP_THRESHOLD_", "1048576");
        let mut child =
            command.env_remove("ODRADEK_BOOTSTRAP_SERVER").stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        Self { child: Some(child), address: line.trim().rsplit_once("://").expect(&line).1.to_owned() }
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
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let headers: String = headers.iter().flat_map(|header| [header, "\r\n"]).collect();
        let (host, length) = (&self.address, body.len());
        // In one write: the console may refuse a request by its head and close, and a late body then causes a reset.
        let text = format!("{request} HTTP/1.0\r\nHost: {host}\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
        stream.write_all(text.as_bytes()).unwrap();
        stream
    }

    pub(crate) fn send(&self, request: &str, headers: &[&str], body: &str) -> Response {
        let mut text = String::new();
        self.open(request, headers, body).read_to_string(&mut text).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        Response { status: head[9..12].parse().unwrap(), head: head.to_owned(), body: body.to_owned() }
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
