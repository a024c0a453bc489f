//! Proxies between nodes that delay what passes, cut connections, and refuse new ones.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::address;

/// The port of every proxy. Each has an address of its own.
const PORT: u16 = 25_000;
/// Data is delayed by up to three times this.
const DELAY: Duration = Duration::from_millis(5);
/// A lost packet is sent again after this time.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);
/// Every 100th chunk is lost.
const LOSE_EVERY: usize = 100;

/// A proxy to one node.
#[derive(Debug)]
pub struct FaultProxy {
    address: SocketAddr,
    refuses: watch::Sender<bool>,
    cuts: watch::Sender<()>,
    open: Arc<AtomicUsize>,
    /// Ends with the proxy.
    _work: JoinSet<()>,
}

impl FaultProxy {
    /// A proxy to the node with this number, which need not run yet.
    #[must_use]
    pub fn to(number: u8) -> Self {
        let address = SocketAddr::from((address::loopback(100 + number), PORT));
        let refuses = watch::Sender::new(false);
        let cuts = watch::Sender::new(());
        let open = Arc::default();
        let mut work = JoinSet::new();
        work.spawn(run(
            address,
            address::loopback(10 + number),
            refuses.subscribe(),
            cuts.subscribe(),
            Arc::clone(&open),
        ));
        Self { address, refuses, cuts, open, _work: work }
    }

    /// It listens here.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Ends all connections to the node; returns how many.
    pub fn drop_connections(&self) -> usize {
        let open = self.open.load(Ordering::SeqCst);
        self.cuts.send_replace(());
        open
    }

    /// Sets whether new connections are refused, as if the node's process had died.
    pub fn set_refusing(&self, refuses: bool) {
        self.refuses.send_replace(refuses);
    }
}

async fn run(
    address: SocketAddr,
    node: Ipv4Addr,
    mut refuses: watch::Receiver<bool>,
    cuts: watch::Receiver<()>,
    open: Arc<AtomicUsize>,
) {
    let mut connections = JoinSet::new();
    while refuses.wait_for(|refuses| !refuses).await.is_ok() {
        let Ok(listener) = TcpListener::bind(address).await else {
            tokio::time::sleep(DELAY).await;
            continue;
        };
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let Ok((near, _)) = accepted else { break };
                    let cuts = cuts.clone();
                    let open = Arc::clone(&open);
                    connections.spawn(async move {
                        open.fetch_add(1, Ordering::SeqCst);
                        // However it ends, both sides see it.
                        let _ = proxy_connection(near, (node, PORT).into(), cuts).await;
                        open.fetch_sub(1, Ordering::SeqCst);
                    });
                }
                changed = refuses.wait_for(|refuses| *refuses) => {
                    if changed.is_err() {
                        return;
                    }
                    break;
                }
            }
        }
    }
}

async fn proxy_connection(
    near: TcpStream,
    node: SocketAddr,
    mut cuts: watch::Receiver<()>,
) -> io::Result<()> {
    cuts.mark_unchanged();
    let far = TcpStream::connect(node).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let (near_out, near_in) = near.into_split();
    let (far_out, far_in) = far.into_split();
    tokio::select! {
        ended = copy_with_faults(near_out, far_in) => ended,
        ended = copy_with_faults(far_out, near_in) => ended,
        _ = cuts.changed() => Ok(()),
    }
}

async fn copy_with_faults(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    for part in 1_usize.. {
        let read = from.read(&mut buffer).await?;
        let Some(bytes) = buffer.get(..read).filter(|bytes| !bytes.is_empty()) else { break };
        let times = u32::try_from(part % 4).unwrap_or_default();
        tokio::time::sleep(if part % LOSE_EVERY == 0 { RETRANSMIT_DELAY } else { DELAY * times }).await;
        to.write_all(bytes).await?;
    }
    Ok(())
}
