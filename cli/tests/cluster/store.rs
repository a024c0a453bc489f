//! The conformance suite of the message store on three nodes, asked through a follower.

mod extended {
    /// Each case starts a cluster. Beside other tests, they take more than ten minutes in all.
    mod exclusive {
        use crate::support::replicated_store::run_all_cases;

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn three_nodes_pass_every_case() {
            run_all_cases(3).await;
        }
    }
}
