//! Sends the messages of a file in batches, waits when the hub asks for it, and reports the result of each message.

use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, Instant};

use hub_core::error::code;
use indicatif::{ProgressBar, ProgressStyle};
use message_hub_client::{Call, Client, Error, Problem, source};
use serde::Deserialize;
use serde_json::{Value, json};

use super::file::MessageReader;
use super::prepare::MessagePreparer;
use crate::{Exit, Failure, Output, arg_parsers, output};

/// Maximum number of messages in a request: the default limit of the hub.
const MAX_BATCH_SIZE: usize = 1_000;
/// The size at which a request is full.
const MAX_BATCH_BYTES: usize = 4 << 20;
/// How long to keep trying while the hub accepts no message.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The backoff before another try if the hub does not name one.
const DEFAULT_BACKOFF: Duration = Duration::from_secs(1);
/// The most refusals that the JSON document lists. `--output jsonl` has them all.
const MAX_LISTED_REJECTIONS: usize = 1_000;

struct Item {
    line: u64,
    text: String,
}

#[derive(Deserialize)]
struct BatchResponse {
    /// For each message its id, or its problem.
    results: Vec<Value>,
}

/// The results so far.
#[derive(Default)]
struct Totals {
    sent: u64,
    repeated: u64,
    refused: u64,
    listed: Vec<Value>,
}

struct BatchSender {
    client: Client,
    output: Output,
    path: String,
    queue: VecDeque<Item>,
    /// The most messages that the hub takes in a request, as far as is known.
    max_batch_size: usize,
    /// The most to send next: fewer while a rate limit applies.
    batch_size: usize,
    totals: Totals,
    bar: ProgressBar,
    last_progress: Instant,
}

/// Sends all messages of `file`.
pub(super) async fn run(
    client: &Client,
    output: Output,
    path: String,
    file: &str,
    mut preparer: MessagePreparer,
) -> Result<(), Failure> {
    let (input, bar): (Box<dyn std::io::Read>, _) = if file == "-" {
        (Box::new(std::io::stdin()), progress_bar(None)?)
    } else {
        let path = arg_parsers::expand_path(Path::new(file))?;
        let opened = std::fs::File::open(&path).and_then(|file| Ok((file.metadata()?, file)));
        let (metadata, file) =
            opened.map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?;
        if metadata.is_dir() {
            return Err(Failure::Usage(format!("{} is a folder", path.display())));
        }
        let bar = progress_bar(metadata.is_file().then_some(metadata.len()))?;
        (Box::new(bar.wrap_read(file)), bar)
    };
    let mut reader = MessageReader::open(input)?;
    let mut sender = BatchSender {
        // What was refused is sent again from the queue, and the bar says why. Each message has a key of its own.
        client: client.one_round(),
        output,
        path,
        queue: VecDeque::new(),
        max_batch_size: MAX_BATCH_SIZE,
        batch_size: MAX_BATCH_SIZE,
        totals: Totals::default(),
        bar,
        last_progress: source::instant(),
    };
    let done = sender.send_all(&mut reader, &mut preparer).await;
    sender.bar.finish_and_clear();
    if done.is_err() {
        output::note("not all was sent. Run the same command again: it sends only what is missing");
    }
    sender.print_totals()?;
    done?;
    let Totals { sent, repeated, refused, .. } = sender.totals;
    match (refused, sent + repeated) {
        (0, _) => Ok(()),
        (_, 0) => Err(Failure::Reported(Exit::Refused)),
        _ => Err(Failure::Reported(Exit::Partial)),
    }
}

/// Shows the progress on a terminal.
fn progress_bar(bytes: Option<u64>) -> Result<ProgressBar, Failure> {
    if !output::is_stderr_terminal() {
        return Ok(ProgressBar::hidden());
    }
    let (bar, template) = match bytes {
        Some(bytes) => (ProgressBar::new(bytes), "{bar:40} {percent}% {msg}"),
        None => (ProgressBar::new_spinner(), "{spinner} {msg}"),
    };
    Ok(bar.with_style(ProgressStyle::with_template(template).map_err(Failure::failed)?))
}

impl BatchSender {
    async fn send_all(
        &mut self,
        reader: &mut MessageReader,
        preparer: &mut MessagePreparer,
    ) -> Result<(), Failure> {
        loop {
            self.fill_queue(reader, preparer)?;
            if self.queue.is_empty() {
                return Ok(());
            }
            let Some((wait, why)) = self.send_batch().await? else { continue };
            if source::instant().saturating_duration_since(self.last_progress) > STALL_TIMEOUT {
                return Err(why);
            }
            let cause = why.to_string().lines().next().unwrap_or_default().to_owned();
            self.bar.set_message(format!("{}, waiting: {cause}", self.totals.summary()));
            tokio::time::sleep(wait).await;
        }
    }

    /// Reads until there is enough for a request.
    fn fill_queue(
        &mut self,
        reader: &mut MessageReader,
        preparer: &mut MessagePreparer,
    ) -> Result<(), Failure> {
        let mut size: usize = self.queue.iter().map(|item| item.text.len()).sum();
        while self.queue.len() < self.batch_size && size < MAX_BATCH_BYTES {
            let Some(entry) = reader.next().map_err(Failure::failed)? else { break };
            match entry.text.and_then(|text| preparer.prepare(&text)) {
                Ok(text) => {
                    size += text.len();
                    self.queue.push_back(Item { line: entry.line, text });
                }
                Err(cause) => self.record_rejected(entry.line, &cause, json!({ "detail": cause }))?,
            }
        }
        Ok(())
    }

    /// Sends one request. If messages have to be sent again, returns how long to wait before that, and why.
    async fn send_batch(&mut self) -> Result<Option<(Duration, Failure)>, Failure> {
        let mut size = 0;
        let fitting = self.queue.iter().take(self.batch_size).take_while(|item| {
            let fits = size < MAX_BATCH_BYTES;
            size += item.text.len();
            fits
        });
        let count = fitting.count();
        let batch: Vec<Item> = self.queue.drain(..count).collect();
        let texts: Vec<&str> = batch.iter().map(|item| item.text.as_str()).collect();
        let body = format!("{{\"messages\":[{}]}}", texts.join(","));
        match self.client.send(Call::post(self.path.clone()).json(body)).await {
            Ok(response) => {
                let BatchResponse { results } = response.json()?;
                if results.len() != batch.len() {
                    return Err(Failure::failed(anyhow::anyhow!(
                        "the hub's answer does not match the request"
                    )));
                }
                self.batch_size = self.batch_size.saturating_mul(2).min(self.max_batch_size);
                self.handle_results(batch, results)
            }
            // A batch with an ordering key is stored whole or not at all.
            Err(Error::Refused(problem)) if let Some(results) = atomic_results(&problem, batch.len()) => {
                // The backlog may never have room for all of it.
                self.batch_size = (batch.len() / 2).max(1);
                self.handle_results(batch, results)
            }
            Err(Error::Refused(problem)) if batch.len() > 1 && may_accept_smaller(&problem) => {
                self.batch_size = batch.len() / 2;
                if problem.status != 429 {
                    self.max_batch_size = self.batch_size;
                }
                let wait = backoff_for(&problem);
                self.requeue(batch);
                Ok((problem.status == 429).then(|| (wait, Error::Refused(problem).into())))
            }
            Err(Error::Refused(problem)) if matches!(problem.status, 400 | 413 | 422) => {
                for item in batch {
                    self.record_rejected(
                        item.line,
                        &problem.to_string(),
                        problem.raw.clone().unwrap_or_default(),
                    )?;
                }
                Ok(None)
            }
            Err(error) => {
                let wait = match &error {
                    Error::Refused(problem) if is_transient(problem) => backoff_for(problem),
                    Error::Unreachable { .. } | Error::Unknown { .. } => DEFAULT_BACKOFF,
                    _ => return Err(error.into()),
                };
                self.requeue(batch);
                Ok(Some((wait, error.into())))
            }
        }
    }

    /// Records the result for each message of a request. Messages that were refused only for the moment go back to the queue.
    fn handle_results(
        &mut self,
        batch: Vec<Item>,
        results: Vec<Value>,
    ) -> Result<Option<(Duration, Failure)>, Failure> {
        let mut again = Vec::new();
        let mut retry = None;
        for (item, result) in batch.into_iter().zip(results) {
            if result.get("id").is_some() {
                self.record_accepted(item.line, result)?;
                continue;
            }
            let problem: Problem =
                serde_json::from_value(result.clone()).map_err(|source| Error::Answer { source })?;
            if is_batch_refusal(&problem) {
                again.push(item);
            } else if is_transient(&problem) {
                retry = Some((backoff_for(&problem), Error::Refused(Box::new(problem)).into()));
                again.push(item);
            } else {
                self.record_rejected(item.line, &problem.to_string(), result)?;
            }
        }
        self.bar.set_message(self.totals.summary());
        self.requeue(again);
        Ok(retry)
    }

    fn requeue(&mut self, batch: Vec<Item>) {
        batch.into_iter().rev().for_each(|item| self.queue.push_front(item));
    }

    fn record_accepted(&mut self, line: u64, mut result: Value) -> Result<(), Failure> {
        self.last_progress = source::instant();
        if result.get("replayed") == Some(&Value::Bool(true)) {
            self.totals.repeated += 1;
        } else {
            self.totals.sent += 1;
        }
        if self.output.is_jsonl() {
            if let Some(fields) = result.as_object_mut() {
                fields.insert("line".to_owned(), line.into());
            }
            self.bar.suspend(|| output::print(result.to_string().as_bytes()))?;
        }
        Ok(())
    }

    fn record_rejected(&mut self, line: u64, cause: &str, problem: Value) -> Result<(), Failure> {
        self.last_progress = source::instant();
        self.totals.refused += 1;
        let document = json!({ "line": line, "problem": problem });
        if self.output.is_jsonl() {
            return self.bar.suspend(|| output::print(document.to_string().as_bytes()));
        }
        if self.totals.listed.len() < MAX_LISTED_REJECTIONS {
            self.totals.listed.push(document);
        }
        self.bar.suspend(|| output::note(&format!("line {line}: {}", output::strip_errors_hint(cause))));
        Ok(())
    }

    /// Prints the totals.
    fn print_totals(&self) -> Result<(), Failure> {
        let Totals { sent, repeated, refused, listed } = &self.totals;
        if *repeated > 0 {
            let (were, them) = if *repeated == 1 { ("was", "it") } else { ("were", "them") };
            output::note(&format!(
                "{repeated} {were} sent within the last 24 hours, maybe from another file; to send {them} again, add \
                 --idempotency-key with a new key"
            ));
        } else if *sent == 0 && *refused == 0 {
            output::note("the file holds no messages");
        }
        if self.output.is_jsonl() {
            output::note(&self.totals.summary());
            return Ok(());
        }
        let row = [sent, repeated, refused].map(u64::to_string).to_vec();
        let document =
            json!({ "sent": sent, "sent_before": repeated, "refused": refused, "refusals": listed });
        self.output.rows(&["SENT", "SENT BEFORE", "REFUSED"], &[row], &document)
    }
}

impl Totals {
    fn summary(&self) -> String {
        let Self { sent, repeated, refused, .. } = self;
        format!("{sent} sent, {repeated} sent before, {refused} refused")
    }
}

fn is_batch_refusal(problem: &Problem) -> bool {
    problem.code == code::BATCH_REFUSED.to_string()
}

/// The problem of each of the `count` messages, if an atomic batch was refused because of some of them.
fn atomic_results(problem: &Problem, count: usize) -> Option<Vec<Value>> {
    let results = problem.raw.as_ref()?.get("results")?.as_array()?;
    (is_batch_refusal(problem) && results.len() == count).then(|| results.clone())
}

/// Whether another try may succeed.
fn is_transient(problem: &Problem) -> bool {
    problem.status == 429 || problem.is_passing()
}

/// Whether the hub may accept a smaller request: one with fewer bytes or messages, or within a rate limit.
fn may_accept_smaller(problem: &Problem) -> bool {
    matches!(problem.status, 400 | 413 | 422 | 429)
}

fn backoff_for(problem: &Problem) -> Duration {
    problem.retry_after_ms.map_or(DEFAULT_BACKOFF, Duration::from_millis).min(STALL_TIMEOUT)
}
