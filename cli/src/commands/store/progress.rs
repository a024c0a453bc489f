//! Shows the progress of a command: as a bar on a terminal, as a line every few seconds in a log, and not at
//! all with JSON output.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use message_hub_client::source;

use crate::{Failure, output};

/// The shortest time between two lines.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Progress {
    bar: ProgressBar,
    /// When the last line was printed; `None` if no lines are wanted.
    last_logged: Option<Instant>,
    started: bool,
}

impl Progress {
    /// `shown`: whether people read the output of the command.
    pub(super) fn new(shown: bool) -> Result<Self, Failure> {
        let interactive = shown && output::is_stderr_terminal();
        let bar = if interactive {
            let style = "{bar:40} {human_pos}/{human_len} messages, {per_sec}, {eta} left";
            let style = ProgressStyle::with_template(style).map_err(Failure::failed)?;
            ProgressBar::new(0).with_style(style)
        } else {
            ProgressBar::hidden()
        };
        Ok(Self { bar, last_logged: (shown && !interactive).then(source::instant), started: false })
    }

    pub(super) fn update(&mut self, done: u64, all: u64) {
        if !self.started {
            self.started = true;
            self.bar.set_length(all);
            self.bar.set_position(done);
            // What an earlier run has copied must not count towards the speed of this one.
            self.bar.reset_eta();
            if done > 0 && (self.last_logged.is_some() || !self.bar.is_hidden()) {
                self.note(&format!("going on after {done} of {all} messages"));
            }
        }
        self.bar.set_position(done);
        if let Some(last) = &mut self.last_logged
            && last.elapsed() >= LOG_INTERVAL
        {
            *last = source::instant();
            output::note(&format!("{done} of {all} messages"));
        }
    }

    /// Prints a line above the bar.
    pub(super) fn note(&self, text: &str) {
        self.bar.suspend(|| output::note(text));
    }

    pub(super) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}
