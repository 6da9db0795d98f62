//! The list in which a node publishes the peers that it has reached over a direct route. Pure.

use std::fmt;

use ipnet::IpNet;

use super::Cidr;

/// The text of an empty list.
const NONE: &str = "none";

/// The pod ranges of those peers. Adjacent ranges are merged, so the list stays short in a large cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirectRanges(Vec<Cidr>);

impl DirectRanges {
    /// The type of the list's entry in a Node's `status.addresses`. Older agents overwrite those addresses, so the
    /// entry also shows that the running agent routes by such lists.
    pub const ADDRESS_TYPE: &str = "PodNetworkDirect";

    /// Reads the text that `Display` writes. Anything that is not a range is ignored.
    #[must_use]
    pub fn read(text: &str) -> Self {
        let ranges = text.split(',').filter_map(|range| range.parse().ok());
        Self(ranges.collect())
    }

    /// Whether the list includes this pod range.
    #[must_use]
    pub fn covers(&self, range: Cidr) -> bool {
        self.0.iter().any(|listed| listed.covers(&range))
    }
}

impl FromIterator<Cidr> for DirectRanges {
    fn from_iter<I: IntoIterator<Item = Cidr>>(ranges: I) -> Self {
        let ranges = ranges.into_iter();
        let nets = ranges.filter_map(|range| IpNet::new(range.address, range.prefix).ok());
        let ranges = IpNet::aggregate(&nets.collect())
            .into_iter()
            .map(|net| Cidr::new(net.network(), net.prefix_len()));
        Self(ranges.collect())
    }
}

impl fmt::Display for DirectRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str(NONE);
        }
        let ranges: Vec<String> = self.0.iter().map(Cidr::to_string).collect();
        f.write_str(&ranges.join(","))
    }
}
