// SPDX-License-Identifier: Apache-2.0
//! PostgreSQL, MariaDB and MySQL as processes, and their command line clients. Must not depend on Kafka.

use anyhow::{Context, Result, bail, ensure};
use odradek_harness::jars::postgres_programs;
use odradek_harness::{Process, launched_by, log_tail, ports};
use rustix::process::Signal;
use std::ffi::OsString;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::chown;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

/// Timeout until a database accepts connections. They need a second or two on an idle machine.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout of a stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of a statement.
const STATEMENT_TIMEOUT: Duration = Duration::from_mins(1);
/// The account that runs PostgreSQL when the tests run as root, which it refuses.
const POSTGRES_ACCOUNT: &str = "postgres";
/// The name of the user, the password and the database.
pub const DATABASE: &str = "shop";

/// A database server with the database, the user and the password [`DATABASE`]. Dropping it stops the server.
#[derive(Debug)]
pub struct DatabaseServer {
    port: u16,
    process: Process,
    /// The command line client, without the name of a database.
    client: Command,
    // Dropped after the process.
    _folder: tempfile::TempDir,
}

impl DatabaseServer {
    /// Starts PostgreSQL with logical replication.
    ///
    /// # Errors
    /// PostgreSQL is not installed, or does not start in time; with the end of its log.
    pub fn start_postgres() -> Result<Self> {
        let [port] = ports::free()?;
        let folder = tempfile::Builder::new().prefix("odradek-postgres-").tempdir()?;
        let mut launcher = vec!["setpriv".into(), "--pdeathsig".into(), "QUIT".into()];
        if rustix::process::geteuid().is_root() {
            chown(folder.path(), Some(account_id("-u")?), Some(account_id("-g")?))?;
            let account = ["--reuid", POSTGRES_ACCOUNT, "--regid", POSTGRES_ACCOUNT, "--clear-groups"];
            launcher.extend(account.map(OsString::from));
        }
        let (programs, data) = (postgres_programs()?, folder.path().join("data"));
        let mut init = Command::new(programs.join("initdb"));
        init.args(["--auth=trust", "--username", DATABASE, "--encoding=UTF8", "--locale=C", "--no-sync", "--pgdata"]);
        init.arg(&data);
        run(launched_by(&launcher, init).current_dir(folder.path()))?;
        let mut server = Command::new(programs.join("postgres"));
        server.arg("-D").arg(&data).args(["-p", &port.to_string(), "-k", ""]);
        for setting in ["listen_addresses=127.0.0.1", "wal_level=logical", "fsync=off", "shared_buffers=16MB"] {
            server.args(["-c", setting]);
        }
        let mut server = launched_by(&launcher, server);
        server.current_dir(folder.path());
        let process = Process::start("PostgreSQL", server, &folder.path().join("postgres.log"))?;
        let mut server = Self { port, process, client: psql(port), _folder: folder };
        server.wait_until_ready("postgres")?;
        server.connect_to("postgres")?.run(&format!("CREATE DATABASE {DATABASE};"))?;
        Ok(server)
    }

    /// Starts MariaDB.
    ///
    /// # Errors
    /// MariaDB is not installed, or does not start in time; with the end of its log.
    pub fn start_mariadb() -> Result<Self> {
        let [port] = ports::free()?;
        let folder = tempfile::Builder::new().prefix("odradek-mariadb-").tempdir()?;
        let data = folder.path().join("data");
        // Without the configuration files of the machine.
        let mut init = Command::new("mariadb-install-db");
        init.args(["--no-defaults", "--auth-root-authentication-method=normal", "--skip-test-db"]);
        let mut server = Command::new(mariadb_server());
        server.args(["--no-defaults", "--bind-address=127.0.0.1", "--character-set-server=utf8mb4"]);
        server.args(["--innodb-flush-log-at-trx-commit=0", "--innodb-buffer-pool-size=16M", "--skip-log-bin"]);
        server.arg(format!("--port={port}")).arg(format!("--socket={}", folder.path().join("socket").display()));
        for command in [&mut init, &mut server] {
            command.arg(format!("--datadir={}", data.display()));
            if rustix::process::geteuid().is_root() {
                command.arg("--user=root");
            }
        }
        run(&mut init)?;
        let server = launched_by(&["setpriv", "--pdeathsig", "TERM"].map(Into::into), server);
        let process = Process::start("MariaDB", server, &folder.path().join("mariadb.log"))?;
        let mut server = Self { port, process, client: mysql(Path::new("mariadb"), port), _folder: folder };
        server.wait_until_ready("mysql")?;
        server.connect_to("mysql")?.run(&format!(
            "CREATE DATABASE {DATABASE}; CREATE USER {DATABASE} IDENTIFIED BY '{DATABASE}'; \
             GRANT ALL ON {DATABASE}.* TO {DATABASE};"
        ))?;
        Ok(server)
    }

    /// Starts MySQL from a folder of programs, with its binary log, and with no other user than the local root. It also
    /// listens on `host`.
    ///
    /// # Errors
    /// MySQL does not start in time; with the end of its log.
    pub fn start_mysql(programs: &Path, host: Ipv4Addr) -> Result<Self> {
        let [port] = ports::free()?;
        let folder = tempfile::Builder::new().prefix("odradek-mysql-").tempdir()?;
        let mysqld = || {
            let mut command = Command::new(programs.join("mysqld"));
            command.args(["--no-defaults", "--innodb-flush-method=nosync", "--sync-binlog=0"]);
            command.arg(format!("--datadir={}", folder.path().join("data").display()));
            command.args(rustix::process::geteuid().is_root().then_some("--user=root"));
            command
        };
        run(mysqld().arg("--initialize-insecure"))?;
        let mut server = mysqld();
        server.args(["--mysqlx=OFF", "--skip-name-resolve"]).arg(format!("--bind-address=127.0.0.1,{host}"));
        server.arg(format!("--port={port}")).arg(format!("--socket={}", folder.path().join("socket").display()));
        // Without name resolution, 127.0.0.1 is not localhost.
        let init = folder.path().join("init.sql");
        std::fs::write(
            &init,
            format!("RENAME USER root@localhost TO root@'127.0.0.1';\nCREATE DATABASE {DATABASE};\n"),
        )?;
        server.arg(format!("--init-file={}", init.display()));
        let server = launched_by(&["setpriv", "--pdeathsig", "TERM"].map(Into::into), server);
        let process = Process::start("MySQL", server, &folder.path().join("mysql.log"))?;
        let mut server = Self { port, process, client: mysql(&programs.join("mysql"), port), _folder: folder };
        server.wait_until_ready(DATABASE)?;
        Ok(server)
    }

    fn wait_until_ready(&mut self, database: &str) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        while let Err(error) = self.connect_to(database).and_then(|mut session| session.run("SELECT 1;")) {
            self.process.check_running()?;
            ensure!(Instant::now() < deadline, "{error:#}; log: {}", self.process.log_tail());
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// The port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Connects to the database [`DATABASE`].
    ///
    /// # Errors
    /// The client program is missing.
    pub fn connect(&self) -> Result<SqlSession> {
        self.connect_to(DATABASE)
    }

    fn connect_to(&self, database: &str) -> Result<SqlSession> {
        let mut client = Command::new(self.client.get_program());
        client.args(self.client.get_args()).arg(database);
        SqlSession::start(client, STATEMENT_TIMEOUT)
    }
}

impl Drop for DatabaseServer {
    fn drop(&mut self) {
        // An orderly stop also removes PostgreSQL's shared memory. If it fails, the process is killed.
        let _ = self.process.signal(Signal::QUIT).and_then(|()| self.process.wait(STOP_TIMEOUT).map(drop));
    }
}

/// The user or group id of PostgreSQL's account; `option` is `-u` or `-g`.
fn account_id(option: &str) -> Result<u32> {
    let output = Command::new("id").args([option, POSTGRES_ACCOUNT]).output()?;
    let id = String::from_utf8(output.stdout)?;
    id.trim().parse().with_context(|| format!("no account {POSTGRES_ACCOUNT}: run `tools/setup/install databases`"))
}

/// Debian has the server in a folder that is not in everybody's path.
fn mariadb_server() -> &'static str {
    let debian = "/usr/sbin/mariadbd";
    if Path::new(debian).is_file() { debian } else { "mariadbd" }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("{command:?} (`tools/setup/install databases` installs it)"))?;
    ensure!(
        output.status.success(),
        "{command:?}: {}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

fn psql(port: u16) -> Command {
    let mut command = Command::new("psql");
    // Rows without alignment, with tabs between the columns, and without the user's settings.
    command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-U", DATABASE, "-XqAt", "-F", "\t"]);
    // NULL as in the output of MariaDB.
    command.args(["-v", "ON_ERROR_STOP=1", "-P", "null=NULL"]);
    command
}

/// The client of MySQL or of MariaDB.
fn mysql(program: &Path, port: u16) -> Command {
    let mut command = Command::new(program);
    command.args(["--no-defaults", "--protocol=tcp", "--host=127.0.0.1", "--user=root", "--port", &port.to_string()]);
    command.args(["--batch", "--skip-column-names", "--unbuffered", "--default-character-set=utf8mb4"]);
    command
}

/// A command line client that runs statements one after another. Dropping it ends the client.
#[derive(Debug)]
pub struct SqlSession {
    client: Child,
    statements: ChildStdin,
    rows: Receiver<String>,
    errors: tempfile::NamedTempFile,
    timeout: Duration,
}

/// The client prints it after the rows of a statement.
const END_OF_ROWS: &str = "end of rows";
/// Rows that wait to be read. The reader takes them at once, so this only bounds the memory.
const WAITING_ROWS: usize = 1_000;

impl SqlSession {
    /// Starts a client that reads statements from its input, and prints a line for each row within `timeout`.
    pub fn start(mut command: Command, timeout: Duration) -> Result<Self> {
        let errors = tempfile::NamedTempFile::new()?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(errors.path())?);
        let mut client = command.spawn().with_context(|| format!("starting {command:?}"))?;
        let statements = client.stdin.take().context("stdin is a pipe")?;
        let stdout = client.stdout.take().context("stdout is a pipe")?;
        let (sender, rows) = sync_channel(WAITING_ROWS);
        std::thread::spawn(move || {
            BufReader::new(stdout).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { client, statements, rows, errors, timeout })
    }

    /// Runs statements, each with its semicolon, and returns their rows: columns with tabs between them.
    ///
    /// # Errors
    /// A statement fails, and the client has exited; or it exceeds the timeout.
    pub fn run(&mut self, statements: &str) -> Result<Vec<String>> {
        // After a failure the client has exited, and its errors say more than that of the pipe.
        let _ =
            writeln!(self.statements, "{statements}\nSELECT '{END_OF_ROWS}';").and_then(|()| self.statements.flush());
        let mut rows = Vec::new();
        loop {
            match self.rows.recv_timeout(self.timeout) {
                Ok(row) if row == END_OF_ROWS => return Ok(rows),
                Ok(row) => rows.push(row),
                Err(error) => bail!("{statements}: {error}: {}", log_tail(self.errors.path())),
            }
        }
    }
}

impl Drop for SqlSession {
    fn drop(&mut self) {
        // Both fail only if the client has exited already.
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}
