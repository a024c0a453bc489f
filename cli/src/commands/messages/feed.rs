//! Reads and prepares the messages of a file on a thread of its own, because a read from a pipe can block for
//! ever.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::mpsc;

use super::file::{Entry, MessageReader};
use super::prepare::{MessagePreparer, PreparedMessage};
use crate::Failure;

/// How many messages are read ahead. Each may have several megabytes.
const READ_AHEAD: usize = 32;

/// A line, with its message or why it has none.
pub(super) type FeedItem = (u64, Result<PreparedMessage, String>);

/// Input that fails once it is stopped. What was read before still reaches the receiver, except for an
/// incomplete line.
struct StoppableInput {
    input: Box<dyn Read + Send>,
    is_stopped: Arc<AtomicBool>,
}

impl Read for StoppableInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_stopped.load(Ordering::Relaxed) {
            return Err(io::Error::other("interrupted"));
        }
        self.input.read(buffer)
    }
}

/// Starts to read. A failure is the last item.
pub(super) fn spawn(
    input: Box<dyn Read + Send>,
    mut preparer: MessagePreparer,
    is_stopped: Arc<AtomicBool>,
) -> mpsc::Receiver<Result<FeedItem, Failure>> {
    let (sender, receiver) = mpsc::channel(READ_AHEAD);
    std::thread::spawn(move || {
        let read = MessageReader::open(StoppableInput { input, is_stopped }).and_then(|mut reader| {
            while let Some(Entry { line, text }) = reader.next().map_err(Failure::failed)? {
                if sender.blocking_send(Ok((line, text.and_then(|text| preparer.prepare(&text))))).is_err() {
                    break;
                }
            }
            Ok(())
        });
        if let Err(failure) = read {
            // Without a receiver, the command has already failed.
            let _ = sender.blocking_send(Err(failure));
        }
    });
    receiver
}
