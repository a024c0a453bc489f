//! Servers that a hub cannot work with: it refuses to start, and logs the code once. It waits for a server
//! that is down.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::client::Client;
use hub_chaos_tests::node::Node;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{doctor, scenario, shim, wait};
use hub_test_servers::{Kind, Server};

/// Time limit until a hub has ended, or is ready.
pub(super) const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// The most lines that a refused start may log. More would mean that the hub tries again and again.
const MAX_LOG_LINES: usize = 12;

/// The environment variables that tell a hub which servers to use.
pub(super) type Environment = [(&'static str, String)];

/// Hubs that are started one after another, each with its own disk.
pub(super) struct Hubs<'a> {
    folder: &'a TestDir,
    library: PathBuf,
    made: usize,
}

impl<'a> Hubs<'a> {
    pub(super) fn new(dir: &'a TestDir) -> anyhow::Result<Self> {
        Ok(Self { folder: dir, library: shim::compile(dir.path())?, made: 0 })
    }

    /// A hub that was never started, with this in its environment.
    pub(super) fn hub(&mut self, environment: &Environment) -> anyhow::Result<Node> {
        self.made += 1;
        let mut node = Node::new(self.made, &self.library, self.folder.path(), &[])?;
        environment.iter().for_each(|(name, value)| node.set_env(name, value));
        Ok(node)
    }

    /// Checks that a hub with this environment ends at once, and says why.
    pub(super) async fn refuses(
        &mut self,
        environment: &Environment,
        code: &str,
        expected: &str,
    ) -> anyhow::Result<()> {
        refuses(&mut self.hub(environment)?, environment, code, expected).await
    }
}

/// Checks that the hub ends with an error, gives the reason in a few lines, and reveals no password. `doctor`
/// must report the same in one finding.
pub(super) async fn refuses(
    node: &mut Node,
    environment: &Environment,
    code: &str,
    expected: &str,
) -> anyhow::Result<()> {
    let before = node.log().map_or(0, |log| log.lines().count());
    node.launch(&[])?;
    let status = node.wait_exit(STARTUP_TIMEOUT).await?;
    let log = node.log()?;
    let lines: Vec<_> = log.lines().skip(before).collect();
    let logged = lines.join("\n");
    anyhow::ensure!(!status.success(), "it ended successfully: {logged}");
    anyhow::ensure!(
        logged.contains(code) && logged.contains(expected),
        "no {code} with {expected:?}: {logged}"
    );
    anyhow::ensure!(lines.len() <= MAX_LOG_LINES, "{} lines: {logged}", lines.len());
    assert_no_secrets(&logged)?;

    let found = doctor::run_doctor(&node.data(), environment).await?;
    let complaints: Vec<_> = found.iter().filter(|finding| finding.is_problem()).collect();
    // Missing tables do not prevent a start.
    let failing: Vec<_> = complaints.iter().filter(|finding| finding.status == "failing").collect();
    let [one] = failing.as_slice() else { anyhow::bail!("{code} is not one line of doctor: {found:#?}") };
    anyhow::ensure!(one.code.as_deref() == Some(code), "doctor does not say {code}: {one:#?}");
    assert_no_secrets(&format!("{found:?}"))
}

/// Checks that the text contains no password, and no panic or backtrace, which only developers can read.
pub(super) fn assert_no_secrets(logged: &str) -> anyhow::Result<()> {
    let leaks: Vec<_> =
        ["panicked", "stack backtrace", "hunter2"].into_iter().filter(|word| logged.contains(word)).collect();
    anyhow::ensure!(leaks.is_empty(), "it tells {leaks:?}: {logged}");
    Ok(())
}

/// Runs SQL in one database, as the superuser.
pub(super) async fn sql(server: &Server, database: &str, sql: &str) -> anyhow::Result<String> {
    let database = format!("--dbname={database}");
    let command = format!("--command={sql}");
    server
        .exec(&["psql", "--username=message_hub", &database, "-v", "ON_ERROR_STOP=1", "-qAt", &command])
        .await
}

fn url(server: &Server, user: &str, password: &str, database: &str) -> [(&'static str, String); 1] {
    let port = server.port();
    [("DATABASE_URL", format!("postgres://{user}:{password}@127.0.0.1:{port}/{database}"))]
}

#[test]
fn a_database_that_will_not_do_is_refused_with_a_code() -> anyhow::Result<()> {
    scenario::run_concurrently("refused-postgres", async |dir| {
        let server = Server::launch(Kind::Postgres).await?;
        let mut hubs = Hubs::new(dir)?;
        let word = "message_hub";
        let no_url = [("DATABASE_URL", "mysql://hub:hunter2@127.0.0.1/hub".to_owned())];
        hubs.refuses(&no_url, "HUB-2001", "postgres://").await?;
        hubs.refuses(&url(&server, word, "hunter2", word), "HUB-2017", "password").await?;
        hubs.refuses(&url(&server, word, word, "elsewhere"), "HUB-2017", "elsewhere").await?;

        // No server of such an old version is available. Instead, this database's own function, which is
        // found before the built-in one, reports an old version.
        sql(&server, word, "CREATE DATABASE aged").await?;
        sql(
            &server,
            "aged",
            "CREATE SCHEMA aged; CREATE FUNCTION aged.current_setting(text) RETURNS text LANGUAGE sql AS \
             $$ SELECT CASE $1 WHEN 'server_version_num' THEN '120022' WHEN 'server_version' THEN '12.22' \
                ELSE pg_catalog.current_setting($1) END $$; \
             ALTER DATABASE aged SET search_path = aged, pg_catalog, public",
        )
        .await?;
        hubs.refuses(&url(&server, word, word, "aged"), "HUB-2018", "12.22").await?;

        sql(&server, word, "CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0 LOCALE 'C'").await?;
        hubs.refuses(&url(&server, word, word, "latin"), "HUB-2034", "UTF8").await?;

        sql(&server, word, "CREATE ROLE poor LOGIN PASSWORD 'hunter2'").await?;
        hubs.refuses(&url(&server, "poor", "hunter2", word), "HUB-2021", "permission").await?;
        Ok(())
    })
}

#[test]
fn a_database_of_a_newer_hub_is_refused() -> anyhow::Result<()> {
    scenario::run_concurrently("refused-newer", async |dir| {
        let server = Server::launch(Kind::Postgres).await?;
        let environment = [("DATABASE_URL", server.url())];
        let mut node = Hubs::new(dir)?.hub(&environment)?;
        node.start(&[]).await?;
        is_ready(&node).await?;
        node.stop().await?;
        server
            .sql(
                "INSERT INTO _sqlx_migrations (version, description, success, checksum, execution_time) \
                 VALUES (9999, 'of a newer hub', true, '\\x00', 0)",
            )
            .await?;
        refuses(&mut node, &environment, "HUB-2019", "9999").await?;
        server.sql("DELETE FROM _sqlx_migrations WHERE version = 9999").await?;
        node.start(&[]).await?;
        is_ready(&node).await
    })
}

pub(super) fn ready(node: &Node) -> anyhow::Result<String> {
    Ok(format!("{}/readyz", node.url()?.trim_end_matches('/')))
}

pub(super) async fn is_ready(node: &Node) -> anyhow::Result<()> {
    let client = Client::new("sender")?;
    wait::until("the hub is ready", STARTUP_TIMEOUT, async || {
        client.get(&ready(node)?).await?.success()?;
        Ok(Some(()))
    })
    .await
}

/// Warnings and errors of a log.
pub(super) fn logged_problems(log: &str) -> Vec<&str> {
    let levels = ["\"level\":\"WARN\"", "\"level\":\"ERROR\""];
    log.lines().filter(|line| levels.iter().any(|level| line.contains(level))).collect()
}

mod extended {
    use hub_chaos_tests::address;

    use super::*;

    #[test]
    fn a_database_that_is_not_there_is_waited_for() -> anyhow::Result<()> {
        scenario::run_concurrently("refused-silent", async |dir| {
            let server = Server::launch(Kind::Postgres).await?;
            server.stop().await?;
            let mut node = Hubs::new(dir)?.hub(&[("DATABASE_URL", server.url())])?;
            // A node founds no cluster before it has seen its database, so it publishes no address yet.
            let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
            node.launch(&["--set", &format!("rest.extra_port={port}")])?;
            let client = Client::new("sender")?;
            let ready = format!("http://{}:{port}/readyz", address::node(1));
            wait::until("the hub says what it waits for", STARTUP_TIMEOUT, async || {
                let response = client.get(&ready).await?;
                let expected =
                    response.status == 503 && response.body.to_string().contains("waiting for PostgreSQL");
                anyhow::ensure!(expected, "{response:?}");
                Ok(Some(()))
            })
            .await?;
            let complained = logged_problems(&node.log()?).len();
            anyhow::ensure!(complained > 0, "it does not say that it waits");
            // The hub asks about every second. If it logged each time, there would be many lines by now.
            tokio::time::sleep(Duration::from_secs(10)).await;
            let log = node.log()?;
            let logged = logged_problems(&log);
            anyhow::ensure!(logged.len() <= complained + 2, "{} complaints: {logged:#?}", logged.len());
            server.start().await?;
            node.wait_until_listening().await?;
            is_ready(&node).await?;
            anyhow::ensure!(node.is_running().context("its process")?, "it has ended");
            Ok(())
        })
    }
}
