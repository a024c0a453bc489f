//! A connection between the store and its server that can be cut at the worst moment.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// What the proxy does from now on.
#[derive(Default)]
struct FaultPlan {
    /// After a statement that contains this, the proxy closes both connections instead of passing on the
    /// answer.
    needle: Mutex<Option<Vec<u8>>>,
    /// Does not pass on the statement either.
    swallow: AtomicBool,
    /// Refuses new connections after that.
    stay_down: AtomicBool,
    /// Existing connections are closed, and new ones are closed at once.
    down: watch::Sender<bool>,
    /// Nothing passes, but connections stay open.
    stalled: watch::Sender<bool>,
    cuts: AtomicU32,
}

impl FaultPlan {
    /// Whether `sent` contains the needle, which is found only once.
    fn matches(&self, sent: &[u8]) -> bool {
        let mut needle = self.needle.lock();
        let found =
            needle.as_ref().is_some_and(|needle| sent.windows(needle.len()).any(|part| part == needle));
        if found {
            *needle = None;
        }
        found
    }
}

pub(crate) struct Proxy {
    url: String,
    plan: Arc<FaultPlan>,
    running: JoinHandle<()>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.running.abort();
    }
}

impl Proxy {
    /// Starts a proxy in front of the server in `url`.
    pub(crate) async fn start(url: &str) -> Self {
        let (head, rest) = url.split_once('@').unwrap();
        let (server, database) = rest.split_once('/').unwrap();
        let server: SocketAddr = server.parse().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{head}@{}/{database}", listener.local_addr().unwrap());
        let plan = Arc::new(FaultPlan::default());
        #[expect(clippy::disallowed_methods, reason = "the test is the lifecycle")]
        let running = tokio::spawn(serve(listener, server, Arc::clone(&plan)));
        Self { url, plan, running }
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Closes the connection when the server answers the next statement that contains `needle`. With
    /// `stay_down`, refuses new connections after that.
    pub(crate) fn cut_response_to(&self, needle: &str, stay_down: bool) {
        self.plan.stay_down.store(stay_down, Ordering::SeqCst);
        *self.plan.needle.lock() = Some(needle.as_bytes().to_vec());
    }

    /// Closes the connection before the next statement that contains `needle` reaches the server. Refuses new
    /// connections after that.
    pub(crate) fn cut_before(&self, needle: &str) {
        self.plan.swallow.store(true, Ordering::SeqCst);
        self.cut_response_to(needle, true);
    }

    pub(crate) fn set_down(&self, down: bool) {
        self.plan.down.send_replace(down);
    }

    /// Lets nothing pass, like a network that loses every packet.
    pub(crate) fn set_stalled(&self, stalled: bool) {
        self.plan.stalled.send_replace(stalled);
    }

    /// How many answers were cut off.
    pub(crate) fn cuts(&self) -> u32 {
        self.plan.cuts.load(Ordering::SeqCst)
    }
}

async fn serve(listener: TcpListener, server: SocketAddr, plan: Arc<FaultPlan>) {
    while let Ok((client, _)) = listener.accept().await {
        if *plan.down.borrow() {
            continue;
        }
        #[expect(clippy::disallowed_methods, reason = "the test is the lifecycle")]
        tokio::spawn(forward(client, server, Arc::clone(&plan)));
    }
}

async fn wait_until_down(down: &mut watch::Receiver<bool>) {
    let _ = down.wait_for(|down| *down).await;
}

async fn forward(mut client: TcpStream, server: SocketAddr, plan: Arc<FaultPlan>) {
    let Ok(mut server) = TcpStream::connect(server).await else { return };
    let mut asked = vec![0; 64 << 10];
    let mut answered = vec![0; 64 << 10];
    let mut doomed = false;
    let mut down = plan.down.subscribe();
    let mut stalled = plan.stalled.subscribe();
    loop {
        let passes = !*stalled.borrow_and_update();
        tokio::select! {
            () = wait_until_down(&mut down) => return,
            _ = stalled.changed() => {}
            read = client.read(&mut asked), if passes => match read {
                Ok(count) if count > 0 => {
                    doomed |= plan.matches(&asked[..count]);
                    if doomed && plan.swallow.load(Ordering::SeqCst) {
                        plan.down.send_replace(true);
                        return;
                    }
                    if server.write_all(&asked[..count]).await.is_err() {
                        return;
                    }
                }
                _ => return,
            },
            read = server.read(&mut answered), if passes => match read {
                Ok(count) if count > 0 => {
                    if doomed {
                        plan.down.send_replace(plan.stay_down.load(Ordering::SeqCst));
                        plan.cuts.fetch_add(1, Ordering::SeqCst);
                        return;
                    }
                    if client.write_all(&answered[..count]).await.is_err() {
                        return;
                    }
                }
                _ => return,
            },
        }
    }
}
