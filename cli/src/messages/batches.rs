//! Sends the messages of a file in batches, waits when the hub asks for it, and reports the result of each message.

use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use message_hub_client::{Call, Client, Error, Problem, source};
use serde::Deserialize;
use serde_json::{Value, json};

use super::draft::Drafts;
use super::file::Entries;
use crate::{Exit, Failure, Output, given, output};

/// Maximum number of messages in a request: the default limit of the hub.
const MAX_BATCH: usize = 1_000;
/// The size at which a request is full.
const FULL: usize = 4 << 20;
/// How long to keep trying while the hub accepts no message.
const PATIENCE: Duration = Duration::from_secs(60);
/// The pause before another try if the hub does not name one.
const PAUSE: Duration = Duration::from_secs(1);
/// The most refusals that the JSON document lists. `--output jsonl` has them all.
const MAX_LISTED: usize = 1_000;

struct Item {
    line: u64,
    text: String,
}

#[derive(Deserialize)]
struct Results {
    /// For each message its id, or its problem.
    results: Vec<Value>,
}

/// The results so far.
#[derive(Default)]
struct Tally {
    sent: u64,
    repeated: u64,
    refused: u64,
    listed: Vec<Value>,
}

struct Sending {
    client: Client,
    output: Output,
    path: String,
    queue: VecDeque<Item>,
    /// The most messages that the hub takes in a request, as far as is known.
    largest: usize,
    /// The most to send next: fewer while a rate limit applies.
    most: usize,
    tally: Tally,
    bar: ProgressBar,
    moved: Instant,
}

/// Sends all messages of `file`.
pub(super) async fn run(
    client: &Client,
    output: Output,
    path: String,
    file: &str,
    mut drafts: Drafts,
) -> Result<(), Failure> {
    let (input, bar): (Box<dyn std::io::Read>, _) = if file == "-" {
        (Box::new(std::io::stdin()), bar(None)?)
    } else {
        let path = given::path(Path::new(file))?;
        let opened = std::fs::File::open(&path).and_then(|file| Ok((file.metadata()?, file)));
        let (about, file) = opened.map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?;
        if about.is_dir() {
            return Err(Failure::Usage(format!("{} is a folder", path.display())));
        }
        let bar = bar(about.is_file().then_some(about.len()))?;
        (Box::new(bar.wrap_read(file)), bar)
    };
    let mut entries = Entries::open(input)?;
    let mut sending = Sending {
        // What was refused is sent again from the queue, and the bar says why. Each message has a key of its own.
        client: client.one_round(),
        output,
        path,
        queue: VecDeque::new(),
        largest: MAX_BATCH,
        most: MAX_BATCH,
        tally: Tally::default(),
        bar,
        moved: source::instant(),
    };
    let done = sending.all(&mut entries, &mut drafts).await;
    sending.bar.finish_and_clear();
    if done.is_err() {
        output::note("not all was sent. Run the same command again: it sends only what is missing");
    }
    sending.tell()?;
    done?;
    let Tally { sent, repeated, refused, .. } = sending.tally;
    match (refused, sent + repeated) {
        (0, _) => Ok(()),
        (_, 0) => Err(Failure::Told(Exit::Refused)),
        _ => Err(Failure::Told(Exit::Partly)),
    }
}

/// Shows the progress on a terminal.
fn bar(bytes: Option<u64>) -> Result<ProgressBar, Failure> {
    if !output::is_watched() {
        return Ok(ProgressBar::hidden());
    }
    let (bar, template) = match bytes {
        Some(bytes) => (ProgressBar::new(bytes), "{bar:40} {percent}% {msg}"),
        None => (ProgressBar::new_spinner(), "{spinner} {msg}"),
    };
    Ok(bar.with_style(ProgressStyle::with_template(template).map_err(Failure::failed)?))
}

impl Sending {
    async fn all(&mut self, entries: &mut Entries, drafts: &mut Drafts) -> Result<(), Failure> {
        loop {
            self.fill(entries, drafts)?;
            if self.queue.is_empty() {
                return Ok(());
            }
            let Some((wait, why)) = self.send().await? else { continue };
            if source::instant().saturating_duration_since(self.moved) > PATIENCE {
                return Err(why);
            }
            let cause = why.to_string().lines().next().unwrap_or_default().to_owned();
            self.bar.set_message(format!("{}, waiting: {cause}", self.tally.summary()));
            tokio::time::sleep(wait).await;
        }
    }

    /// Reads until there is enough for a request.
    fn fill(&mut self, entries: &mut Entries, drafts: &mut Drafts) -> Result<(), Failure> {
        let mut size: usize = self.queue.iter().map(|item| item.text.len()).sum();
        while self.queue.len() < self.most && size < FULL {
            let Some(entry) = entries.next().map_err(Failure::failed)? else { break };
            match entry.text.and_then(|text| drafts.complete(&text)) {
                Ok(text) => {
                    size += text.len();
                    self.queue.push_back(Item { line: entry.line, text });
                }
                Err(cause) => self.refused(entry.line, &cause, json!({ "detail": cause }))?,
            }
        }
        Ok(())
    }

    /// Sends one request. If messages have to be sent again, returns how long to wait before that, and why.
    async fn send(&mut self) -> Result<Option<(Duration, Failure)>, Failure> {
        let mut size = 0;
        let fitting = self.queue.iter().take(self.most).take_while(|item| {
            let fits = size < FULL;
            size += item.text.len();
            fits
        });
        let count = fitting.count();
        let batch: Vec<Item> = self.queue.drain(..count).collect();
        let texts: Vec<&str> = batch.iter().map(|item| item.text.as_str()).collect();
        let body = format!("{{\"messages\":[{}]}}", texts.join(","));
        match self.client.send(Call::post(self.path.clone()).json(body)).await {
            Ok(answer) => {
                let Results { results } = answer.json()?;
                if results.len() != batch.len() {
                    return Err(Failure::failed(anyhow::anyhow!(
                        "the hub's answer does not match the request"
                    )));
                }
                self.most = self.most.saturating_mul(2).min(self.largest);
                self.sort(batch, results)
            }
            Err(Error::Refused(problem)) if batch.len() > 1 && is_about_size(&problem) => {
                self.most = batch.len() / 2;
                if problem.status != 429 {
                    self.largest = self.most;
                }
                let wait = wait(&problem);
                self.put_back(batch);
                Ok((problem.status == 429).then(|| (wait, Error::Refused(problem).into())))
            }
            Err(Error::Refused(problem)) if matches!(problem.status, 400 | 413 | 422) => {
                for item in batch {
                    self.refused(item.line, &problem.to_string(), problem.raw.clone().unwrap_or_default())?;
                }
                Ok(None)
            }
            Err(error) => {
                let wait = match &error {
                    Error::Refused(problem) if is_passing(problem) => wait(problem),
                    Error::Unreachable { .. } | Error::Unknown { .. } => PAUSE,
                    _ => return Err(error.into()),
                };
                self.put_back(batch);
                Ok(Some((wait, error.into())))
            }
        }
    }

    /// Records the result for each message of a request. Messages that were refused only for the moment go back to the queue.
    fn sort(
        &mut self,
        batch: Vec<Item>,
        results: Vec<Value>,
    ) -> Result<Option<(Duration, Failure)>, Failure> {
        let mut again = Vec::new();
        let mut pause = None;
        for (item, result) in batch.into_iter().zip(results) {
            if result.get("id").is_some() {
                self.taken(item.line, result)?;
                continue;
            }
            let problem: Problem =
                serde_json::from_value(result.clone()).map_err(|source| Error::Answer { source })?;
            if is_passing(&problem) {
                pause = Some((wait(&problem), Error::Refused(Box::new(problem)).into()));
                again.push(item);
            } else {
                self.refused(item.line, &problem.to_string(), result)?;
            }
        }
        self.bar.set_message(self.tally.summary());
        self.put_back(again);
        Ok(pause)
    }

    fn put_back(&mut self, batch: Vec<Item>) {
        batch.into_iter().rev().for_each(|item| self.queue.push_front(item));
    }

    fn taken(&mut self, line: u64, mut result: Value) -> Result<(), Failure> {
        self.moved = source::instant();
        if result.get("replayed") == Some(&Value::Bool(true)) {
            self.tally.repeated += 1;
        } else {
            self.tally.sent += 1;
        }
        if self.output.is_lines() {
            if let Some(fields) = result.as_object_mut() {
                fields.insert("line".to_owned(), line.into());
            }
            self.bar.suspend(|| output::print(result.to_string().as_bytes()))?;
        }
        Ok(())
    }

    fn refused(&mut self, line: u64, cause: &str, problem: Value) -> Result<(), Failure> {
        self.moved = source::instant();
        self.tally.refused += 1;
        let document = json!({ "line": line, "problem": problem });
        if self.output.is_lines() {
            return self.bar.suspend(|| output::print(document.to_string().as_bytes()));
        }
        if self.tally.listed.len() < MAX_LISTED {
            self.tally.listed.push(document);
        }
        self.bar.suspend(|| output::note(&format!("line {line}: {}", output::in_words(cause))));
        Ok(())
    }

    /// Prints the totals.
    fn tell(&self) -> Result<(), Failure> {
        let Tally { sent, repeated, refused, listed } = &self.tally;
        if *repeated > 0 {
            let (were, them) = if *repeated == 1 { ("was", "it") } else { ("were", "them") };
            output::note(&format!(
                "{repeated} {were} sent within the last 24 hours, maybe from another file; to send {them} again, add \
                 --idempotency-key with a new key"
            ));
        } else if *sent == 0 && *refused == 0 {
            output::note("the file holds no messages");
        }
        if self.output.is_lines() {
            output::note(&self.tally.summary());
            return Ok(());
        }
        let row = [sent, repeated, refused].map(u64::to_string).to_vec();
        let document =
            json!({ "sent": sent, "sent_before": repeated, "refused": refused, "refusals": listed });
        self.output.rows(&["SENT", "SENT BEFORE", "REFUSED"], &[row], &document)
    }
}

impl Tally {
    fn summary(&self) -> String {
        let Self { sent, repeated, refused, .. } = self;
        format!("{sent} sent, {repeated} sent before, {refused} refused")
    }
}

/// Whether another try may succeed.
fn is_passing(problem: &Problem) -> bool {
    problem.status == 429 || problem.is_passing()
}

/// Whether the hub may accept a smaller request: one with fewer bytes or messages, or within a rate limit.
fn is_about_size(problem: &Problem) -> bool {
    matches!(problem.status, 400 | 413 | 422 | 429)
}

fn wait(problem: &Problem) -> Duration {
    problem.retry_after_ms.map_or(PAUSE, Duration::from_millis).min(PATIENCE)
}
