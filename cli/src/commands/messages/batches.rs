//! Sends the messages of a file in batches, waits when the hub asks for it, and reports the result of each
//! message.

use std::collections::{HashMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hub_types::problem::strip_errors_hint;
use indicatif::{ProgressBar, ProgressStyle};
use message_hub_client::batch::{
    DEFAULT_BACKOFF, MAX_BATCH_BYTES, MAX_BATCH_SIZE, STALL_TIMEOUT, atomic_results, backoff_for,
    is_batch_refusal, is_key_reused, is_transient, may_accept_smaller,
};
use message_hub_client::{BatchItem, Call, Client, Error, source};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::feed::{self, FeedItem};
use super::prepare::{MessagePreparer, PreparedMessage, TargetKey};
use crate::{Exit, Failure, Output, arg_parsers, output};

/// How long a message waits for others to fill its request.
const LINGER: Duration = Duration::from_millis(200);
/// How long to go on after a signal, to send what was already read.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The most refusals, and the most skipped lines, that the JSON document lists. `--output jsonl` has all.
const MAX_LISTED: usize = 1_000;

struct Item {
    /// Its position in the file. A line can hold several messages.
    number: u64,
    line: u64,
    message: PreparedMessage,
    /// Whether an earlier request of this run may have stored it.
    may_be_stored: bool,
}

/// The results of a batch with all that the hub has written, which the JSON formats pass on.
#[derive(Deserialize)]
struct RawResults {
    results: Vec<Value>,
}

/// The results so far.
#[derive(Default)]
struct Totals {
    sent: u64,
    repeated: u64,
    refused: u64,
    listed: Vec<Value>,
    /// The repeats that were recognised by their values alone. They may be new work.
    skipped: u64,
    skipped_lines: Vec<u64>,
}

struct BatchSender {
    client: Client,
    output: Output,
    path: String,
    feed: mpsc::Receiver<Result<FeedItem, Failure>>,
    is_stopped: Arc<AtomicBool>,
    /// Why the input has ended early.
    read_failure: Option<Failure>,
    /// Whether the user expects that some messages were sent before.
    resumes: bool,
    /// The line of the last message that was read.
    last_line: u64,
    last_number: u64,
    queue: VecDeque<Item>,
    /// The number of the first message of each ordering key that the hub has refused.
    refused_keys: HashMap<TargetKey, u64>,
    /// The number of the first message that could not be read. It may have any key.
    first_unreadable: Option<u64>,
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
    preparer: MessagePreparer,
    resumes: bool,
) -> Result<(), Failure> {
    let (input, bar): (Box<dyn std::io::Read + Send>, _) = if file == "-" {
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
    let is_stopped = Arc::new(AtomicBool::new(false));
    let mut terminate = signal(SignalKind::terminate()).map_err(Failure::failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::failed)?;
    let mut sender = BatchSender {
        // What was refused is sent again from the queue, and the bar says why. So is what may have been
        // stored, which must not be reported as skipped then.
        client: client.once(),
        output,
        path,
        feed: feed::spawn(input, preparer, Arc::clone(&is_stopped)),
        is_stopped: Arc::clone(&is_stopped),
        read_failure: None,
        resumes,
        last_line: 0,
        last_number: 0,
        queue: VecDeque::new(),
        refused_keys: HashMap::new(),
        first_unreadable: None,
        max_batch_size: MAX_BATCH_SIZE,
        batch_size: MAX_BATCH_SIZE,
        totals: Totals::default(),
        bar,
        last_progress: source::instant(),
    };
    let stop = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        is_stopped.store(true, Ordering::Relaxed);
        tokio::time::sleep(STOP_TIMEOUT).await;
    };
    let done = tokio::select! {
        done = sender.send_all() => done,
        () = stop => Err(Failure::failed(anyhow::anyhow!("interrupted before the hub had taken all that was read"))),
    };
    sender.bar.finish_and_clear();
    if sender.last_line == 0 && done.is_err() {
        return done;
    }
    if done.is_err() {
        output::note("not all was sent. Run the command again with --resume: it sends only what is missing");
    }
    sender.print_totals()?;
    done?;
    let Totals { sent, repeated, refused, skipped, .. } = sender.totals;
    match (refused, sent + repeated) {
        (0, _) if skipped == 0 || resumes => Ok(()),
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
    async fn send_all(&mut self) -> Result<(), Failure> {
        loop {
            self.fill_queue().await?;
            if self.queue.is_empty() {
                if self.is_stopped.load(Ordering::Relaxed) {
                    return Err(Failure::failed(anyhow::anyhow!(
                        "interrupted after the message in line {}",
                        self.last_line
                    )));
                }
                return self.read_failure.take().map_or(Ok(()), Err);
            }

            self.refuse_successors()?;
            if self.queue.is_empty() {
                continue;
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

    /// Reads until there is enough for a request, or the input pauses or ends.
    async fn fill_queue(&mut self) -> Result<(), Failure> {
        let mut size: usize = self.queue.iter().map(|item| item.message.text.len()).sum();
        let mut deadline = source::instant() + LINGER;
        while self.queue.len() < self.batch_size && size < MAX_BATCH_BYTES {
            if self.queue.is_empty() {
                // Waiting for input is no stall.
                self.last_progress = source::instant();
                deadline = self.last_progress + LINGER;
            }
            match tokio::time::timeout_at(deadline.into(), self.feed.recv()).await {
                Ok(Some(Ok((line, message)))) => {
                    self.last_line = line;
                    self.last_number += 1;
                    match message {
                        Ok(message) => {
                            size += message.text.len();
                            self.queue.push_back(Item {
                                number: self.last_number,
                                line,
                                may_be_stored: false,
                                message,
                            });
                        }
                        Err(cause) => {
                            self.first_unreadable.get_or_insert(self.last_number);
                            self.record_rejected(line, &cause, json!({ "detail": cause }))?;
                        }
                    }
                }
                Ok(Some(Err(failure))) => self.read_failure = Some(failure),
                Err(_) if self.queue.is_empty() && !self.is_stopped.load(Ordering::Relaxed) => {}
                Ok(None) | Err(_) => break,
            }
        }
        Ok(())
    }

    fn call(&self, batch: &[Item]) -> Call {
        let texts: Vec<String> = batch.iter().map(|item| item.message.to_json()).collect();
        Call::post(self.path.clone()).json(format!("{{\"messages\":[{}]}}", texts.join(",")))
    }

    /// Sends one request. If messages have to be sent again, returns how long to wait before that, and why.
    async fn send_batch(&mut self) -> Result<Option<(Duration, Failure)>, Failure> {
        let mut size = 0;
        let fitting = self.queue.iter().take(self.batch_size).take_while(|item| {
            let fits = size < MAX_BATCH_BYTES;
            size += item.message.text.len();
            fits
        });
        let count = fitting.count();
        let mut batch: Vec<Item> = self.queue.drain(..count).collect();
        match self.client.send(self.call(&batch)).await {
            Ok(response) => {
                let RawResults { results } = response.json()?;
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
                let retry = self.handle_results(batch, results)?;
                if retry.is_some() {
                    // The backlog may never have room for all of it.
                    self.batch_size = (count / 2).max(1);
                }
                Ok(retry)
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
                    self.record_refusal(
                        &item,
                        &problem.to_string(),
                        problem.raw.clone().unwrap_or_default(),
                    )?;
                }
                Ok(None)
            }
            Err(error) => {
                let wait = match &error {
                    Error::Refused(problem) if is_transient(problem) => backoff_for(problem),
                    Error::Unreachable { .. } => DEFAULT_BACKOFF,
                    Error::Unknown { .. } => {
                        batch.iter_mut().for_each(|item| item.may_be_stored = true);
                        // The node may hang, so the next request goes to another.
                        if let Some(last) = self.client.urls().last() {
                            self.client = self.client.preferring(last);
                        }
                        DEFAULT_BACKOFF
                    }
                    _ => return Err(error.into()),
                };
                self.requeue(batch);
                Ok(Some((wait, error.into())))
            }
        }
    }

    /// Records the result for each message of a request. Messages that were refused only for the moment go
    /// back to the queue.
    fn handle_results(
        &mut self,
        batch: Vec<Item>,
        results: Vec<Value>,
    ) -> Result<Option<(Duration, Failure)>, Failure> {
        let mut again = Vec::new();
        let mut retry = None;
        for (mut item, result) in batch.into_iter().zip(results) {
            let problem = match BatchItem::deserialize(&result).map_err(|source| Error::Answer { source })? {
                BatchItem::Accepted(accepted) => {
                    self.record_accepted(&item, accepted.replayed, result)?;
                    continue;
                }
                BatchItem::Refused(problem) => problem,
            };
            if item.message.derived_key.is_some() && is_key_reused(&problem) {
                // A derived key stands for one message, so that was sent in another notation.
                self.record_accepted(&item, true, json!({ "replayed": true }))?;
            } else if is_batch_refusal(&problem) {
                again.push(item);
            } else if is_transient(&problem) {
                item.may_be_stored |= problem.is_unknown();
                retry = Some((backoff_for(&problem), Error::Refused(problem).into()));
                again.push(item);
            } else {
                self.record_refusal(&item, &problem.to_string(), result)?;
            }
        }
        self.bar.set_message(self.totals.summary());
        self.requeue(again);
        Ok(retry)
    }

    fn requeue(&mut self, batch: Vec<Item>) {
        batch.into_iter().rev().for_each(|item| self.queue.push_front(item));
    }

    fn record_accepted(&mut self, item: &Item, replayed: bool, mut result: Value) -> Result<(), Failure> {
        self.last_progress = source::instant();
        if replayed {
            self.totals.repeated += 1;
            if item.message.derived_key.is_some() && !item.may_be_stored {
                self.record_skipped(item.line);
            }
        } else {
            self.totals.sent += 1;
        }
        if self.output.is_jsonl() {
            if let Some(fields) = result.as_object_mut() {
                fields.insert("line".to_owned(), item.line.into());
            }
            self.bar.suspend(|| output::print(result.to_string().as_bytes()))?;
        }
        Ok(())
    }

    fn record_skipped(&mut self, line: u64) {
        self.totals.skipped += 1;
        if self.totals.skipped_lines.len() < MAX_LISTED {
            self.totals.skipped_lines.push(line);
        }
        if !self.resumes && !self.output.is_jsonl() {
            let note = format!("line {line}: skipped, because an equal message was sent before");
            self.bar.suspend(|| output::note(&note));
        }
    }

    fn record_refusal(&mut self, item: &Item, cause: &str, problem: Value) -> Result<(), Failure> {
        if let Some(key) = item.message.target_key() {
            let first = self.refused_keys.entry(key).or_insert(item.number);
            *first = item.number.min(*first);
        }
        self.record_rejected(item.line, cause, problem)
    }

    /// Takes the messages out of the queue that would overtake a refused one of their ordering key.
    fn refuse_successors(&mut self) -> Result<(), Failure> {
        if self.refused_keys.is_empty() && self.first_unreadable.is_none() {
            return Ok(());
        }

        for item in std::mem::take(&mut self.queue) {
            match self.obstacle(&item) {
                Some(cause) => self.record_rejected(item.line, cause, json!({ "detail": cause }))?,
                None => self.queue.push_back(item),
            }
        }
        Ok(())
    }

    fn obstacle(&self, item: &Item) -> Option<&'static str> {
        let key = item.message.target_key()?;
        if self.refused_keys.get(&key).is_some_and(|&refused| refused < item.number) {
            Some(
                "not sent, because an earlier message of its ordering key was refused: correct or remove that",
            )
        } else if self.first_unreadable.is_some_and(|unreadable| unreadable < item.number) {
            Some(
                "not sent, because an earlier line cannot be read, and may have the same ordering key: correct or remove that",
            )
        } else {
            None
        }
    }

    fn record_rejected(&mut self, line: u64, cause: &str, problem: Value) -> Result<(), Failure> {
        self.last_progress = source::instant();
        self.totals.refused += 1;
        let document = json!({ "line": line, "problem": problem });
        if self.output.is_jsonl() {
            return self.bar.suspend(|| output::print(document.to_string().as_bytes()));
        }
        if self.totals.listed.len() < MAX_LISTED {
            self.totals.listed.push(document);
        }
        self.bar.suspend(|| output::note(&format!("line {line}: {}", strip_errors_hint(cause))));
        Ok(())
    }

    /// Prints the totals.
    fn print_totals(&self) -> Result<(), Failure> {
        let Totals { sent, repeated, refused, listed, skipped, skipped_lines } = &self.totals;
        if *skipped > 0 && !self.resumes {
            output::note(&format!(
                "skipped {skipped}: the same values were sent within the last 24 hours, from this or another file. If you \
                 expect that, add --resume. If they are new work, send a file with only these lines, and a new \
                 --idempotency-key"
            ));
        } else if sent + repeated + refused == 0 {
            output::note("the file holds no messages");
        }
        if self.output.is_jsonl() {
            output::note(&self.totals.summary());
            return Ok(());
        }
        let row = [sent, repeated, refused].map(u64::to_string).to_vec();
        let document = json!({
            "sent": sent, "sent_before": repeated, "skipped_lines": skipped_lines, "refused": refused,
            "refusals": listed,
        });
        self.output.rows(&["SENT", "SENT BEFORE", "REFUSED"], &[row], &document)
    }
}

impl Totals {
    fn summary(&self) -> String {
        let Self { sent, repeated, refused, .. } = self;
        format!("{sent} sent, {repeated} sent before, {refused} refused")
    }
}
