//! `skiff image`: images on their way to the nodes.

use clap::{Args, Subcommand};

use super::process::docker_host;

/// The verbs about images.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ImageCommand {
    /// Bring an image of this machine to the nodes, without a registry
    Load(LoadArgs),
}

/// `skiff image load`.
#[derive(Clone, Debug, Args)]
pub(crate) struct LoadArgs {
    /// A file that `docker save` made, - for standard input, or the name of an image that Docker has here
    #[arg(value_name = "FILE|NAME")]
    pub image: String,
    /// Only to this node; may be repeated [default: all that are ready]
    #[arg(long = "node", value_name = "NODE")]
    pub nodes: Vec<String>,
    /// The Docker Engine that has the image
    #[arg(long, default_value_t = docker_host(), value_name = "URL", env = "SKIFF_DOCKER_HOST")]
    pub docker_host: String,
}
