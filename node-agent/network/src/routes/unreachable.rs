//! The reasons why another node's pods get no route.

use std::net::IpAddr;
use std::sync::Arc;

use super::Mac;
use crate::catalog::Cidr;

#[derive(Debug, thiserror::Error)]
pub(super) enum Unreachable {
    #[error("the node has not published the MAC address of its VXLAN device yet")]
    NoMac,
    #[error(
        "the node's VXLAN MAC address {mac} is not the one derived from its IP address {address}"
    )]
    ForeignMac { mac: Mac, address: IpAddr },
    #[error("another node already uses the VXLAN MAC address {0}")]
    MacTaken(Mac),
    #[error("the node has not published a valid WireGuard key")]
    NoKey,
    #[error("another node has the same WireGuard key")]
    KeyTaken,
    #[error(
        "only one of the two nodes uses WireGuard; start the agent of {0} with --network wireguard"
    )]
    Unencrypted(Arc<str>),
    #[error("this node has no pod CIDR yet")]
    NoOwnRange,
    #[error("the node's pod CIDR {range} is outside the cluster's pod CIDR {pods}")]
    RangeOutside { range: Cidr, pods: Cidr },
    #[error("the node's pod CIDR {0} overlaps that of another node")]
    RangeTaken(Cidr),
    #[error("{0} is not a valid node address")]
    InvalidAddress(IpAddr),
    #[error("node {0} uses only direct routes, but the other node uses only VXLAN")]
    ModesDiffer(Arc<str>),
    #[error(
        "{address} is not on a link shared with this node, and node {refusing} does not use VXLAN"
    )]
    NoSharedLink { address: IpAddr, refusing: Arc<str> },
}
