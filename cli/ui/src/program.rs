//! Runs `skiff` commands as child processes, so that backups, restores and clones have one implementation. No shell is
//! involved.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;

use futures_util::{Stream, StreamExt as _, stream};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::Command;

/// The `skiff` binary, and the flags that make it act on the UI's cluster as the UI's user.
#[derive(Clone, Debug)]
pub struct Program {
    /// The binary.
    pub path: PathBuf,
    /// The connection flags.
    pub flags: Vec<OsString>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramError {
    #[error("cannot run skiff")]
    Run(#[from] io::Error),
    #[error("{0}")]
    Failed(String),
    #[error("the command's output is not JSON")]
    Output(#[from] serde_json::Error),
}

fn lines(pipe: Option<impl AsyncRead + Unpin + Send>) -> impl Stream<Item = String> + Send {
    stream::unfold(
        pipe.map(|pipe| BufReader::new(pipe).split(b'\n')),
        |lines| async move {
            let mut lines = lines?;
            let line = lines.next_segment().await.ok()??;
            Some((String::from_utf8_lossy(&line).into_owned(), Some(lines)))
        },
    )
}

impl Program {
    fn command(&self, words: &[String]) -> Command {
        let mut command = Command::new(&self.path);
        command
            .args(&self.flags)
            .args(words)
            .env_remove("SKIFF_NAMESPACE");
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Passes on each line of output, and returns whether the command succeeded.
    pub(crate) async fn run(
        &self,
        words: &[String],
        mut on_line: impl FnMut(String) + Send,
    ) -> Result<bool, ProgramError> {
        let mut child = self.command(words).spawn()?;
        let mut output = Box::pin(stream::select(
            lines(child.stdout.take()),
            lines(child.stderr.take()),
        ));
        while let Some(line) = output.next().await {
            on_line(line);
        }
        Ok(child.wait().await?.success())
    }

    /// The document that a command prints.
    pub(crate) async fn json(self, words: Vec<String>) -> Result<Value, ProgramError> {
        let output = self.command(&words).output().await?;
        if !output.status.success() {
            return Err(ProgramError::Failed(
                String::from_utf8_lossy(&output.stderr).trim().into(),
            ));
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}
