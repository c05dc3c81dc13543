//! Usage per IPv6 network. A promotion with `ipv6_prefix` counts all addresses of a network as one.
//!
//! Invariant: a promotion's entries use the prefix in `Derived::ipv6_prefix`. That is the prefix in
//! its terms, or one that was just removed (see `removed_limits`). A network's units are the sum
//! over all orders from its addresses that count towards limits.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use super::orders::Line;
use crate::erasure::known_ip;
use crate::shard::{Shard, ip_bytes, ip_of};

/// Usage by promotion and IPv6 network.
#[derive(Debug, Clone, Default)]
pub(crate) struct Networks {
    by_promotion: BTreeMap<u32, BTreeMap<Ipv6Addr, NetworkUsage>>,
    len: usize,
}

impl Networks {
    /// The number of networks, summed over all promotions.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    fn get(&self, promotion: u32, network: Ipv6Addr) -> Option<&NetworkUsage> {
        self.by_promotion.get(&promotion)?.get(&network)
    }
}

/// The usage of one promotion by the addresses of one network.
#[derive(Debug, Clone, Default)]
struct NetworkUsage {
    /// The total units of these addresses.
    units: u32,
    /// Their slots in the table of IP usage.
    ips: BTreeSet<u32>,
}

/// The network of an address, or `None` if the address is counted alone.
pub(crate) fn network_of(ip: IpAddr, ipv6_prefix: Option<u8>) -> Option<Ipv6Addr> {
    let prefix = ipv6_prefix?;
    let IpAddr::V6(ip) = known_ip(ip)? else {
        return None;
    };
    let mask = u128::MAX.checked_shl(128 - u32::from(prefix));
    let is_shorter = prefix < 128;
    is_shorter.then(|| Ipv6Addr::from_bits(ip.to_bits() & mask.unwrap_or(0)))
}

impl Shard {
    /// Adds units of a line to the usage of its pin and IP address, or subtracts them.
    pub(crate) fn count_units(&mut self, line: Line, units: u32, add: bool) {
        if add {
            self.pins.add(line.pin, units);
            self.ips.add(line.ip, units);
        } else {
            self.pins.subtract(line.pin, units);
            self.ips.subtract(line.ip, units);
        }
        let prefix = self.promotions.derived(line.promotion).ipv6_prefix;
        if prefix.is_some() && units > 0 {
            let ip = ip_of(self.ips.key(&self.texts, line.ip));
            if let Some(network) = network_of(ip, prefix) {
                self.count_in_network((line.promotion, network), line.ip, units, add);
            }
        }
    }

    /// Adds units to a network, or subtracts them. `ip` is the usage slot of the address.
    fn count_in_network(&mut self, of: (u32, Ipv6Addr), ip: u32, units: u32, add: bool) {
        let networks = self.networks.by_promotion.entry(of.0).or_default();
        let network = networks.entry(of.1).or_insert_with(|| {
            self.networks.len += 1;
            NetworkUsage::default()
        });
        if add {
            network.units = network.units.wrapping_add(units);
            network.ips.insert(ip);
            self.register_network(of.0, of.1);
            return;
        }
        network.units = network.units.wrapping_sub(units);
        if self.ips.used(Some(ip)).0 == 0 {
            network.ips.remove(&ip);
        }
        if network.units == 0 {
            networks.remove(&of.1);
            self.networks.len -= 1;
            if networks.is_empty() {
                self.networks.by_promotion.remove(&of.0);
            }
        }
    }

    /// The units that count towards a promotion's limit for this address. If the promotion groups
    /// the address into a network, the units of the whole network are returned.
    pub(crate) fn units_from(&self, promotion: u32, ip: IpAddr) -> u32 {
        match self.network_from(promotion, ip) {
            Some(network) => {
                let network = self.networks.get(promotion, network);
                network.map_or(0, |network| network.units)
            }
            None => self.ips.used(self.ip_entry(promotion, ip)).0,
        }
    }

    /// Returns slots in the IP usage table: this address's slot, or those of its whole network if
    /// the promotion groups it by `ipv6_prefix`.
    pub(crate) fn entries_from(&self, promotion: u32, ip: IpAddr) -> impl Iterator<Item = u32> {
        let network = self.network_from(promotion, ip);
        let alone = match network {
            Some(_) => None,
            None => self.ip_entry(promotion, ip),
        };
        let together = network.and_then(|network| self.networks.get(promotion, network));
        let together = together.into_iter().flat_map(|network| &network.ips);
        together.copied().chain(alone)
    }

    /// The network of this address under a promotion's limits, or `None` if it is counted alone.
    fn network_from(&self, promotion: u32, ip: IpAddr) -> Option<Ipv6Addr> {
        let limits = &self.promotions[promotion as usize].terms.limits;
        network_of(ip, limits.ipv6_prefix)
    }

    /// The address that a promotion's limits use for `ip`: its network address, or `ip` itself.
    pub(crate) fn counted_ip(&self, promotion: u32, ip: IpAddr) -> IpAddr {
        self.network_from(promotion, ip).map_or(ip, IpAddr::V6)
    }

    fn ip_entry(&self, promotion: u32, ip: IpAddr) -> Option<u32> {
        let (bytes, length) = ip_bytes(ip);
        let bytes = &bytes[..length];
        self.ips.entry(&self.hasher, &self.texts, promotion, bytes)
    }

    /// Counts a promotion's networks by another prefix. `None` frees the table. Counting reads the
    /// promotion's orders or the shard's addresses, whichever are fewer. See `ORDERS_INDEXED_MAX`.
    pub(crate) fn recount_networks(&mut self, promotion: u32, prefix: Option<u8>) {
        let counted_by = &mut self.promotions.derived_mut(promotion).ipv6_prefix;
        if std::mem::replace(counted_by, prefix) == prefix {
            return;
        }
        let old = self.networks.by_promotion.remove(&promotion);
        self.networks.len -= old.as_ref().map_or(0, BTreeMap::len);
        self.discard(old);
        if prefix.is_none() {
            return;
        }
        let entries: BTreeSet<u32> = if self.promotions.order_count(promotion) <= self.ips.len() {
            let slots = self.promotions.orders(promotion).iter();
            let slots = slots.filter(|slot| !self.orders.get(*slot).tombstone());
            slots.map(|slot| self.line_of(slot, promotion).ip).collect()
        } else {
            let all = self.ips.iter(&self.texts);
            all.filter_map(|(entry, of, ..)| (of == promotion).then_some(entry))
                .collect()
        };
        let usage = |entry| {
            let network = network_of(ip_of(self.ips.key(&self.texts, entry)), prefix)?;
            let (units, _) = self.ips.used(Some(entry));
            (units > 0).then_some((network, entry, units))
        };
        let counted: Vec<_> = entries.into_iter().filter_map(usage).collect();
        for (network, entry, units) in counted {
            self.count_in_network((promotion, network), entry, units, true);
        }
    }
}
