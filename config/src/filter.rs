//! Which log lines are written.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

/// Libraries that log too much at `info`. An error of `lapin` is a lost connection, and one of `openraft` is a stop or a
/// change of leader: the hub itself logs what an operator must know about both.
const QUIET: &str = "openraft=off,h2=warn,hyper=warn,tonic=warn,tower=warn,sqlx=warn,raft_log=error,chunked_wal=error,\
     lapin=off";

/// The filter for a level such as `debug` or `warn,hub_raft=debug`. What it does not name is logged at `info`, and libraries stay
/// quiet.
///
/// # Errors
/// The text is not a valid filter.
pub fn filter(level: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::builder().parse(format!("info,{QUIET},{level}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_library_speaks_when_it_is_named() {
        let filter = |level| filter(level).unwrap().to_string();
        assert!(filter("info").contains("lapin=off"));
        assert!(!filter("info,lapin=error").contains("lapin=off"));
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
