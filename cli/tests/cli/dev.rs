// SPDX-License-Identifier: Apache-2.0
//! Tests of `odradek dev`: ready line, --exec, shutdown, recovery after a kill, and errors.
mod balancing;
mod convert;
mod convert_running;
mod demo;
mod environment;
mod faults;
mod files;
mod groups;
mod names;
mod rest_proxy;
mod several;

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use odradek_harness::{TIMEOUT, wait_until};
use odradek_records::{BatchBuilder, BatchOptions, Batches};
use odradek_wire::client::{ClientOptions, Connection};
use odradek_wire::messages::{FetchRequest, PartitionProduceData, ProduceRequest, TopicProduceData};
use odradek_wire::{Records, requests};

use crate::process::{BINARY, Dev, error_line, run};

#[test]
fn the_ready_line_has_the_data_directory_and_sigterm_removes_temporary_data() {
    let mut dev = Dev::start(&[]);
    assert_eq!(dev.ready["event"], "ready");
    let folder = dev.ready["dataDir"].as_str().unwrap().to_owned();
    assert!(Path::new(&folder).join("odradek-meta.json").exists());
    assert_eq!(dev.terminate(), Some(0));
    assert!(!Path::new(&folder).exists());
}

#[test]
fn localhost_accepts_clients_over_ipv4_and_ipv6_also_after_a_restart() {
    let dev = Dev::start(&[]);
    let port = dev.bootstrap().strip_prefix("127.0.0.1:").unwrap().parse::<u16>().unwrap();
    let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    for _ in 0..2 {
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert_eq!(TcpStream::connect((Ipv6Addr::LOCALHOST, port)).is_ok(), has_ipv6);
        dev.brokers(&["restart", "0"]);
    }
    assert_eq!(dev.stop(), Some(0));
}

#[test]
#[cfg(target_os = "linux")]
fn no_other_program_can_take_the_port_of_a_stopped_broker() {
    use std::io::ErrorKind::{AddrInUse, ConnectionRefused};

    let dev = Dev::start(&[]);
    for verb in ["stop", "kill"] {
        // This connection outlives the broker, and must not prevent the restart.
        let _client = TcpStream::connect(dev.bootstrap()).unwrap();
        dev.brokers(&[verb, "0"]);
        assert_eq!(TcpStream::connect(dev.bootstrap()).unwrap_err().kind(), ConnectionRefused);
        assert_eq!(TcpListener::bind(dev.bootstrap()).unwrap_err().kind(), AddrInUse);
        assert!(error_line(&run(&["dev", "--listen", dev.bootstrap()])).contains("in use"));
        assert_eq!(dev.brokers(&["restart", "0"])[0]["state"], "running");
    }
    assert_eq!(dev.stop(), Some(0));
}

#[test]
fn exec_sets_bootstrap_servers_and_returns_the_exit_code_of_the_command() {
    let output =
        run(&["dev", "--listen", "127.0.0.1:0", "--exec", "--", "sh", "-c", "echo $BOOTSTRAP_SERVERS; exit 7"]);
    assert_eq!(output.status.code(), Some(7));
    let text = String::from_utf8(output.stdout).unwrap();
    let told = text.lines().last().unwrap();
    assert!(told.starts_with("127.0.0.1:") && text.lines().next().unwrap().contains(told), "{text}");
}

#[test]
fn a_signal_reaches_the_command_of_exec_and_the_exit_code_is_never_0() {
    for (trap, expected) in [("exit 0", 143), ("exit 5", 5), ("-", 143)] {
        let folder = tempfile::tempdir().unwrap();
        let started = folder.path().join("started");
        let script = format!("trap '{trap}' TERM; touch {}; while true; do sleep 0.1; done", started.display());
        let dev = Dev::start(&["--exec", "--", "sh", "-c", &script]);
        wait_until("the command starts", || started.exists());
        assert_eq!(dev.stop(), Some(expected), "{trap}");
    }
}

#[test]
fn errors_have_one_line_and_change_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let dev = Dev::start(&["--data-dir", data]);
    let in_use = run(&["dev", "--listen", "127.0.0.1:0", "--data-dir", data]);
    assert_eq!(in_use.status.code(), Some(1));
    assert!(error_line(&in_use).contains("in use"));
    let fresh = tempfile::tempdir().unwrap();
    let port = run(&["dev", "--listen", dev.bootstrap(), "--data-dir", fresh.path().to_str().unwrap()]);
    assert_eq!(port.status.code(), Some(1));
    assert!(error_line(&port).contains(dev.bootstrap()));
    assert_eq!(std::fs::read_dir(fresh.path()).unwrap().count(), 0);
    let unknown = run(&["dev", "--listen", "127.0.0.1:0", "--set", "num.partition=3"]);
    assert!(error_line(&unknown).contains("num.partition"));
    let help = String::from_utf8(run(&["dev", "--help"]).stdout).unwrap();
    assert!(help.contains("Examples:") && help.contains("--exec"), "{help}");
}

#[tokio::test]
async fn acknowledged_records_survive_kill_9() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let mut dev = Dev::start(&["--data-dir", data]);
    let mut client = Connection::connect(dev.bootstrap(), ClientOptions::default()).await.unwrap();
    let create = requests::create_topic("t", Some(1), Some(1), [], 30_000);
    assert_eq!(client.call(create).await.unwrap().topics[0].error_code, 0);
    let mut acknowledged = 0i64;
    let begun = Instant::now();
    // The kill happens under load.
    let mut killed = false;
    loop {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for _ in 0..10 {
            batch.append(now_ms, None, Some(&[b'x'; 500]), &[]);
        }
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![TopicProduceData {
                name: "t".into(),
                partition_data: vec![PartitionProduceData { index: 0, records: Some(batch.build()) }],
                ..TopicProduceData::default()
            }],
            ..ProduceRequest::default()
        };
        match client.call_version(&request, 12).await {
            Ok(response) => {
                let partition = &response.responses[0].partition_responses[0];
                assert_eq!((partition.error_code, partition.base_offset), (0, acknowledged));
                acknowledged += 10;
            }
            Err(_) if killed => break,
            Err(error) => panic!("{error}"),
        }
        if begun.elapsed() > Duration::from_millis(700) && acknowledged > 100 && !killed {
            killed = true;
            dev.process.signal(rustix::process::Signal::KILL).unwrap();
        }
    }
    dev.process.wait(TIMEOUT).unwrap();

    let dev = Dev::start(&["--data-dir", data]);
    let mut client = Connection::connect(dev.bootstrap(), ClientOptions::default()).await.unwrap();
    let mut offset = 0;
    loop {
        let fetch = FetchRequest { min_bytes: 1, ..requests::fetch("t", 0, offset, 10 << 20) };
        let response = client.call_version(&fetch, 12).await.unwrap();
        let records = response.responses[0].partitions[0].records.clone().and_then(Records::into_bytes).unwrap();
        if records.is_empty() {
            break;
        }
        for batch in Batches::new(&records) {
            let batch = batch.unwrap();
            batch.verify().unwrap();
            assert_eq!(batch.header.base_offset, offset);
            offset = batch.header.next_offset();
        }
    }
    assert!(offset >= acknowledged, "{acknowledged} acknowledged, {offset} found");
    assert_eq!(dev.stop(), Some(0));
}

#[test]
fn a_password_from_a_file_is_only_in_the_files_for_clients() {
    let folder = tempfile::tempdir().unwrap();
    let password = folder.path().join("password");
    std::fs::write(&password, "precious\n").unwrap();
    let arguments = ["--security-protocol", "SASL_PLAINTEXT", "--user", "alice", "--password-file"];
    let dev = Dev::start(&[&arguments[..], &[password.to_str().unwrap()]].concat());
    assert!(!dev.ready.to_string().contains("precious"), "{}", dev.ready);
    let properties = Path::new(dev.ready["clientProperties"].as_str().unwrap());
    let java = std::fs::read_to_string(properties).unwrap();
    assert!(java.contains("username=\"alice\" password=\"precious\""), "{java}");
    let librdkafka = std::fs::read_to_string(properties.with_file_name("librdkafka.conf")).unwrap();
    assert!(librdkafka.contains("\nsasl.username=alice\nsasl.password=precious\n"), "{librdkafka}");
    assert_eq!(dev.stop(), Some(0));
}

#[test]
fn the_commands_of_the_ready_message_work() {
    let mut child =
        Command::new(BINARY).args(["dev", "--listen", "127.0.0.1:0"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut reader = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    reader.read_line(&mut line).unwrap();
    assert!(line.contains("ready") && line.contains("BOOTSTRAP_SERVERS=127.0.0.1:"), "{line}");
    let mut rest = String::new();
    while !rest.contains("Ctrl-C") && reader.read_line(&mut rest).unwrap() > 0 {}
    let script = rest.lines().filter(|line| line.contains("greetings")).collect::<Vec<_>>().join("\n");
    let printed = Command::new("sh").args(["-c", &script]).output().unwrap();
    let pid = rustix::process::Pid::from_raw(child.id().cast_signed()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    reader.read_to_string(&mut rest).unwrap();
    assert_eq!(printed.stdout, b"wrote 1 record to greetings\nhello\n", "{printed:?}");
    assert!(rest.contains("in a browser: http://localhost:"), "{rest}");
    assert_eq!(child.wait().unwrap().code(), Some(0));
}
