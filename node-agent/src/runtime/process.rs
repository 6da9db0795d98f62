//! The streams of a process in a container, for exec and attach.

use std::pin::Pin;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use skiff_streams::{Output, Size};
use tokio::io::AsyncWrite;

use super::RuntimeFuture;

/// Sets the size of a terminal.
pub type Resize = Box<dyn Fn(Size) -> RuntimeFuture<'static, ()> + Send + Sync>;

/// A connection to a process. Dropping it closes stdin and, for an exec with a terminal, sends SIGHUP.
pub struct Process {
    /// The standard input, if it is connected.
    pub input: Option<Pin<Box<dyn AsyncWrite + Send>>>,
    /// The output, to be read up to [`Output::End`].
    pub output: BoxStream<'static, Output>,
    /// Completes when the process has exited. Docker discards its unread output shortly afterwards.
    pub exit: BoxFuture<'static, ()>,
    /// Resizes the terminal, if the process has one.
    pub terminal: Option<Resize>,
}
