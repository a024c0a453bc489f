//! A container of the last release without a volume is replaced by one of this version.

mod extended {
    use anyhow::{Context, ensure};
    use hub_chaos_tests::client::Client;
    use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
    use hub_chaos_tests::{program, scenario, wait};
    use hub_test_servers::{Kind, Namespace};
    use serde_json::json;

    use crate::harness::{Founder, api, nodes};

    #[test]
    fn a_node_takes_over_the_copy_of_the_last_release() -> anyhow::Result<()> {
        scenario::run_concurrently("upgrade-replaced", async |dir| {
            let database = Namespace::on_shared(Kind::Postgres).await?;
            let environment = [("DATABASE_URL", database.url().to_owned())];
            let released = nodes(dir, &program::released()?, 1, Founder::LastRelease, &environment).await?;
            let mut cluster = Cluster::from_nodes(released).await?;
            let post =
                async |path, body| cluster.client.post(&api(&cluster, 0, path)?, &body).await?.success();
            post("services/register", json!({ "name": "billing", "delivery": { "mode": "pull" } })).await?;
            let leaked = Client::new("leaked")?;
            post("revocations", json!({ "subject": "leaked" })).await?;
            post("messages", json!({ "target_service": "billing", "message_type": "refund", "content": 1 }))
                .await?;

            // Its first marker names no timeline. The one that follows a message does.
            let is_copied = "SELECT count(*) > 0 FROM markers, control_copy \
                 WHERE substr(writer::text, 15, 1) = '8' AND written_at > complete_until + interval '1 s'";
            wait::until("the state is copied", READY_TIMEOUT, async || {
                Ok((database.sql(is_copied).await? == "t").then_some(()))
            })
            .await?;

            let node = cluster.nodes.first_mut().context("a node")?;
            node.stop().await?;
            node.erase()?;
            node.set_program(&program::message_hub()?);
            cluster.restart_all().await?;

            let leaked = leaked.get(&api(&cluster, 0, "session")?).await?;
            ensure!(leaked.status == 401, "{leaked:?}");
            let receive = json!({ "max": 1, "wait_seconds": 10 });
            let received =
                cluster.client.post(&api(&cluster, 0, "services/billing/receive")?, &receive).await?;
            ensure!(received.body["messages"][0]["message_type"] == "refund", "{received:?}");
            Ok(())
        })
    }
}
