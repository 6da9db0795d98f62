//! Node flags that control which host resources pods may use.

use clap::Args;
use skiff_node_agent::config::{Grants, PidsLimit};
use skiff_node_agent::host::devices::Device;

/// Flags shared by `dev` and `agent`.
#[derive(Clone, Debug, Args)]
pub(crate) struct GrantArgs {
    /// Maximum number of processes and threads per container; -1 for no limit
    #[arg(
        long,
        default_value_t,
        value_name = "N",
        env = "SKIFF_POD_PIDS_LIMIT",
        allow_hyphen_values = true
    )]
    pub pod_pids_limit: PidsLimit,
    /// Unsafe sysctls that pods may set, such as net.core.somaxconn or net.*; may be repeated
    #[arg(long, value_name = "NAME", env = "SKIFF_ALLOWED_UNSAFE_SYSCTLS", value_delimiter = ',')]
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Offer a device to pods as a resource, such as example.com/camera=/dev/video0 or nvidia.com/gpu=gpu:0; may be
    /// repeated
    #[arg(
        long = "device",
        value_name = "NAME=DEVICE",
        env = "SKIFF_DEVICE",
        value_delimiter = ','
    )]
    pub devices: Vec<Device>,
}

impl From<GrantArgs> for Grants {
    fn from(args: GrantArgs) -> Self {
        Self {
            pids_limit: args.pod_pids_limit,
            sysctls: args.allowed_unsafe_sysctls,
            devices: args.devices,
        }
    }
}
