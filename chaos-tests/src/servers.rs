//! The servers that store a cluster's messages.

use anyhow::Context;
use hub_test_servers::{Kind, Namespace, Server};

use crate::sizes;

/// Which servers to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerSet {
    /// PostgreSQL as the store and the queue.
    Postgres,
    /// PostgreSQL as the store, RabbitMQ as the queue, Redis as the cache.
    Everything,
}

/// The servers of one test, in their own containers. Drop them inside the runtime.
#[derive(Debug)]
pub struct Servers {
    pub postgres: Server,
    rabbitmq: Option<Server>,
    redis: Option<Server>,
}

impl Servers {
    /// Starts empty servers, and waits until they accept connections.
    ///
    /// # Errors
    /// There is no Docker engine or no image, or a server does not start.
    pub async fn launch(server_set: ServerSet) -> anyhow::Result<Self> {
        let launch = async |kind, wanted| match wanted {
            true => Server::launch(kind).await.map(Some),
            false => Ok(None),
        };
        let (postgres, rabbitmq, redis) = tokio::try_join!(
            Server::launch(Kind::Postgres),
            launch(Kind::RabbitMq, server_set == ServerSet::Everything),
            launch(Kind::Redis, server_set == ServerSet::Everything)
        )?;
        Ok(Self { postgres, rabbitmq, redis })
    }

    /// Only this store.
    #[must_use]
    pub const fn with_postgres(postgres: Server) -> Self {
        Self { postgres, rabbitmq: None, redis: None }
    }

    /// RabbitMQ.
    ///
    /// # Errors
    /// It is not part of this test.
    pub fn rabbitmq(&self) -> anyhow::Result<&Server> {
        self.rabbitmq.as_ref().context("a test with RabbitMQ")
    }

    /// Redis.
    ///
    /// # Errors
    /// It is not part of this test.
    pub fn redis(&self) -> anyhow::Result<&Server> {
        self.redis.as_ref().context("a test with Redis")
    }

    /// The environment variables with which a node uses them.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let mut names = vec![("DATABASE_URL", self.postgres.url())];
        if let Some(rabbitmq) = &self.rabbitmq {
            names.push(("RABBITMQ_URL", rabbitmq.url()));
            names.push(("QUEUE_PREFIX", "chaos".to_owned()));
        }
        if let Some(redis) = &self.redis {
            names.push(("REDIS_URL", redis.url()));
        }
        names
    }

    /// When PostgreSQL was started.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn postgres_started(&self) -> anyhow::Result<String> {
        self.postgres.sql("SELECT pg_postmaster_start_time()").await
    }

    /// The id of the current run of Redis.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn redis_run_id(&self) -> anyhow::Result<String> {
        let info = self.redis()?.redis(&["INFO", "server"]).await?;
        let run = info.lines().find_map(|line| line.trim().strip_prefix("run_id:"));
        Ok(run.context("INFO names no run")?.to_owned())
    }
}

/// Servers that a test uses but does not break. Drop them inside the runtime.
#[derive(Debug)]
pub enum Backends {
    /// In their own containers.
    Own(Box<Servers>),
    /// Namespaces on the servers that all tests share: the store, and the environment variables with which a
    /// node uses all of them.
    Shared(Namespace, Vec<(&'static str, String)>),
}

impl Backends {
    /// Finds namespaces on the shared servers, or starts servers if this run is to have its own.
    ///
    /// # Errors
    /// As [`Servers::launch`].
    pub async fn find(server_set: ServerSet) -> anyhow::Result<Self> {
        if sizes::current().own_servers {
            return Ok(Self::Own(Box::new(Box::pin(Servers::launch(server_set)).await?)));
        }
        let postgres = Namespace::on_shared(Kind::Postgres).await?;
        let mut names = vec![("DATABASE_URL", postgres.url().to_owned())];
        if server_set == ServerSet::Everything {
            let rabbitmq = Namespace::on_shared(Kind::RabbitMq).await?;
            let redis = Namespace::on_shared(Kind::Redis).await?;
            names.push(("RABBITMQ_URL", rabbitmq.url().to_owned()));
            names.push(("REDIS_URL", redis.url().to_owned()));
        }
        Ok(Self::Shared(postgres, names))
    }

    /// The environment variables with which a node uses them.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        match self {
            Self::Own(servers) => servers.environment(),
            Self::Shared(_, names) => names.clone(),
        }
    }

    /// Runs SQL in the store, and returns the bare rows.
    ///
    /// # Errors
    /// The store does not answer, or refuses.
    pub async fn sql(&self, sql: &str) -> anyhow::Result<String> {
        match self {
            Self::Own(servers) => servers.postgres.sql(sql).await,
            Self::Shared(postgres, _) => postgres.sql(sql).await,
        }
    }
}
