//! Log lines on stderr: text for people, JSON for machines.

use std::io::IsTerminal;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::FmtSpan;
use tracing_subscriber::reload::{Error, Handle};

/// Replaces the filter of the log lines.
pub type Reload = Box<dyn Fn(EnvFilter) -> Result<(), Error> + Send + Sync>;

/// Writes the log lines that pass `filter` from now on. Returns `None` if logging was set up before.
#[must_use]
pub fn install(filter: EnvFilter, json: bool) -> Option<Reload> {
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_span_events(FmtSpan::NONE)
        .with_writer(std::io::stderr);
    let (reload, done) = if json {
        let builder = builder.json().flatten_event(true).with_current_span(true).with_span_list(false);
        let builder = builder.with_filter_reloading();
        (reload(builder.reload_handle()), builder.try_init())
    } else {
        let builder = builder.with_ansi(std::io::stderr().is_terminal()).with_filter_reloading();
        (reload(builder.reload_handle()), builder.try_init())
    };
    done.is_ok().then_some(reload)
}

fn reload<S: 'static>(handle: Handle<EnvFilter, S>) -> Reload {
    Box::new(move |filter| handle.reload(filter))
}
