//! Usage per IPv6 network. A promotion with `ipv6_prefix` counts all addresses of a network as one.
//!
//! Invariant: a promotion's networks are counted by the prefix in its terms, or by one that was
//! just removed (see `removed_limits`). A network's units are the sum over all orders from its
//! addresses that count towards limits.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use super::{Buyers, ip_bytes, stored_ip};
use crate::log::erasure::known_ip;
use crate::shard::state::discarded::Discards;
use crate::shard::state::numbers::{OrderSlot, PromotionNumber, UsageSlot};
use crate::shard::state::orders::Orders;
use crate::shard::state::promotions::Promotions;

/// The bytes for one network: its share of a tree node, and an address set of the minimum size.
const NETWORK_BYTES: usize = 160;

/// Usage by promotion and IPv6 network.
#[derive(Debug, Clone, Default)]
pub(crate) struct Networks {
    by_promotion: BTreeMap<PromotionNumber, PromotionNetworks>,
    len: usize,
}

#[derive(Debug, Clone)]
struct PromotionNetworks {
    prefix: u8,
    usage: BTreeMap<Ipv6Addr, NetworkUsage>,
}

impl Networks {
    /// Whether any promotion counts networks.
    pub(super) fn is_used(&self) -> bool {
        !self.by_promotion.is_empty()
    }

    /// The prefix by which a promotion's networks are counted.
    pub(super) fn prefix(&self, promotion: PromotionNumber) -> Option<u8> {
        Some(self.by_promotion.get(&promotion)?.prefix)
    }

    pub(super) fn bytes(&self) -> usize {
        self.len * NETWORK_BYTES
    }

    /// The number of networks, summed over all promotions.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    fn get(&self, promotion: PromotionNumber, network: Ipv6Addr) -> Option<&NetworkUsage> {
        self.by_promotion.get(&promotion)?.usage.get(&network)
    }
}

/// The usage of one promotion by the addresses of one network.
#[derive(Debug, Clone, Default)]
struct NetworkUsage {
    /// The total units of these addresses.
    units: u32,
    /// Their slots in the table of IP usage.
    ips: BTreeSet<UsageSlot>,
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

impl Buyers {
    /// The units that count towards a promotion's limit for this address. If the promotion's
    /// `prefix` groups the address into a network, these are the units of the whole network.
    pub(crate) fn units_from(
        &self,
        promotion: PromotionNumber,
        ip: IpAddr,
        prefix: Option<u8>,
    ) -> u32 {
        match network_of(ip, prefix) {
            Some(network) => {
                self.networks.get(promotion, network).map_or(0, |network| network.units)
            }
            None => self.of_ip(promotion, ip).map_or(0, |ip| self.ips.units(ip)),
        }
    }

    /// The recent orders of the addresses that [`Buyers::units_from`] sums up.
    pub(crate) fn orders_from(
        &self,
        promotion: PromotionNumber,
        ip: IpAddr,
        prefix: Option<u8>,
        orders: &Orders,
    ) -> impl Iterator<Item = OrderSlot> {
        let (network_usage, single_ip) = match network_of(ip, prefix) {
            Some(network) => (self.networks.get(promotion, network), None),
            None => (None, self.of_ip(promotion, ip)),
        };
        network_usage
            .into_iter()
            .flat_map(|network| &network.ips)
            .copied()
            .chain(single_ip)
            .flat_map(|ip| self.orders_of_ip(ip, orders))
    }

    fn of_ip(&self, promotion: PromotionNumber, ip: IpAddr) -> Option<UsageSlot> {
        let (bytes, length) = ip_bytes(ip);
        self.ips.entry(promotion, &bytes[..length])
    }

    /// If an address belongs to a counted network, adds units to that network, or subtracts them.
    pub(super) fn count_in_network(
        &mut self,
        ip: UsageSlot,
        units: u32,
        add: bool,
        promotions: &Promotions,
    ) {
        let address = stored_ip(self.ips.key(ip));
        let promotion = self.ips.promotion(ip);
        if address.is_ipv4() || units == 0 {
            return;
        }
        let Some(networks) = self.networks.by_promotion.get_mut(&promotion) else {
            return;
        };
        let Some(network) = network_of(address, Some(networks.prefix)) else {
            return;
        };

        let usage = networks.usage.entry(network).or_insert_with(|| {
            self.networks.len += 1;
            NetworkUsage::default()
        });

        if add {
            usage.units = usage.units.wrapping_add(units);
            usage.ips.insert(ip);
            for filter in self.filters.iter() {
                filter.insert(filter.network(&promotions[promotion].id, network));
            }
            return;
        }

        usage.units = usage.units.wrapping_sub(units);
        if self.ips.units(ip) == 0 {
            usage.ips.remove(&ip);
        }
        if usage.units == 0 {
            networks.usage.remove(&network);
            self.networks.len -= 1;
        }
    }

    /// Counts a promotion's networks by this prefix, unless they already are. That reads the
    /// promotion's orders or the shard's addresses, whichever are fewer. See `ORDERS_INDEXED_MAX`.
    pub(super) fn index_networks(
        &mut self,
        promotion: PromotionNumber,
        prefix: u8,
        orders: &Orders,
        promotions: &Promotions,
        discards: &mut Discards,
    ) {
        if self.networks.prefix(promotion) == Some(prefix) {
            return;
        }

        self.free_networks(promotion, discards);
        let networks = PromotionNetworks { prefix, usage: BTreeMap::new() };
        self.networks.by_promotion.insert(promotion, networks);

        let ips: BTreeSet<UsageSlot> = if promotions.order_count(promotion) <= self.ips.len() {
            promotions
                .orders_from(promotion, OrderSlot::MIN)
                .filter(|slot| !orders.get(*slot).tombstone())
                .map(|slot| orders.line(slot, promotion).ip)
                .collect()
        } else {
            self.ips
                .iter()
                .filter(|(_, number, ..)| *number == promotion)
                .map(|(ip, ..)| ip)
                .collect()
        };

        for ip in ips {
            self.count_in_network(ip, self.ips.units(ip), true, promotions);
        }
    }

    pub(super) fn free_networks(&mut self, promotion: PromotionNumber, discards: &mut Discards) {
        let old = self.networks.by_promotion.remove(&promotion);
        self.networks.len -= old.as_ref().map_or(0, |old| old.usage.len());
        discards.push(old.filter(|old| !old.usage.is_empty()));
    }
}
