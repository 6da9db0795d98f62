//! Where the servers of a test cluster run.

use std::process::Command;

use super::network::{self, SERVICES, free_address};
use crate::hosts::Hosts;
use crate::skiff;
use crate::slowdisk::SlowDisk;

/// The environment in which a cluster's servers run.
pub(super) enum ServerEnvironment {
    /// This machine, with its normal disk.
    Here,
    /// A separate simulated host for each server.
    Hosts(Hosts),
    /// This machine, with a simulated slow disk.
    SlowDisk(SlowDisk),
}

impl ServerEnvironment {
    /// A listen address for server `number`.
    pub(super) fn address(&self, number: usize) -> String {
        match self {
            Self::Here | Self::SlowDisk(_) => free_address(),
            Self::Hosts(hosts) => format!("{}:6443", hosts.address(number)),
        }
    }

    pub(super) fn service_range(&self) -> String {
        match self {
            Self::Here | Self::SlowDisk(_) => network::free_service_range(),
            Self::Hosts(_) => SERVICES.to_owned(),
        }
    }

    /// The `skiff` command for server `number`, without arguments.
    pub(super) fn command(&self, number: usize) -> Command {
        let binary = skiff::binary();
        match self {
            Self::Here => Command::new(binary),
            Self::Hosts(hosts) => hosts.command(number, &binary),
            Self::SlowDisk(disk) => {
                let mut command = Command::new(binary);
                command.envs(disk.env());
                command
            }
        }
    }
}
