//! Waits for changes in a folder, as reported by the kernel.

use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::inotify;
use rustix::io::Errno;
use tokio::io::unix::AsyncFd;

/// Waits for changes in a folder.
#[derive(Debug)]
pub struct FolderWatcher {
    events: AsyncFd<OwnedFd>,
}

impl FolderWatcher {
    /// Starts to watch the folder.
    ///
    /// # Errors
    /// It cannot be watched.
    #[expect(deprecated, reason = "its successor is unsafe, and an owned descriptor stays valid anyway")]
    pub fn new(folder: &Path) -> std::io::Result<Self> {
        let events = inotify::init(inotify::CreateFlags::NONBLOCK | inotify::CreateFlags::CLOEXEC)?;
        let wanted =
            inotify::WatchFlags::CLOSE_WRITE | inotify::WatchFlags::MOVED_TO | inotify::WatchFlags::CREATE;
        inotify::add_watch(&events, folder, wanted)?;
        Ok(Self { events: AsyncFd::new(events)? })
    }

    /// Returns when the folder may have changed since the last call.
    ///
    /// # Errors
    /// The events cannot be read.
    pub async fn changed(&self) -> std::io::Result<()> {
        loop {
            let mut ready = self.events.readable().await?;
            let mut seen = false;
            let mut buffer = [MaybeUninit::uninit(); 4096];
            let mut events = inotify::Reader::new(self.events.get_ref(), &mut buffer);
            loop {
                match events.next() {
                    Ok(_) => seen = true,
                    Err(Errno::WOULDBLOCK) => break,
                    Err(Errno::INTR) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            ready.clear_ready();
            if seen {
                return Ok(());
            }
        }
    }
}
