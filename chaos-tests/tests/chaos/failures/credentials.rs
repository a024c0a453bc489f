//! The passwords of all servers change while a node runs.

use std::fs;

use hub_chaos_tests::cluster::READY_TIMEOUT;
use hub_chaos_tests::servers::{ServerSet, Servers};
use hub_chaos_tests::{scenario, wait};

use super::Harness;

mod extended {
    use super::*;

    #[test]
    fn rotated_passwords_are_read_from_their_files_without_a_restart() -> anyhow::Result<()> {
        scenario::run_concurrently("rotated-passwords", async |dir| {
            let servers = Servers::launch(ServerSet::Everything).await?;
            let (postgres, rabbitmq, redis) = (&servers.postgres, servers.rabbitmq()?, servers.redis()?);
            let files =
                [("DATABASE_URL_FILE", postgres), ("RABBITMQ_URL_FILE", rabbitmq), ("REDIS_URL_FILE", redis)];
            let write_urls = |password: &str| {
                files.iter().try_for_each(|(name, server)| {
                    fs::write(
                        dir.path().join(name),
                        server.url().replace(":message_hub@", &format!(":{password}@")),
                    )
                })
            };
            write_urls("message_hub")?;
            let hub = Harness::start(
                dir,
                1,
                &files.map(|(name, _)| (name, dir.path().join(name).display().to_string())),
            )
            .await?;

            postgres.sql("ALTER USER message_hub PASSWORD 'rotated'").await?;
            postgres.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'message-hub'").await?;
            rabbitmq
                .admin()
                .eval(r#"ok = rabbit_auth_backend_internal:change_password(Me, <<"rotated">>, Me)"#)
                .await?;
            rabbitmq.admin().close_connections().await?;
            redis.redis(&["CONFIG", "SET", "requirepass", "rotated"]).await?;
            redis.exec(&["redis-cli", "-a", "rotated", "CLIENT", "KILL", "TYPE", "normal"]).await?;
            for refusal in ["password authentication failed", "ACCESS_REFUSED", "REDIS_URL"] {
                hub.readiness_says(0, 503, refusal).await?;
            }

            write_urls("rotated")?;

            hub.uses_the_broker().await?;
            wait::until("the node uses Redis again", READY_TIMEOUT, async || {
                let cluster = hub.api(0)?.get("/cluster").await?;
                Ok(cluster["nodes"][0]["troubles"]
                    .as_object()
                    .filter(|troubles| !troubles.contains_key("cache"))
                    .map(drop))
            })
            .await
        })
    }
}
