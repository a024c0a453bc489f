//! Proxies to nodes and servers that delay or hold back what passes, cut connections, and refuse new ones.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::OptionFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::address;

/// The port of every proxy. Each has an address of its own.
const PORT: u16 = 25_000;
/// The delay of a new proxy.
const DELAY: Duration = Duration::from_millis(5);
/// A lost packet is sent again after this time.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);
/// Every 100th chunk is lost.
const LOSE_EVERY: usize = 100;
const MAX_CHUNKS_UNDER_WAY: usize = 64;

/// A proxy to one node.
#[derive(Debug)]
pub struct FaultProxy {
    address: SocketAddr,
    link: Arc<Link>,
    /// Ends with the proxy.
    _work: JoinSet<()>,
}

/// The way to a node, with its faults.
#[derive(Debug)]
struct Link {
    upstream: SocketAddr,
    latency: watch::Sender<Duration>,
    refuses: watch::Sender<bool>,
    cuts: watch::Sender<()>,
    delay: watch::Sender<Duration>,
    blocked: watch::Sender<Vec<IpAddr>>,
    open: AtomicUsize,
    disturbed: AtomicUsize,
}

impl FaultProxy {
    /// A proxy to the node with this number, which need not run yet.
    #[must_use]
    pub fn to(number: u8) -> Self {
        Self::new(100 + number, (address::node(number), PORT).into())
    }

    /// A proxy to a server on loopback, without a delay, and the server's URL through it. A test can have
    /// one.
    #[must_use]
    pub fn to_server(port: u16, url: &str) -> (Self, String) {
        let direct = SocketAddr::from(([127, 0, 0, 1], port));
        let proxy = Self::new(100, direct);
        proxy.set_delay(Duration::ZERO);
        let url = url.replace(&direct.to_string(), &proxy.address.to_string());
        (proxy, url)
    }

    fn new(host: u8, upstream: SocketAddr) -> Self {
        let address = SocketAddr::from((address::loopback(host), PORT));
        let link = Arc::new(Link {
            upstream,
            latency: watch::Sender::default(),
            refuses: watch::Sender::new(false),
            cuts: watch::Sender::new(()),
            delay: watch::Sender::new(DELAY),
            blocked: watch::Sender::default(),
            open: AtomicUsize::new(0),
            disturbed: AtomicUsize::new(0),
        });

        let mut work = JoinSet::new();
        work.spawn(run(address, Arc::clone(&link)));
        Self { address, link, _work: work }
    }

    /// It listens here.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Ends all connections to the node; returns how many.
    pub fn drop_connections(&self) -> usize {
        let open = self.link.open.load(Ordering::SeqCst);
        self.link.cuts.send_replace(());
        open
    }

    /// Sets whether new connections are refused, as if the node's process had died.
    pub fn set_refusing(&self, refuses: bool) {
        self.link.refuses.send_replace(refuses);
    }

    /// Delays data by up to three times this, and loses some packets. With zero, it does neither.
    pub fn set_delay(&self, delay: Duration) {
        self.link.delay.send_replace(delay);
    }

    /// Makes all data arrive this much later in each direction, without limiting how much is under way.
    pub fn set_latency(&self, latency: Duration) {
        self.link.latency.send_replace(latency);
    }

    /// Lets nothing pass on the connections that the nodes with these numbers have opened. As with TCP, the
    /// data arrives late once the way is free again.
    pub fn set_blocked(&self, callers: &[u8]) {
        self.link.blocked.send_replace(callers.iter().map(|number| address::node(*number).into()).collect());
    }

    /// How many chunks of data it has delayed or held back so far.
    #[must_use]
    pub fn disturbed(&self) -> usize {
        self.link.disturbed.load(Ordering::SeqCst)
    }
}

async fn run(address: SocketAddr, link: Arc<Link>) {
    let mut refuses = link.refuses.subscribe();
    let mut connections = JoinSet::new();
    while refuses.wait_for(|refuses| !refuses).await.is_ok() {
        let Ok(listener) = TcpListener::bind(address).await else {
            tokio::time::sleep(DELAY).await;
            continue;
        };
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = refuses.wait_for(|refuses| *refuses) => break,
            };
            let Ok((near, caller)) = accepted else { break };

            let link = Arc::clone(&link);
            connections.spawn(async move {
                link.open.fetch_add(1, Ordering::SeqCst);
                // However it ends, both sides see it.
                let _ = link.connect(near, caller.ip()).await;
                link.open.fetch_sub(1, Ordering::SeqCst);
            });
            while connections.try_join_next().is_some() {}
        }
    }
}

impl Link {
    async fn connect(&self, near: TcpStream, caller: IpAddr) -> io::Result<()> {
        let mut cuts = self.cuts.subscribe();
        let far = TcpStream::connect(self.upstream).await?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;

        let (near_out, near_in) = near.into_split();
        let (far_out, far_in) = far.into_split();
        tokio::select! {
            ended = self.copy(near_out, far_in, caller) => ended,
            ended = self.copy(far_out, near_in, caller) => ended,
            _ = cuts.changed() => Ok(()),
        }
    }

    async fn copy(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf, caller: IpAddr) -> io::Result<()> {
        let (sender, mut under_way) = tokio::sync::mpsc::channel(MAX_CHUNKS_UNDER_WAY);
        let read = async move {
            let mut buffer = vec![0; 64 << 10];
            for part in 1_usize.. {
                let read = from.read(&mut buffer).await?;
                self.disturb(part, caller).await;
                let Some(bytes) = buffer.get(..read).filter(|bytes| !bytes.is_empty()) else { break };

                let latency = *self.latency.borrow();
                let arrival = (!latency.is_zero()).then(|| tokio::time::sleep(latency));
                sender.send((arrival, bytes.to_vec())).await.map_err(io::Error::other)?;
            }
            Ok(())
        };
        let write = async {
            while let Some((arrival, bytes)) = under_way.recv().await {
                OptionFuture::from(arrival).await;
                to.write_all(&bytes).await?;
            }
            Ok(())
        };
        tokio::try_join!(read, write).map(drop)
    }

    /// Returns when this part of a stream may pass.
    async fn disturb(&self, part: usize, caller: IpAddr) {
        if self.blocked.borrow().contains(&caller) {
            self.disturbed.fetch_add(1, Ordering::SeqCst);
            let _ = self.blocked.subscribe().wait_for(|blocked| !blocked.contains(&caller)).await;
        }

        let delay = *self.delay.borrow();
        if !delay.is_zero() {
            self.disturbed.fetch_add(1, Ordering::SeqCst);
            let times = u32::try_from(part % 4).unwrap_or_default();
            let is_lost = part.is_multiple_of(LOSE_EVERY);
            tokio::time::sleep(if is_lost { RETRANSMIT_DELAY } else { delay * times }).await;
        }
    }
}
