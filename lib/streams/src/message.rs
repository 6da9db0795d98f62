//! The messages of a session, and their encoding in Kubernetes' channel protocol as a channel number and data.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The version of the channel protocol that added exit codes.
pub const V4: &str = "v4.channel.k8s.io";
/// [`V4`] plus a message that signals the end of input.
pub const V5: &str = "v5.channel.k8s.io";

/// The channel numbers.
pub mod channel {
    /// Standard input.
    pub const STDIN: u8 = 0;
    /// Standard output.
    pub const STDOUT: u8 = 1;
    /// Standard error.
    pub const STDERR: u8 = 2;
    /// The `Status` that ends a session.
    pub const STATUS: u8 = 3;
    /// Terminal size changes.
    pub const RESIZE: u8 = 4;
    /// Closes a channel. The data is that channel's number.
    pub const CLOSE: u8 = 255;
}

/// The part of a pod that a session is connected to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SessionTarget {
    /// A process in a container.
    Process {
        /// The container's name.
        container: String,
        /// The command to start; `None` attaches to the container's main process.
        command: Option<Vec<String>>,
        /// The streams that the client requested.
        stdio: Stdio,
        /// What the command does not inherit from its container.
        #[serde(default)]
        overrides: Overrides,
    },
    /// A TCP port. Data from the port is sent as [`Output::Stdout`].
    Port(u16),
}

/// The settings of `docker exec` that Kubernetes lacks. Only the container of a Compose service accepts them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overrides {
    /// `USER` or `USER:GROUP`.
    pub user: Option<String>,
    /// The working directory.
    pub workdir: Option<String>,
    /// Further variables, each as `NAME=VALUE`.
    pub env: Vec<String>,
}

/// The standard streams that a client requests for a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields are those of Kubernetes' exec and attach options")]
pub struct Stdio {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

/// The size of a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Size {
    /// Columns.
    #[serde(alias = "width")]
    pub width: u16,
    /// Rows.
    #[serde(alias = "height")]
    pub height: u16,
}

/// A message to the pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Bytes for the standard input or the port.
    Data(Bytes),
    /// The end of input. Output continues.
    Eof,
    /// The terminal was resized.
    Resize(Size),
}

/// A message from the pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Bytes from the standard output, the terminal or the port.
    Stdout(Bytes),
    /// Bytes from the standard error.
    Stderr(Bytes),
    /// The final message, with the session's result.
    End(End),
}

/// How a session ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The exit code of the command; 0 for attach and for ports.
    Exited(u8),
    /// The session failed, for this reason.
    Failed(String),
}

impl Input {
    /// Encodes the message as a channel number and data.
    #[must_use]
    pub fn encode(self) -> (u8, Bytes) {
        match self {
            Self::Data(data) => (channel::STDIN, data),
            Self::Eof => (channel::CLOSE, Bytes::from_static(&[channel::STDIN])),
            Self::Resize(size) => (channel::RESIZE, json!(size).to_string().into()),
        }
    }

    /// Decodes a message; `None` if it is not a valid input message.
    #[must_use]
    pub fn decode((channel, data): (u8, Bytes)) -> Option<Self> {
        match channel {
            channel::STDIN => Some(Self::Data(data)),
            channel::CLOSE if *data == [channel::STDIN] => Some(Self::Eof),
            channel::RESIZE => serde_json::from_slice(&data).ok().map(Self::Resize),
            _ => None,
        }
    }
}

impl Output {
    /// Encodes the message as a channel number and data.
    #[must_use]
    pub fn encode(self) -> (u8, Bytes) {
        match self {
            Self::Stdout(data) => (channel::STDOUT, data),
            Self::Stderr(data) => (channel::STDERR, data),
            Self::End(end) => (channel::STATUS, end.status().to_string().into()),
        }
    }

    /// Decodes a message; `None` if it is not a valid output message.
    #[must_use]
    pub fn decode((channel, data): (u8, Bytes)) -> Option<Self> {
        match channel {
            channel::STDOUT => Some(Self::Stdout(data)),
            channel::STDERR => Some(Self::Stderr(data)),
            channel::STATUS => End::read(&serde_json::from_slice(&data).ok()?).map(Self::End),
            _ => None,
        }
    }
}

impl End {
    fn status(&self) -> Value {
        match self {
            Self::Exited(0) => json!({"metadata": {}, "status": "Success"}),
            Self::Exited(code) => json!({
                "metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
                "message": format!("command terminated with non-zero exit code: {code}"),
                "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
            }),
            Self::Failed(why) => json!({
                "metadata": {}, "status": "Failure", "reason": "InternalError", "code": 500,
                "message": why, "details": {"causes": [{"message": why}]},
            }),
        }
    }

    fn read(status: &Value) -> Option<Self> {
        let text = |pointer| status.pointer(pointer)?.as_str();
        Some(match (text("/status")?, text("/reason")) {
            ("Success", _) => Self::Exited(0),
            (_, Some("NonZeroExitCode")) => {
                Self::Exited(text("/details/causes/0/message")?.parse().ok()?)
            }
            _ => Self::Failed(text("/message")?.to_owned()),
        })
    }
}
