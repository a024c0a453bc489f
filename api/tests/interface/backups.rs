//! Taking backups, and resuming a restored cluster.

use std::collections::VecDeque;
use std::time::Instant;

use async_trait::async_trait;
use bytes::Bytes;
use hub_core::access::Scope;
use hub_core::control::{Machine, RestoreParams};
use hub_core::error::code;
use hub_core::port::{Backup, BackupError, BackupScope, Backups, ReadError};
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use serde_json::json;

use crate::harness::{Call, Harness, token};

/// Returns the same chunks each time, or refuses.
#[derive(Default)]
pub struct FakeBackups {
    /// The error with which it refuses.
    pub refuses: Mutex<Option<BackupError>>,
}

struct FakeBackup(VecDeque<Bytes>);

#[async_trait]
impl Backup for FakeBackup {
    async fn next(&mut self) -> Option<Bytes> {
        self.0.pop_front()
    }
}

#[async_trait]
impl Backups for FakeBackups {
    async fn begin(&self, _: BackupScope, _: Instant) -> Result<Box<dyn Backup>, BackupError> {
        match self.refuses.lock().clone() {
            Some(error) => Err(error),
            None => Ok(Box::new(FakeBackup(["one ", "two"].map(Bytes::from).into()))),
        }
    }
}

#[tokio::test]
async fn only_an_operator_gets_a_backup() {
    let harness = Harness::new();
    let path = "/api/v1/cluster/backup";
    let response = harness.call(Call::get(path).admin()).await.expect(200);
    assert_eq!(response.bytes, "one two");
    assert_eq!(response.header("cache-control"), Some("no-store"));
    harness.call(Call::get(path)).await.expect(401);
    let others: Vec<Scope> = Scope::ALL.into_iter().filter(|scope| *scope != Scope::ClusterAdmin).collect();
    harness.call(Call::get(path).token(&token("story", &others))).await.expect(403);
    for (error, status, code) in [
        (BackupError::Busy, 503, code::OVERLOADED),
        (BackupError::NoSpace { needed: 2, free: 1 }, 503, code::DISK_LOW),
        (ReadError::NoLeader.into(), 503, code::NO_LEADER),
        (BackupError::Failed("x".to_owned()), 500, code::INTERNAL),
    ] {
        *harness.fakes.backups.refuses.lock() = Some(error);
        let response = harness.call(Call::get(path).admin()).await.expect(status).rejected(code);
        assert_eq!(response.header("retry-after").is_some(), status == 503, "{code}");
    }
}

#[tokio::test]
async fn a_restored_cluster_is_resumed_once() {
    let harness = Harness::new();
    let path = "/api/v1/cluster/resume";
    let idle = harness.call(Call::post(path).admin()).await.expect(200).json();
    assert_eq!(idle, json!({"resumed": false, "transactions_paused": false}));
    harness.fakes.control.restore(|machine: Machine| {
        machine.restored(&RestoreParams { cluster: 9, incarnation: 9, backup_at: Timestamp::EPOCH }).0
    });
    harness.call(Call::post(path).token(&token("story", &[Scope::MessagesAdmin]))).await.expect(403);
    let first = harness.call(Call::post(path).admin()).await.expect(200).json();
    assert_eq!(first["resumed"], true);
    let second = harness.call(Call::post(path).admin()).await.expect(200).json();
    assert_eq!(second["resumed"], false);
}
