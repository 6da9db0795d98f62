//! Arguments of `skiff env`.

use clap::{Args, Subcommand};

use super::VersionFormat;

/// Arguments of `skiff env`.
#[derive(Clone, Debug, Args)]
pub struct EnvArgs {
    /// Project name [default: that of this directory, or the only one in the namespace]
    #[arg(short, long, global = true, value_name = "NAME", env = "COMPOSE_PROJECT_NAME")]
    pub project_name: Option<String>,
    #[command(subcommand)]
    pub command: EnvCommand,
}

/// The subcommands of `skiff env`.
#[derive(Clone, Debug, Subcommand)]
pub enum EnvCommand {
    /// Set variables for the next release; they rank above env files, and below the shell
    Set {
        /// NAME=VALUE, or one NAME whose value is on standard input [default: an env file on standard input]
        #[arg(value_name = "VARIABLE")]
        variables: Vec<String>,
    },
    /// Remove variables, so that the next release takes them from the files again
    Unset {
        /// Names of the variables
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
    /// List the variables, and whether they are in effect
    Ls {
        /// Also show their values
        #[arg(long)]
        values: bool,
        /// Output format
        #[arg(short, long, value_name = "FORMAT")]
        output: Option<VersionFormat>,
    },
}
