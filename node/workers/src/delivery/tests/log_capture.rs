//! What a worker logs during a test.

use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::Dispatch;
use tracing::subscriber::DefaultGuard;

#[derive(Clone, Default)]
struct LogBuffer(Arc<Mutex<Vec<u8>>>);

impl Write for LogBuffer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Keeps the lines that this thread logs until it is dropped.
pub(crate) struct LogCapture {
    lines: LogBuffer,
    _here: DefaultGuard,
    /// With only one subscriber, a test on another thread could switch off lines for this one as well.
    _second: Dispatch,
}

impl LogCapture {
    pub(crate) fn start() -> Self {
        let lines = LogBuffer::default();
        let writer = lines.clone();
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
        let here = tracing::subscriber::set_default(subscriber);
        Self { lines, _here: here, _second: Dispatch::new(tracing_subscriber::registry()) }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.lines.0.lock().clone()).unwrap()
    }
}
