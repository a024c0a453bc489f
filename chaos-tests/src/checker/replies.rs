//! A sender that waits gets what the target has replied to this very message, and only once the work is done.

use super::index::Index;
use crate::history::Event;

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let violation = |(at, event): (_, &Event)| match event {
        Event::Replied { key, reply } if reply != key => Some(format!("{key} got the reply {reply:?}")),
        Event::Replied { key, .. } if index.done(key).is_none_or(|done| at < done) => {
            Some(format!("{key} got a reply before its work was done"))
        }
        _ => None,
    };
    index.events().filter_map(violation).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;
    use crate::history::Answer;

    fn reply(reply: &str) -> Event {
        Event::Replied { key: "a".into(), reply: reply.into() }
    }

    #[test]
    fn a_reply_must_not_be_foreign_or_early() {
        Script::default().deliver("a", Answer::Done).then(reply("b")).fails(check, "got the reply");
        Script::default().deliver("a", Answer::Failed).then(reply("a")).fails(check, "before its work");
    }

    #[test]
    fn an_attempt_may_arrive_after_the_reply() {
        Script::default()
            .deliver("a", Answer::Done)
            .then(reply("a"))
            .deliver("a", Answer::Done)
            .passes(check);
    }
}
