//! Flags that enable the gateway.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use skiff_gateway::route::AddressRules;
use skiff_gateway::{Config, Listen};

/// Gateway flags of `dev`, `server` and `agent`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct GatewayArgs {
    /// Run the Ingress gateway on ports 80 and 443, or on the addresses in --gateway=HTTP_ADDR[,HTTPS_ADDR]
    #[arg(long, help_heading = "Gateway", value_name = "ADDR", num_args = 0..=1, require_equals = true,
        default_missing_value = "", env = "SKIFF_GATEWAY")]
    pub gateway: Option<Listen>,
    /// Address of the gateway's /metrics and /status endpoints, which respond only to clients on this machine
    #[arg(
        long,
        help_heading = "Gateway",
        value_name = "ADDR:PORT",
        requires = "gateway",
        env = "SKIFF_GATEWAY_ADMIN"
    )]
    pub gateway_admin: Option<SocketAddr>,
    /// Write a JSON access log to this file, one line per request; - for standard output
    #[arg(
        long,
        help_heading = "Gateway",
        value_name = "FILE",
        requires = "gateway",
        env = "SKIFF_GATEWAY_ACCESS_LOG"
    )]
    pub gateway_access_log: Option<PathBuf>,
    /// Address ranges of a CDN or load balancer whose X-Forwarded-For and X-Forwarded-Proto the gateway accepts
    #[arg(
        long,
        help_heading = "Gateway",
        value_name = "CIDR",
        value_delimiter = ',',
        env = "SKIFF_GATEWAY_TRUSTED_PROXIES"
    )]
    pub gateway_trusted_proxies: Vec<AddressRules>,
    /// Expect the PROXY protocol, version 1 or 2, on connections from --gateway-trusted-proxies
    #[arg(
        long,
        help_heading = "Gateway",
        requires = "gateway_trusted_proxies",
        env = "SKIFF_GATEWAY_PROXY_PROTOCOL"
    )]
    pub gateway_proxy_protocol: bool,
}

impl GatewayArgs {
    /// The gateway config for the host `name`, if `--gateway` was given.
    pub(crate) fn config(&self, name: &str) -> Option<Config> {
        let mut config = Config::new(name.to_owned(), self.gateway?);
        config.admin = self.gateway_admin;
        config.access_log.clone_from(&self.gateway_access_log);
        for range in &self.gateway_trusted_proxies {
            config.proxies.ranges.extend(range);
        }
        config.proxies.use_proxy_protocol = self.gateway_proxy_protocol;
        Some(config)
    }
}
