//! The differences between the servers.

/// User, password and database of every test server. They listen only on loopback.
pub(crate) const LOGIN: &str = "message_hub";

/// The name of RabbitMQ's node. RabbitMQ stores its data under it, so it must not depend on the container's
/// name.
pub(crate) const NODE: &str = "rabbit@localhost";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// PostgreSQL 17, or the version in [`crate::POSTGRES_VERSION`].
    Postgres,
    /// PostgreSQL 17 with a standby, behind PgBouncer in transaction mode. Its container has the command `ha`
    /// for a failover.
    PostgresHa,
    /// RabbitMQ 4.
    RabbitMq,
    /// Redis 8, with a password and an append-only file.
    Redis,
}

impl Kind {
    /// Its name in the image and the labels.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::PostgresHa => "postgres-ha",
            Self::RabbitMq => "rabbitmq",
            Self::Redis => "redis",
        }
    }

    /// The tag of its image. [`crate::POSTGRES_VERSION`] selects another version of PostgreSQL.
    pub(crate) fn tag(self) -> String {
        match self {
            Self::Postgres => std::env::var(crate::POSTGRES_VERSION).unwrap_or_else(|_| "17".to_owned()),
            Self::PostgresHa => "17".to_owned(),
            Self::RabbitMq => "4".to_owned(),
            Self::Redis => "8".to_owned(),
        }
    }

    /// The port on which it listens inside its container.
    pub(crate) fn inner_port(self) -> u16 {
        match self {
            Self::Postgres | Self::PostgresHa => 5432,
            Self::RabbitMq => 5672,
            Self::Redis => 6379,
        }
    }

    /// The ports of the servers behind a pooler, the first primary first.
    pub(crate) fn direct_ports(self) -> &'static [u16] {
        if self == Self::PostgresHa { &[5433, 5434] } else { &[] }
    }

    /// The folder inside its container that outlives its process.
    pub(crate) fn data_dir(self) -> &'static str {
        match self {
            Self::Postgres | Self::PostgresHa => "/var/lib/postgresql/data",
            Self::RabbitMq => "/var/lib/rabbitmq",
            Self::Redis => "/data",
        }
    }

    pub(crate) fn environment(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Postgres | Self::PostgresHa => {
                &[("POSTGRES_USER", LOGIN), ("POSTGRES_PASSWORD", LOGIN), ("POSTGRES_DB", LOGIN)]
            }
            Self::RabbitMq => &[
                ("RABBITMQ_NODENAME", NODE),
                ("RABBITMQ_DEFAULT_USER", LOGIN),
                ("RABBITMQ_DEFAULT_PASS", LOGIN),
            ],
            Self::Redis => &[],
        }
    }

    /// The command of its container; empty for the image's own.
    pub(crate) fn command(self) -> &'static [&'static str] {
        match self {
            Self::Postgres => &["postgres", "-c", "max_connections=300"],
            Self::PostgresHa => &["start"],
            Self::RabbitMq => &[],
            Self::Redis => &["redis-server", "--requirepass", LOGIN, "--appendonly", "yes"],
        }
    }

    /// The database, virtual host or database number that exists from the start, as written in a URL.
    pub(crate) fn default_namespace(self) -> &'static str {
        match self {
            Self::Postgres | Self::PostgresHa => LOGIN,
            Self::RabbitMq => "%2f",
            Self::Redis => "0",
        }
    }

    /// The URL of `namespace` on the server behind `port`.
    pub(crate) fn url(self, port: u16, namespace: &str) -> String {
        match self {
            Self::Postgres | Self::PostgresHa => {
                format!("postgres://{LOGIN}:{LOGIN}@127.0.0.1:{port}/{namespace}")
            }
            Self::RabbitMq => format!("amqp://{LOGIN}:{LOGIN}@127.0.0.1:{port}/{namespace}"),
            Self::Redis => format!("redis://:{LOGIN}@127.0.0.1:{port}/{namespace}"),
        }
    }
}

/// The command that runs SQL in a database as the superuser, and prints the bare rows.
pub(crate) fn psql<'a>(database: &'a str, sql: &'a str) -> [&'a str; 9] {
    ["psql", "-U", LOGIN, "-d", database, "-v", "ON_ERROR_STOP=1", "-qAtc", sql]
}
