// SPDX-License-Identifier: Apache-2.0
//! `odradek queue`: administers queues, and posts their jobs to a URL (docs/guides/queues.md).
mod backoff;
mod create;
mod delete;
mod peek;
mod purge;
mod push;
mod report;
mod target;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use odradek_assembly::signals::StopSignals;
use odradek_client::{ShareConsumer, ShareOptions};
use odradek_http::HttpClient;
use odradek_model::TopicName;

use crate::connection::{ClusterOptions, Files, system_tls};
use crate::group::redrive;
use crate::next_steps::{note_new_queue, suggest_name};
use crate::output::{self, Output, UsageError};
use push::{State, Worker};
use target::Target;

const EXAMPLES: &str = "\
Examples:
  odradek queue create mailers --topic emails --backoff 1s
  odradek queue list
  odradek queue peek mailers --dead
  odradek queue redrive mailers --dry-run

  Write a job, and take one:
    echo ada@example.com | odradek produce emails
    odradek consume emails --queue mailers --max-messages 1";

const PUSH_EXAMPLES: &str = "\
Examples:
  odradek queue push mailers --topic emails --url http://localhost:3000/send

  One job at a time, each for up to 10 minutes:
    odradek queue push mailers --topic emails --url http://localhost:3000/send --concurrency 1 --timeout 10m

  With a header in each request:
    odradek queue push mailers --topic emails --url http://localhost:3000/send --header 'X-Tenant: shop'";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a queue: a topic, a share group and a dead letter topic.
    ///
    /// The queue starts with the jobs that the topic already holds, and delivers a job no earlier than its timestamp. You
    /// can repeat the command: it creates what is missing and applies the settings, but never changes an existing topic or
    /// resets the queue.
    Create(create::Arguments),
    /// List all queues with their workers and their jobs by state.
    #[command(alias = "ls", after_help = "Example:\n  odradek queue list --output json")]
    List,
    /// Describe a queue: jobs by state, workers, partitions, settings and dead letters.
    #[command(after_help = "Example:\n  odradek queue describe mailers")]
    Describe {
        /// Name of the queue.
        queue: String,
    },
    /// Show jobs or dead letters without taking them.
    ///
    /// Jobs are read from the first unfinished job of each partition onwards. A note says if later jobs in the list may be
    /// finished already.
    Peek(peek::Arguments),
    /// Drop all unfinished jobs of a queue that has no running workers, or drop its dead letters.
    ///
    /// The records stay in their topic, and other groups still get them.
    Purge(purge::Arguments),
    /// Send the dead letters of a queue back to their topics.
    ///
    /// Every group that reads these topics receives the copies. Dead letters from a topic that the queue does not read
    /// are not sent. The dead letters stay in their topic; the group QUEUE.redrive stores the position for the next run.
    Redrive(redrive::Arguments),
    /// Delete a queue that has no running workers, with its settings and the position of its redrives.
    ///
    /// The topics for the jobs and the dead letters stay, because other clients may use them.
    Delete(delete::Arguments),
    /// Post each job of a queue to a URL.
    ///
    /// The request body is the value of the record. A 2xx status accepts the job, and any other result releases it;
    /// attempts, back-off and dead letters are settings of the group. No jobs are taken while the target does not
    /// accept connections. On SIGTERM or Ctrl-C, running requests are allowed to finish.
    #[command(after_help = PUSH_EXAMPLES)]
    Push(Push),
}

#[derive(Debug, Args)]
struct Push {
    /// Name of the share group. A new one starts at the end of the topic, unless it has share.auto.offset.reset=earliest.
    group: String,
    /// The topic with the jobs.
    #[arg(long, value_parser = TopicName::new)]
    topic: TopicName,
    /// The target URL. For https, the system's certificate authorities are trusted, or the ones in SSL_CERT_FILE.
    #[arg(long, value_parser = parse_url)]
    url: Uri,
    /// Maximum number of concurrent requests.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=500))]
    concurrency: u16,
    /// Timeout of each request. The job's lock is renewed while the request runs.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = crate::duration::parse_timeout)]
    timeout: Duration,
    /// A header to send with each request, or @FILE with one header per line (useful for secrets); may be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,
}

pub(crate) async fn run(Arguments { command, cluster, output }: Arguments) -> Result<ExitCode> {
    if let Command::Push(push) = command {
        return Box::pin(run_push(push, &cluster)).await;
    }
    let client = &mut cluster.connect().await?;
    let outcome = match command {
        Command::Create(arguments) => Box::pin(create::run(client, output, arguments)).await,
        Command::List => Box::pin(report::list(client, output)).await,
        Command::Describe { queue } => Box::pin(report::describe(client, output, &queue)).await,
        Command::Peek(arguments) => Box::pin(peek::run(client, &cluster, output, arguments)).await,
        Command::Purge(arguments) => Box::pin(purge::run(client, output, arguments)).await,
        Command::Redrive(arguments) => Box::pin(redrive::run(client, &cluster, output, arguments)).await,
        Command::Delete(arguments) => Box::pin(delete::run(client, output, arguments)).await,
        Command::Push(_) => unreachable!("the worker has run above"),
    };
    suggest_name(client, outcome.map(|()| ExitCode::SUCCESS)).await
}

async fn run_push(push: Push, cluster: &ClusterOptions) -> Result<ExitCode> {
    let Push { group, topic, url, concurrency, timeout, headers } = push;
    let headers = read_headers(&headers)?;
    let mut client = cluster.connect().await?;
    client.topics(Some(std::slice::from_ref(&topic))).await?;
    note_new_queue(&mut client, &group, &topic).await;
    drop(client);
    let mut stop = StopSignals::listen()?;
    output::note(&format!("odradek queue push is ready: group {}, topic {topic}", output::escaped(&group)));
    // Without TLS, the error status of a proxy would look like the target's, and would use up the attempts of every job.
    let http = if url.scheme_str() == Some("https") {
        HttpClient::external(Some(system_tls().client_config()), timeout)
    } else {
        HttpClient::direct(None, timeout)
    };
    let worker = Worker {
        consumer: ShareConsumer::new(cluster.config()?, ShareOptions::new(group, topic)),
        config: cluster.watch_config()?,
        http,
        target: Target { url, headers },
        timeout,
        concurrency: concurrency.into(),
        state: State::default(),
    };
    worker.run(&mut stop).await?;
    Ok(ExitCode::SUCCESS)
}

fn parse_url(text: &str) -> Result<Uri, &'static str> {
    let url = text.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    let url = url.ok_or("expected a URL such as http://localhost:3000/jobs")?;
    if url.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        return Err("a login in the URL is not sent; use --header with Authorization");
    }
    Ok(url)
}

/// Errors do not repeat a header, which may be secret.
fn read_headers(arguments: &[String]) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for argument in arguments {
        let text = match argument.strip_prefix('@') {
            Some(path) => String::from_utf8(Files::default().read(Path::new(path))?)?,
            None => argument.clone(),
        };
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let parts = line.split_once(':');
            let header = parts.and_then(|(name, value)| {
                HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value.trim()).ok())
            });
            let (name, value) = header.ok_or_else(|| UsageError("each --header must be NAME: VALUE".to_owned()))?;
            headers.try_append(name, value)?;
        }
    }
    // The URL names the host.
    headers.remove(http::header::HOST);
    Ok(headers)
}
