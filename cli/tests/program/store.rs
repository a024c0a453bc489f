//! The conformance suite of the message store on a Raft group of one.

use crate::support::replicated_store::run_all_cases;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_one_passes_every_case() {
    run_all_cases(1).await;
}
