//! The errors of a container runtime.

use std::error::Error;
use std::fmt;
use std::time::Duration;

/// The runtime operation that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RuntimeOperation {
    /// Connecting to Docker.
    Connect,
    /// Checking that Docker responds.
    Ping,
    /// Querying Docker's system information.
    Info,
    /// Listing containers.
    List,
    /// Loading the pause image.
    ImportPause,
    /// Creating the node's network.
    CreateNetwork,
    /// Creating a pod's sandbox.
    CreateSandbox,
    /// Starting a pod's sandbox.
    StartSandbox,
    /// Removing a pod's sandbox.
    RemoveSandbox,
    /// Creating a container.
    CreateContainer,
    /// Starting a container.
    StartContainer,
    /// Changing the resource limits of a running container.
    ResizeContainer,
    /// Pausing a container.
    PauseContainer,
    /// Stopping or signalling a container.
    StopContainer,
    /// Removing a container.
    RemoveContainer,
    /// Inspecting or listing images.
    InspectImage,
    /// Pulling an image.
    PullImage,
    /// Loading images from an archive.
    LoadImages,
    /// Removing an image.
    RemoveImage,
    /// Removing a driver's volume.
    RemoveVolume,
    /// Measuring the disk that holds images.
    Disk,
    /// Reading a container's log.
    Logs,
    /// Running a command in a container.
    Exec,
    /// Connecting to a port of a pod.
    Dial,
    /// Streaming Docker's events.
    Events,
}

impl fmt::Display for RuntimeOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connect => "connect to Docker",
            Self::Ping => "ping Docker",
            Self::Info => "get Docker's system information",
            Self::List => "list containers",
            Self::ImportPause => "import the pause image",
            Self::CreateNetwork => "create the node's network",
            Self::CreateSandbox => "create sandbox",
            Self::StartSandbox => "start sandbox",
            Self::RemoveSandbox => "remove sandbox",
            Self::CreateContainer => "create container",
            Self::StartContainer => "start container",
            Self::ResizeContainer => "resize container",
            Self::PauseContainer => "pause container",
            Self::StopContainer => "stop container",
            Self::RemoveContainer => "remove container",
            Self::InspectImage => "inspect image",
            Self::PullImage => "pull image",
            Self::LoadImages => "load images",
            Self::RemoveImage => "remove image",
            Self::RemoveVolume => "remove volume",
            Self::Disk => "check Docker's disk usage",
            Self::Logs => "read the log",
            Self::Exec => "run a command",
            Self::Dial => "connect to localhost in the pod",
            Self::Events => "follow Docker's events",
        })
    }
}

/// Why a runtime call failed.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// Docker is unreachable. Nothing was done, and other calls will also fail until it is back.
    #[error("{step}: Docker is not responding")]
    Unreachable {
        /// The failed operation.
        step: RuntimeOperation,
        /// The underlying error.
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
    /// Docker did not respond in time. The operation may still complete.
    #[error("{step}: timed out after {after:?}")]
    TimedOut {
        /// The failed operation.
        step: RuntimeOperation,
        /// The timeout that expired.
        after: Duration,
    },
    /// The image to run is not on this machine.
    #[error("image {image:?} is not on this machine")]
    ImageMissing {
        /// The image's name.
        image: String,
    },
    /// The image name is invalid (`InvalidImageName`).
    #[error("{image:?} is not a valid image name")]
    ImageName {
        /// The invalid name.
        image: String,
    },
    /// The image could not be pulled (`ErrImagePull`).
    #[error("{message}")]
    Pull {
        /// The image's name.
        image: String,
        /// The error message of Docker or the registry.
        message: String,
    },
    /// A container of that name exists already.
    #[error("{step}: the name {name:?} is already in use")]
    NameTaken {
        /// The failed operation.
        step: RuntimeOperation,
        /// The conflicting name.
        name: String,
    },
    /// The container does not exist, or its state does not allow the operation.
    #[error("{step}: {id} is stopped or removed: {message}")]
    Gone {
        /// The failed operation.
        step: RuntimeOperation,
        /// The container's ID.
        id: String,
        /// Docker's error message.
        message: String,
    },
    /// The node's pod network has not been created yet.
    #[error("the node's pod network is not ready yet")]
    NoNetwork,
    /// A host port is in use, or its address is not this machine's.
    #[error("cannot open the host port {port}")]
    HostPort {
        /// The port's number.
        port: u16,
        /// The kernel's error.
        #[source]
        source: std::io::Error,
    },
    /// Docker rejected the request (`CreateContainerError` or `RunContainerError`, depending on the step).
    #[error("{message}")]
    Refused {
        /// The failed operation.
        step: RuntimeOperation,
        /// Docker's error message.
        message: String,
    },
    /// Docker's response or files could not be read.
    #[error("{step}: cannot read data from Docker")]
    Unreadable {
        /// The failed operation.
        step: RuntimeOperation,
        /// The underlying error.
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
}

impl RuntimeError {
    /// The failed operation.
    #[must_use]
    pub const fn step(&self) -> RuntimeOperation {
        match self {
            Self::Unreachable { step, .. }
            | Self::TimedOut { step, .. }
            | Self::NameTaken { step, .. }
            | Self::Gone { step, .. }
            | Self::Refused { step, .. }
            | Self::Unreadable { step, .. } => *step,
            Self::ImageMissing { .. } => RuntimeOperation::CreateContainer,
            Self::NoNetwork | Self::HostPort { .. } => RuntimeOperation::CreateSandbox,
            Self::ImageName { .. } => RuntimeOperation::InspectImage,
            Self::Pull { .. } => RuntimeOperation::PullImage,
        }
    }
}
