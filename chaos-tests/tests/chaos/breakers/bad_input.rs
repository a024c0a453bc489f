//! Every node refuses invalid input with a code that names the problem, and nothing changes.

use hub_chaos_tests::scenario;
use hyper::Method;
use serde_json::json;

use super::harness::{FAILING, Harness, Store};

#[test]
fn what_makes_no_sense_is_refused_with_a_code_at_every_node() -> anyhow::Result<()> {
    scenario::run_concurrently("breakers-bad-input", async |folder| {
        let harness = Box::pin(Harness::start_stable(folder, Store::Embedded)).await?;
        let before = harness.breaker(0, FAILING).await?;
        let breaker = format!("circuit-breakers/{FAILING}");
        let reason = json!({ "reason": "a test" });
        let post = Method::POST;
        let put = Method::PUT;
        let get = Method::GET;
        let calls = [
            (&get, "circuit-breakers/nobody".to_owned(), None, 404, "HUB-1301"),
            (&get, "circuit-breakers/nobody/events".to_owned(), None, 404, "HUB-1301"),
            (&post, "circuit-breakers/nobody/reset".to_owned(), None, 404, "HUB-1301"),
            (&post, "circuit-breakers/nobody/force-open".to_owned(), Some(&reason), 404, "HUB-1301"),
            (&put, format!("{breaker}/config"), Some(&json!({ "failure_threshold": 0 })), 422, "HUB-1503"),
            (&put, format!("{breaker}/config"), Some(&json!({ "failure_rate": 1.5 })), 422, "HUB-1503"),
            (&post, format!("{breaker}/force-open"), None, 422, "HUB-1502"),
            (&post, format!("{breaker}/force-close"), Some(&json!({})), 422, "HUB-1502"),
            (&post, format!("{breaker}/observe"), Some(&json!({})), 422, "HUB-1502"),
            (&put, format!("services/{FAILING}/instances/nobody/heartbeat"), None, 404, "HUB-1307"),
            (&put, "services/nobody/instances/nobody/heartbeat".to_owned(), None, 404, "HUB-1307"),
        ];
        for node in harness.nodes() {
            for (method, path, body, status, code) in &calls {
                let response = harness.call(node, (*method).clone(), path, *body).await?;
                let fits = response.status == *status && response.code() == *code;
                anyhow::ensure!(fits, "node {node}, {method} {path}: {response:?}");
            }
            let stale = harness.cluster.client.with_header("if-match", "\"999999\"");
            for (method, rest, body) in [(&post, "reset", None), (&put, "config", Some(&reason))] {
                let url = format!("{}/api/v1/{breaker}/{rest}", harness.url(node)?);
                let response = stale.call(method.clone(), &url, None, body).await?;
                anyhow::ensure!(
                    response.status == 412 && response.code() == "HUB-1501",
                    "node {node}: {response:?}"
                );
            }
            let now = harness.breaker(node, FAILING).await?;
            anyhow::ensure!(now.epoch == before.epoch && now.is_closed(), "{before:?} became {now:?}");
        }
        Ok(())
    })
}
