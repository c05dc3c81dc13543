//! Background load that records what the cluster acknowledged.

pub(crate) mod buyers;
pub(crate) mod checkout;
pub(crate) mod load;
pub(crate) mod recording_clients;
pub(crate) mod shop;
