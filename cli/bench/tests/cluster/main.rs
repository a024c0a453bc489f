//! The measurement of an aged cluster, with real processes.

#![cfg(test)]

#[path = "../support/mod.rs"]
mod support;

mod extended {
    use serde_json::Value;

    use crate::support::report;

    #[test]
    fn an_aged_cluster_is_measured_through_all_events_without_loss() -> anyhow::Result<()> {
        let (exit, report) = report(&["aged", "--size", "2MB", "--rate", "20", "--absence", "1s"])?;
        assert_eq!((exit, &report["lost"]), (Some(0), &Value::from(0)), "{report}");
        assert!(report["database_bytes"].as_u64() >= Some(2_000_000), "{report}");

        for (index, name) in ["restart", "absence", "replacement", "backup"].into_iter().enumerate() {
            let event = &report["events"][index];
            assert_eq!(event["event"], name);
            assert!(event["slowest_response_ms"].as_f64() > Some(0.0), "no load: {report}");
            assert!(event["leader_disk"]["peak_bytes"].as_u64() > Some(2_000_000), "{report}");
        }
        Ok(())
    }
}
