//! Notices when a helper of the dispatcher panics.

use std::future::pending;
use std::panic::resume_unwind;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::task::JoinHandle;

/// Does `work`, or panics as soon as a helper does: if nobody wrote the results of attempts, the same messages would be delivered
/// again and again.
pub(super) async fn unless_panicked<const N: usize>(
    helpers: [JoinHandle<()>; N],
    work: impl Future<Output = ()>,
) {
    let mut helpers: FuturesUnordered<_> = helpers.into_iter().collect();
    let panicked = async {
        while let Some(ended) = helpers.next().await {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                resume_unwind(panic);
            }
        }
        pending::<()>().await;
    };
    tokio::select! {
        () = work => {}
        () = panicked => {}
    }
}
