//! Arguments of `skiff image`.

use clap::{Args, Subcommand};

/// Subcommands of `skiff image`.
#[derive(Clone, Debug, Subcommand)]
pub enum ImageCommand {
    /// Copy local images to the cluster, without a registry; only missing layers are sent
    Load(LoadArgs),
    /// List the loaded images, and the nodes that keep a copy
    Ls {
        /// Output format
        #[arg(short, long, value_enum, value_name = "FORMAT")]
        output: Option<super::VersionFormat>,
    },
    /// Remove loaded images from the cluster
    Rm {
        /// Names of the images
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Also remove an image that a workload uses or can be rolled back to
        #[arg(short, long)]
        force: bool,
    },
}

/// Arguments of `skiff image load`.
#[derive(Clone, Debug, Args)]
pub struct LoadArgs {
    /// Archive from `docker save`, - for standard input, or the name of a local Docker image
    #[arg(value_name = "FILE|NAME", required = true)]
    pub images: Vec<String>,
    /// Node to load the image onto; may be repeated [default: all ready nodes]
    #[arg(long = "node", value_name = "NODE")]
    pub nodes: Vec<String>,
    /// Docker daemon to read the image from; without this flag, that of a selected Docker context comes first
    #[arg(long, default_value_t = docker_host(), value_name = "URL", env = "SKIFF_DOCKER_HOST")]
    pub docker_host: String,
}

/// The Docker address that the `docker` CLI would use: `$DOCKER_HOST`, or the default socket.
pub fn docker_host() -> String {
    let named = std::env::var("DOCKER_HOST").ok().filter(|url| !url.is_empty());
    named.unwrap_or_else(|| "unix:///var/run/docker.sock".to_owned())
}
