//! A participant of distributed transactions in about a page: a bank, whose accounts a transaction changes.
//!
//! The table `branch` and the three functions `prepare`, `settle` and `resolve_in_doubt` are all that the
//! contract requires of a participant; the accounts stand for your own work.
//! `message-hub participant check URL` tests everything.
//!
//! ```text
//! cargo run --example participant -- --listen 127.0.0.1:9001 --account alice=100 --account bob=0
//! message-hub services register bank http://127.0.0.1:9001
//! ```
//!
//! Each participant gets its work in metadata of its own: `{"account": "alice", "amount": -5}`. Without that
//! it looks into the transaction's metadata, which names the work of each branch:
//! `{"from": {"account": "alice", "amount": -5}, "to": …}`.
//!
//! Its SQL is the same for SQLite and PostgreSQL: `--database postgres://…` keeps the accounts there.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::extract::{FromRequestParts, Request, State};
use axum::http::{StatusCode, request::Parts};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use clap::Parser;
use message_hub_client::{Call, Client, Error, Options};
use secrecy::SecretString;
use serde::Deserialize;
use serde_json::{Value, json};
use sqlx::any::AnyPoolOptions;
use sqlx::{AnyConnection, AnyPool};
use url::Url;

/// The contract needs the first five columns; the other two are the work of this participant.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS branch (
        tx_id     TEXT   NOT NULL,
        branch_id TEXT   NOT NULL,
        state     TEXT   NOT NULL CHECK (state IN ('prepared', 'committed', 'aborted')),
        epoch     BIGINT NOT NULL,
        deadline  BIGINT NOT NULL,
        account   TEXT,
        amount    BIGINT NOT NULL,
        PRIMARY KEY (tx_id, branch_id)
    );
    CREATE TABLE IF NOT EXISTS account (name TEXT PRIMARY KEY, balance BIGINT NOT NULL);";

/// Rows of branches that ended are kept for eight days, longer than any call can be late.
const RETENTION_S: i64 = 8 * 86_400;

#[derive(Parser)]
struct Args {
    /// Where it listens.
    #[arg(long, default_value = "127.0.0.1:9001")]
    listen: SocketAddr,
    /// Its database: a file, which is made if there is none, or postgres://USER:PASSWORD@HOST/NAME.
    #[arg(long, default_value = "participant.db")]
    database: String,
    /// Nodes of the hub, asked for outcomes.
    #[arg(long, value_delimiter = ',', default_value = "http://127.0.0.1:8200")]
    hub: Vec<Url>,
    /// Its access token there.
    #[arg(long, env = "MESSAGE_HUB_TOKEN", hide_env_values = true)]
    token: Option<SecretString>,
    /// Opens an account, unless it exists: NAME=BALANCE.
    #[arg(long)]
    account: Vec<String>,
    /// Share of the hub's calls that fail on purpose, 0 to 1: half of them before, half after the work was
    /// done.
    #[arg(long, default_value_t = 0.0)]
    failure_rate: f64,
}

#[derive(Clone)]
struct Bank {
    database: AnyPool,
    hub: Client,
    failure_rate: f64,
}

/// The branch, and the epoch of the caller.
struct Branch {
    transaction: String,
    id: String,
    epoch: i64,
    deadline: i64,
}

#[derive(Deserialize)]
struct PrepareRequest {
    metadata: BTreeMap<String, Value>,
    own_metadata: Option<Value>,
}

#[derive(Default, Deserialize)]
struct Work {
    account: Option<String>,
    amount: i64,
}

type Reply = (StatusCode, Json<Value>);

fn state_reply(state: &str) -> Reply {
    (StatusCode::OK, Json(json!({ "state": state })))
}

fn rejection(reason: &str) -> Reply {
    (StatusCode::CONFLICT, Json(json!({ "reason": reason })))
}

const UNKNOWN: StatusCode = StatusCode::NOT_FOUND;

fn seconds(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_secs()).unwrap_or(i64::MAX))
}

#[expect(clippy::disallowed_methods, reason = "a service of its own, which no test simulates")]
fn now() -> i64 {
    seconds(SystemTime::now())
}

/// The state of a branch, and whether a caller of a later epoch has asked before. If so, this caller is
/// outdated.
async fn read_branch(db: &mut AnyConnection, branch: &Branch) -> sqlx::Result<Option<(String, bool)>> {
    let sql = "UPDATE branch SET epoch = CASE WHEN epoch > $3 THEN epoch ELSE $3 END \
               WHERE tx_id = $1 AND branch_id = $2 RETURNING state, epoch";
    let query = sqlx::query_as(sql).bind(&branch.transaction).bind(&branch.id).bind(branch.epoch);
    let found: Option<(String, i64)> = query.fetch_optional(db).await?;
    Ok(found.map(|(state, epoch)| (state, epoch > branch.epoch)))
}

/// Fails if another call has written the row meanwhile: this call then changes nothing, and the hub asks
/// again.
async fn insert(db: &mut AnyConnection, branch: &Branch, state: &str, work: &Work) -> sqlx::Result<()> {
    sqlx::query("INSERT INTO branch VALUES ($1, $2, $3, $4, $5, $6, $7)")
        .bind(&branch.transaction)
        .bind(&branch.id)
        .bind(state)
        .bind(branch.epoch)
        .bind(branch.deadline)
        .bind(&work.account)
        .bind(work.amount)
        .execute(db)
        .await
        .map(drop)
}

/// Phase 1. The vote leaves after the commit of one local transaction that holds both the work and the row.
async fn prepare(
    State(bank): State<Bank>,
    branch: Branch,
    Json(request): Json<PrepareRequest>,
) -> Result<Reply, DatabaseError> {
    let mut db = bank.database.begin().await?;
    let answer = match read_branch(&mut db, &branch).await? {
        Some((_, true)) => rejection("stale_epoch"),
        // The abort arrived before this call. If the work were reserved now, it would never be released.
        Some((state, _)) if state == "aborted" => rejection("it was rolled back"),
        Some(_) => state_reply("prepared"),
        None => vote(&mut db, &branch, &request).await?,
    };
    db.commit().await?;
    Ok(answer)
}

/// Reserves the branch's part: money that leaves an account is gone from now on. A no also leaves a row, so
/// that a repeat gets the same answer.
async fn vote(db: &mut AnyConnection, branch: &Branch, request: &PrepareRequest) -> sqlx::Result<Reply> {
    let named = request.own_metadata.as_ref().or_else(|| request.metadata.get(&branch.id)).cloned();
    let Ok(work) = named.map_or_else(|| Ok(Work::default()), serde_json::from_value::<Work>) else {
        insert(db, branch, "aborted", &Work::default()).await?;
        return Ok(rejection("the metadata names no work"));
    };
    let taken = work.amount.min(0);
    let sql = "UPDATE account SET balance = balance + $1 WHERE name = $2 AND balance + $1 >= 0";
    let reserved = sqlx::query(sql).bind(taken).bind(&work.account).execute(&mut *db).await?.rows_affected();
    let can = work.account.is_none() || reserved == 1;
    insert(db, branch, if can { "prepared" } else { "aborted" }, &work).await?;
    Ok(if can { state_reply("prepared") } else { rejection("no such account, or not enough money") })
}

/// Phase 2, by the hub's call or by its answer to a question.
async fn settle(bank: &Bank, branch: &Branch, outcome: &str) -> Result<Response, DatabaseError> {
    let mut db = bank.database.begin().await?;
    let answer = match read_branch(&mut db, branch).await? {
        Some((_, true)) => rejection("stale_epoch").into_response(),
        Some((state, _)) if state == outcome => state_reply(outcome).into_response(),
        Some((state, _)) if state == "prepared" => {
            let sql = "UPDATE branch SET state = $3, deadline = CASE WHEN deadline > $4 THEN deadline ELSE $4 END \
                       WHERE tx_id = $1 AND branch_id = $2 RETURNING account, amount";
            let query =
                sqlx::query_as(sql).bind(&branch.transaction).bind(&branch.id).bind(outcome).bind(now());
            let (account, amount): (Option<String>, i64) = query.fetch_one(&mut *db).await?;
            // Money arrives at its destination, or returns to its source.
            let arrives = if outcome == "committed" { amount.max(0) } else { amount.min(0).saturating_neg() };
            let sql = "UPDATE account SET balance = balance + $1 WHERE name = $2";
            sqlx::query(sql).bind(arrives).bind(account).execute(&mut *db).await?;
            state_reply(outcome).into_response()
        }
        Some((state, _)) => rejection(&format!("it was {state} before")).into_response(),
        // The row stays, so that a prepare that comes late finds it.
        None if outcome == "aborted" => {
            insert(&mut db, branch, outcome, &Work::default()).await?;
            state_reply(outcome).into_response()
        }
        None => UNKNOWN.into_response(),
    };
    db.commit().await?;
    Ok(answer)
}

async fn status(State(bank): State<Bank>, branch: Branch) -> Result<Response, DatabaseError> {
    let sql = "SELECT state FROM branch WHERE tx_id = $1 AND branch_id = $2";
    let query = sqlx::query_scalar(sql).bind(branch.transaction).bind(branch.id);
    let state: Option<String> = query.fetch_optional(&bank.database).await?;
    Ok(state.map_or_else(|| UNKNOWN.into_response(), |state| state_reply(&state).into_response()))
}

/// A participant that voted yes never decides alone. After the deadline it asks for the decision, for as long
/// as it takes.
async fn resolve_in_doubt(bank: &Bank) -> anyhow::Result<()> {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let sql = "SELECT tx_id, branch_id, epoch FROM branch WHERE state = 'prepared' AND deadline < $1";
        let open: Vec<(String, String, i64)> =
            sqlx::query_as(sql).bind(now()).fetch_all(&bank.database).await?;
        for (transaction, id, epoch) in open {
            let call = Call::get(format!("/api/v1/transactions/{transaction}/outcome"));
            let answer = bank.hub.send(call).await;
            let decision: Result<Value, Error> = answer.and_then(|answer| answer.json());
            let branch = Branch { transaction, id, epoch, deadline: now() };
            match decision.as_ref().map(|decision| decision["outcome"].as_str()) {
                Ok(Some(outcome @ ("committed" | "aborted"))) => drop(settle(bank, &branch, outcome).await),
                // Not decided yet.
                Ok(_) => {}
                // Most important is a 404: the hub does not know the transaction. The branch stays prepared
                // until an operator has checked it.
                Err(error) => {
                    writeln!(std::io::stderr(), "{} {} is open: {error}", branch.transaction, branch.id)?;
                }
            }
        }
        let sql = "DELETE FROM branch WHERE state <> 'prepared' AND deadline < $1";
        sqlx::query(sql).bind(now() - RETENTION_S).execute(&bank.database).await?;
    }
}

/// All accounts and branches, for people and tests.
async fn list_accounts(State(bank): State<Bank>) -> Result<Json<Value>, DatabaseError> {
    let mut db = bank.database.begin().await?;
    let accounts: Vec<(String, i64)> =
        sqlx::query_as("SELECT name, balance FROM account").fetch_all(&mut *db).await?;
    let sql = "SELECT tx_id, branch_id, state FROM branch";
    let branches: Vec<(String, String, String)> = sqlx::query_as(sql).fetch_all(&mut *db).await?;
    let accounts: BTreeMap<_, _> = accounts.into_iter().collect();
    Ok(Json(json!({ "accounts": accounts, "branches": branches })))
}

/// Fails on purpose, as a network does: the caller cannot tell whether the work was done.
async fn inject_faults(State(bank): State<Bank>, request: Request, next: Next) -> Response {
    let mut chance = [0; 2];
    let thrown = aws_lc_rs::rand::fill(&mut chance).is_ok();
    let [fails, before] = chance;
    let fails = thrown && f64::from(fails) < bank.failure_rate * 256.0;
    if fails && before % 2 == 0 {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }
    let answer = next.run(request).await;
    if fails { StatusCode::SERVICE_UNAVAILABLE.into_response() } else { answer }
}

/// A vote is a promise, so committed data must survive a power cut. Both databases ensure that by default.
async fn open(database: &str) -> anyhow::Result<AnyPool> {
    sqlx::any::install_default_drivers();
    if database.starts_with("postgres") && database.contains("://") {
        return Ok(AnyPoolOptions::new().max_connections(5).connect(database).await?);
    }
    let file = Url::from_file_path(std::path::absolute(database)?)
        .map_err(|()| anyhow::anyhow!("{database}: cannot be a file's name"))?;
    // One connection: SQLite lets one write at a time.
    let pool = AnyPoolOptions::new().max_connections(1);
    let pool = pool.connect(&format!("sqlite://{}?mode=rwc", file.path())).await?;
    sqlx::raw_sql("PRAGMA journal_mode = WAL").execute(&pool).await?;
    Ok(pool)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let database = open(&args.database).await?;
    sqlx::raw_sql(SCHEMA).execute(&database).await?;
    for account in &args.account {
        let (name, balance) = account.split_once('=').ok_or_else(|| anyhow::anyhow!("{account}: no ="))?;
        let query = sqlx::query("INSERT INTO account VALUES ($1, $2) ON CONFLICT DO NOTHING");
        query.bind(name).bind(balance.parse::<i64>()?).execute(&database).await?;
    }
    let hub =
        Options { urls: args.hub, token: args.token, timeout: Duration::from_secs(10), authorities: None }
            .build()?;
    let bank = Bank { database, hub, failure_rate: args.failure_rate };
    let commit =
        |State(bank): State<Bank>, branch: Branch| async move { settle(&bank, &branch, "committed").await };
    let abort =
        |State(bank): State<Bank>, branch: Branch| async move { settle(&bank, &branch, "aborted").await };
    let routes = Router::new()
        .route("/transactions/prepare", post(prepare))
        .route("/transactions/commit", post(commit))
        .route("/transactions/abort", post(abort))
        .route("/transactions/status", get(status))
        .route_layer(from_fn_with_state(bank.clone(), inject_faults))
        .route("/books", get(list_accounts))
        .route("/health", get(|| async { "ok" }))
        .with_state(bank.clone());
    let listener = tokio::net::TcpListener::bind(args.listen).await?;
    writeln!(std::io::stdout(), "http://{}", listener.local_addr()?)?;
    tokio::select! {
        served = axum::serve(listener, routes).into_future() => Ok(served?),
        broken = resolve_in_doubt(&bank) => broken,
    }
}

impl<S: Sync> FromRequestParts<S> for Branch {
    type Rejection = (StatusCode, &'static str);

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        let header = |name: &str| parts.headers.get(name)?.to_str().ok().map(str::to_owned);
        let branch = || {
            let transaction = header("hub-tx-id")?;
            let id = header("hub-tx-branch")?;
            let epoch = header("hub-tx-epoch")?.parse().ok()?;
            let deadline =
                humantime::parse_rfc3339(&header("hub-tx-deadline")?).map_or_else(|_| now(), seconds);
            Some(Self { transaction, id, epoch, deadline })
        };
        branch().ok_or((StatusCode::BAD_REQUEST, "not a call of the hub's"))
    }
}

/// The database failed: nothing was done, and the hub asks again.
struct DatabaseError(sqlx::Error);

impl From<sqlx::Error> for DatabaseError {
    fn from(error: sqlx::Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for DatabaseError {
    fn into_response(self) -> Response {
        (StatusCode::INTERNAL_SERVER_ERROR, self.0.to_string()).into_response()
    }
}
