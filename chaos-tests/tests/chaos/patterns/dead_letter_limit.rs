//! A subscriber is away until its copies fill the limit on dead letters. The hub then refuses publications,
//! and the subscriber later gets a copy of each one that was accepted.

mod extended {
    use std::collections::BTreeSet;

    use anyhow::{Context, ensure};
    use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
    use hub_chaos_tests::servers::{Backends, ServerSet};
    use hub_chaos_tests::{scenario, wait};
    use hyper::Method;
    use serde_json::{Value, json};

    use crate::patterns::api::{Api, message_path};

    const SETTINGS: [&str; 2] = ["messages.dead_letter_bytes=16MiB", "messages.backlog_limit=20"];
    const CONTENT_BYTES: usize = 512 << 10;
    /// Far more than fill the backlog and the limit.
    const MAX_PUBLICATIONS: usize = 300;

    /// Text that PostgreSQL cannot compress, because it counts the bytes that it stores.
    fn content() -> String {
        let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        let states = std::iter::successors(Some(1), next).take(CONTENT_BYTES);
        states.map(|state| char::from(b'a' + ((state >> 33) % 26) as u8)).collect()
    }

    async fn outage_of_a_subscriber(cluster: Cluster) -> anyhow::Result<()> {
        let api = Api::new(&cluster)?;
        api.register_pull("away").await?;
        api.put("/topics/orders").await?;
        api.put("/topics/orders/subscriptions/away").await?;
        let send = async |target: &str, content: &str| {
            let message = json!({ "target_service": target, "message_type": "order", "content": content });
            api.call_once(Method::POST, "/messages", None, Some(&message)).await
        };
        let wait_for_fan_out = async || {
            wait::until("the fan-out is over", READY_TIMEOUT, async || {
                Ok((api.get("/services/orders/backlog").await?["depth"] == 0).then_some(()))
            })
            .await
        };

        let (large, mut accepted) = (content(), BTreeSet::new());
        let refusal = loop {
            let response = send("orders", &large).await?;
            if !response.is_success() {
                break response;
            }
            accepted.insert(response.text("id")?.to_owned());
            ensure!(accepted.len() < MAX_PUBLICATIONS, "publications are not refused");
            wait_for_fan_out().await?;
        };
        ensure!((refusal.status, refusal.code()) == (429, "HUB-1217"), "{refusal:?}");
        ensure!(send("away", "").await?.code() == "HUB-1217", "a send to the subscriber is not refused");
        let overview = api.get("/overview").await?;
        let is_alarm = |one: &Value| one["kind"] == "dead_letter_limit" && one["service"] == "away";
        ensure!(overview["findings"].as_array().is_some_and(|all| all.iter().any(is_alarm)), "{overview}");

        let mut copies = BTreeSet::new();
        wait::until("the subscriber has every copy", READY_TIMEOUT, async || {
            let dead = api.get("/messages?status=dead_letter&limit=20").await?;
            for letter in dead["items"].as_array().context("a page")? {
                api.call(
                    Method::POST,
                    &format!("/dead-letters/{}/replay", letter["id"].as_str().context("an id")?),
                    None,
                )
                .await?;
            }
            for copy in api.receive("away", 60).await? {
                api.post(&format!("{}/ack", message_path(&copy)?), &json!({})).await?;
                copies.insert(copy["publication_id"].as_str().context("a copy")?.to_owned());
            }
            Ok((copies == accepted).then_some(()))
        })
        .await?;
        wait::until("publications are accepted again", READY_TIMEOUT, async || {
            Ok(send("orders", "").await?.is_success().then_some(()))
        })
        .await
    }

    #[test]
    fn the_limit_refuses_publications_and_deletes_no_copy() -> anyhow::Result<()> {
        scenario::run_concurrently("dead-letter-limit", async |dir| {
            outage_of_a_subscriber(Cluster::start(dir, 1, &SETTINGS).await?).await
        })
    }

    #[test]
    fn the_limit_refuses_publications_and_deletes_no_copy_with_postgres() -> anyhow::Result<()> {
        scenario::run_concurrently("dead-letter-limit-postgres", async |dir| {
            let backends = Backends::find(ServerSet::Postgres).await?;
            outage_of_a_subscriber(Cluster::start_with(dir, 1, &SETTINGS, &backends.environment()).await?)
                .await
        })
    }
}
