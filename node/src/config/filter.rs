//! Which log lines are written.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{Directive, ParseError};

/// Libraries that log too much at `info`. An error of `lapin` is a lost connection, and one of `openraft` is
/// a stop or a change of leader: the hub itself logs what an operator must know about both.
const QUIET_LIBRARIES: &str = "openraft=off,h2=warn,hyper=warn,tonic=warn,tower=warn,sqlx=warn,raft_log=error,chunked_wal=error,\
     lapin=off,rustls=warn";

/// The filter for a level such as `debug` or `warn,hub_raft=debug`. What it does not name is logged at
/// `info`, and libraries stay quiet.
///
/// # Errors
/// The text is not a valid filter.
pub fn filter(level: &str) -> Result<EnvFilter, ParseError> {
    let directives: Vec<String> = level.split(',').map(at_most_debug).collect();
    EnvFilter::builder().parse(format!("info,{QUIET_LIBRARIES},{}", directives.join(",")))
}

/// At `trace`, libraries log the bytes that they send and receive, with credentials and the content of
/// messages.
fn at_most_debug(directive: &str) -> String {
    let whole = directive.parse::<Directive>().map(|parsed| parsed.to_string()).unwrap_or_default();
    whole.strip_suffix("trace").map_or_else(|| directive.to_owned(), |rest| format!("{rest}debug"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_library_speaks_when_it_is_named() {
        let filter = |level| filter(level).unwrap().to_string();
        assert!(filter("info").contains("lapin=off"));
        assert!(filter("debug").contains("rustls=warn"));
        assert!(filter("info,rustls=debug").contains("rustls=debug"));
        assert!(!filter("info,lapin=error").contains("lapin=off"));
    }

    #[test]
    fn trace_shows_what_debug_shows() {
        let filter = |level| filter(level).unwrap().to_string();
        for (asked, same) in [
            ("trace", "debug"),
            ("warn,h2=TRACE", "warn,h2=debug"),
            ("hub_raft", "hub_raft=debug"),
            ("[request{id=1}]=5", "[request{id=1}]=debug"),
        ] {
            assert_eq!(filter(asked), filter(same));
        }
        assert!(filter("hub_trace=warn").contains("hub_trace=warn"));
    }

    #[test]
    fn naming_one_module_leaves_the_others_at_their_level() {
        for (level, others) in [
            ("hub_raft=debug", "info"),
            ("hub_raft", "info"),
            ("warn,hub_raft=debug", "warn"),
            ("hub_raft=debug,error", "error"),
            ("debug", "debug"),
            ("off", "off"),
        ] {
            let filter = filter(level).unwrap().to_string();
            let found: Vec<_> = filter.split(',').filter(|directive| !directive.contains('=')).collect();
            assert_eq!(found, [others], "{level}: {filter}");
        }
    }
}
