//! Arguments of the objects that `skiff create` makes without a manifest.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::VersionFormat;

/// Subcommands of `skiff create`.
#[derive(Clone, Debug, Subcommand)]
pub enum CreateKind {
    /// Create a namespace
    #[command(alias = "ns")]
    Namespace(NewObject),
    /// Create a ConfigMap from values and files
    #[command(alias = "cm")]
    Configmap(DataArgs),
    /// Create a Secret
    #[command(subcommand)]
    Secret(SecretKind),
    /// Create a Deployment with one container
    #[command(alias = "deploy")]
    Deployment {
        #[command(flatten)]
        new: NewObject,
        /// Image to run
        #[arg(long, value_name = "IMAGE")]
        image: String,
        /// Number of pods
        #[arg(short, long, value_name = "N", default_value_t = 1)]
        replicas: u32,
        /// Port on which the container listens
        #[arg(long, value_name = "PORT")]
        port: Option<u16>,
        /// Command that replaces the image's
        #[arg(last = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Give users a ClusterRole's permissions in one namespace
    Rolebinding(BindingArgs),
    /// Give users a ClusterRole's permissions in the whole cluster
    Clusterrolebinding(BindingArgs),
}

/// The role and the subjects of a binding.
#[derive(Clone, Debug, Args)]
pub struct BindingArgs {
    #[command(flatten)]
    pub new: NewObject,
    /// Role, such as view, edit or cluster-admin
    #[arg(long, value_name = "NAME")]
    pub clusterrole: String,
    /// User who gets the role; may be repeated
    #[arg(long = "user", value_name = "NAME", required_unless_present = "groups")]
    pub users: Vec<String>,
    /// Group that gets the role; may be repeated
    #[arg(long = "group", value_name = "NAME")]
    pub groups: Vec<String>,
}

/// Subcommands of `skiff create secret`.
#[derive(Clone, Debug, Subcommand)]
pub enum SecretKind {
    /// Create a Secret from values and files
    Generic {
        #[command(flatten)]
        data: DataArgs,
        /// Type of the Secret
        #[arg(long = "type", value_name = "TYPE", default_value = "Opaque")]
        type_: String,
    },
    /// Create a Secret with the login for a registry
    DockerRegistry {
        #[command(flatten)]
        new: NewObject,
        /// Registry
        #[arg(long, value_name = "HOST", default_value = skiff_api::image::DOCKER_HUB)]
        docker_server: String,
        /// User name
        #[arg(long, value_name = "NAME")]
        docker_username: String,
        /// Password or token
        #[arg(long, value_name = "TEXT")]
        docker_password: String,
    },
    /// Create a Secret with a certificate and its key
    Tls {
        #[command(flatten)]
        new: NewObject,
        /// Certificate chain, in PEM
        #[arg(long, value_name = "FILE")]
        cert: PathBuf,
        /// Private key, in PEM
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
    },
}

/// The arguments of every kind.
#[derive(Clone, Debug, Args)]
pub struct NewObject {
    /// Name of the object
    pub name: String,
    /// Print the object in this format
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}

/// The content of a ConfigMap or Secret.
#[derive(Clone, Debug, Args)]
pub struct DataArgs {
    #[command(flatten)]
    pub new: NewObject,
    /// Key and value; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub from_literal: Vec<String>,
    /// File, or directory of files; may be repeated
    #[arg(long, value_name = "[KEY=]PATH")]
    pub from_file: Vec<String>,
    /// File with lines of KEY=VALUE, in which quotes are part of the value; may be repeated
    #[arg(long, value_name = "FILE")]
    pub from_env_file: Vec<PathBuf>,
}
