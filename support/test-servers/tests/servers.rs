//! Tests of the test servers themselves: what other tests rely on when they break a server.

use std::time::Duration;

use anyhow::Context;
use hub_test_servers::{Kind, Namespace, Server};

/// Stores something that the server must keep.
async fn put(kind: Kind, server: &Server) -> anyhow::Result<()> {
    match kind {
        Kind::Postgres | Kind::PostgresHa => {
            server.sql("CREATE TABLE kept (n int); INSERT INTO kept VALUES (7)").await?
        }
        Kind::RabbitMq => return server.admin().add_virtual_host("kept").await,
        Kind::Redis => {
            server.redis(&["SET", "kept", "7"]).await?;
            // Until it is on disk.
            server.redis(&["WAITAOF", "1", "0", "0"]).await?
        }
    };
    Ok(())
}

async fn is_there(kind: Kind, server: &Server) -> anyhow::Result<bool> {
    let seen = match kind {
        Kind::Postgres | Kind::PostgresHa => {
            server.sql("SELECT count(*) FROM pg_tables WHERE tablename = 'kept'").await?
        }
        Kind::RabbitMq => server.admin().virtual_hosts().await?.join("\n"),
        Kind::Redis => server.redis(&["EXISTS", "kept"]).await?,
    };
    Ok(seen.lines().any(|line| line == "1" || line == "kept"))
}

async fn survives_all_but_a_wipe(kind: Kind) -> anyhow::Result<()> {
    let server = Server::launch(kind).await?;
    let url = server.url();
    assert!(!is_there(kind, &server).await?, "it starts empty");
    put(kind, &server).await?;

    server.stop().await?;
    assert!(!server.is_ready().await, "it is down");
    server.start().await?;
    assert!(is_there(kind, &server).await?, "after a restart");

    server.kill().await?;
    assert!(!server.is_ready().await, "it is down");
    server.start().await?;
    assert!(is_there(kind, &server).await?, "after a kill");

    server.wipe().await?;
    assert!(!is_there(kind, &server).await?, "after a wipe");
    assert_eq!(server.url(), url);
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn postgres_survives_all_but_a_wipe() -> anyhow::Result<()> {
        survives_all_but_a_wipe(Kind::Postgres).await
    }

    #[tokio::test]
    async fn rabbitmq_survives_all_but_a_wipe() -> anyhow::Result<()> {
        survives_all_but_a_wipe(Kind::RabbitMq).await
    }

    #[tokio::test]
    async fn redis_survives_all_but_a_wipe() -> anyhow::Result<()> {
        survives_all_but_a_wipe(Kind::Redis).await
    }
}

#[tokio::test]
async fn a_paused_server_takes_connections_and_says_nothing() -> anyhow::Result<()> {
    let server = Server::launch(Kind::Redis).await?;
    server.pause().await?;
    tokio::net::TcpStream::connect(("127.0.0.1", server.port())).await?;
    let response = tokio::time::timeout(Duration::from_millis(300), server.is_ready()).await;
    assert!(response.is_err(), "it hangs");

    server.unpause().await?;
    server.wait_until_ready().await?;
    Ok(())
}

#[tokio::test]
async fn arguments_reach_the_program() -> anyhow::Result<()> {
    let server = Server::launch_with(Kind::Postgres, &["-c", "max_connections=23"]).await?;
    assert_eq!(server.sql("SHOW max_connections").await?, "23");
    assert!(server.sql("SELECT nonsense").await.is_err(), "a command that fails is an error");
    Ok(())
}

#[tokio::test]
async fn a_call_that_the_broker_refuses_is_an_error() -> anyhow::Result<()> {
    let namespace = Namespace::on_shared(Kind::RabbitMq).await?;
    assert!(namespace.admin().permit("nobody", [".*"; 3]).await.is_err(), "it throws");
    assert!(namespace.admin().limit("nonsense").await.is_err(), "it returns an error");
    Ok(())
}

/// The part of a URL before its last slash.
fn server_of(namespace: &Namespace) -> &str {
    namespace.url().rsplit_once('/').map_or("", |(server, _)| server)
}

async fn places_are_apart_on_one_server(kind: Kind) -> anyhow::Result<()> {
    let (one, other) = tokio::try_join!(Namespace::on_shared(kind), Namespace::on_shared(kind))?;
    assert_ne!(one.url(), other.url());
    assert_eq!(server_of(&one), server_of(&other));
    Ok(())
}

#[tokio::test]
async fn postgres_is_shared() -> anyhow::Result<()> {
    places_are_apart_on_one_server(Kind::Postgres).await
}

#[tokio::test]
async fn rabbitmq_is_shared() -> anyhow::Result<()> {
    places_are_apart_on_one_server(Kind::RabbitMq).await
}

#[tokio::test]
async fn redis_is_shared() -> anyhow::Result<()> {
    places_are_apart_on_one_server(Kind::Redis).await
}

#[tokio::test]
async fn a_container_goes_when_its_owner_is_killed() -> anyhow::Result<()> {
    let mut owner = tokio::process::Command::new("sleep").arg("600").kill_on_drop(true).spawn()?;
    let server = Server::launch_owned_by(Kind::Redis, owner.id().context("it runs")?).await?;
    assert!(server.exists().await?, "while its owner lives it stays");

    owner.kill().await?;
    tokio::time::timeout(Duration::from_secs(60), async {
        while server.exists().await? {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    })
    .await?
}
