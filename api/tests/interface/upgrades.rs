//! Finishing an upgrade.

use hub_core::error::code;
use serde_json::json;

use crate::harness::{Call, Harness};

#[tokio::test]
async fn an_upgrade_is_finished_once_no_node_is_old() {
    let harness = Harness::new();
    let finish = async || harness.call(Call::post("/api/v1/cluster/upgrade/finish").admin()).await;
    harness.admit(1, "0.2.0");
    harness.admit(2, "0.6.0");
    let refused = finish().await.expect(409).rejected(code::OLD_NODES).json();
    let detail = refused["detail"].as_str().unwrap();
    assert!(detail.ends_with("to 0.6.0 or newer, or remove them: 1 (0.2.0)"), "{detail}");
    harness.admit(1, "0.6.0");
    for _ in 0..2 {
        let finished = finish().await.expect(200).json();
        let nothing_left =
            json!({"oldest_version": "0.6.0", "next_oldest_version": "0.6.0", "outdated_nodes": []});
        assert_eq!(finished, nothing_left);
    }
}
