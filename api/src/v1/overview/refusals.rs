//! Finds the senders whose work the hub has refused lately.

use std::cmp::Reverse;

use hub_core::error::{Code, code};
use hub_core::stats::{REFUSAL_WINDOW, RefusalCount, RefusedSender};
use hub_core::time::Timestamp;
use hub_types::command;
use hub_types::overview::{Finding, Severity};

/// One finding for each sender and code, the most frequent first.
pub(super) fn findings(mut counts: Vec<RefusalCount>, now: Timestamp) -> impl Iterator<Item = Finding> {
    counts.sort_by_key(|count| Reverse(count.recent));
    counts.into_iter().map(move |count| finding(&count, now))
}

fn finding(count: &RefusalCount, now: Timestamp) -> Finding {
    let code = Code(count.code);
    let (what, severity) = match &count.sender {
        RefusedSender::Named(name) if code == code::BRIDGE_REFUSED => {
            (format!("a RabbitMQ bridge of {name} could not carry a message"), Severity::Warning)
        }
        RefusedSender::Named(name) => (format!("{name} was refused"), Severity::Warning),
        RefusedSender::Others => ("other senders were refused".to_owned(), Severity::Warning),
        RefusedSender::Unknown => ("unknown callers were refused".to_owned(), Severity::Notice),
    };

    // The finding outlasts its cause, so the age tells an operator whether a fix has worked.
    let ago = match count.last_age.as_secs() {
        seconds @ ..120 => format!("{seconds} s ago"),
        seconds => format!("{} minutes ago", seconds / 60),
    };
    let when = match count.recent {
        1 => format!("once, {ago}"),
        times => {
            format!("{times} times within {} minutes, most recently {ago}", REFUSAL_WINDOW.as_secs() / 60)
        }
    };

    let explanation = format!("{what} {when}: {}", count.reason);
    Finding {
        service: count.sender.as_str().parse().ok(),
        code: Some(code.to_string()),
        since: Some(now.minus(count.first_age)),
        ..Finding::new("refused", severity, explanation, &command::explain(code))
    }
}
