//! Roles, and the permissions that each role has.
//!
//! Invariant: `admin` has every permission, and a token with several roles has the permissions of
//! all of them.

use std::str::FromStr;

use serde::Serialize;

/// A role of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Monitor,
    Checkout,
    Support,
    Merchandiser,
    Events,
    Feed,
    Admin,
}

impl Role {
    const ALL: [Role; 7] = [
        Role::Monitor,
        Role::Checkout,
        Role::Support,
        Role::Merchandiser,
        Role::Events,
        Role::Feed,
        Role::Admin,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Role::Monitor => "monitor",
            Role::Checkout => "checkout",
            Role::Support => "support",
            Role::Merchandiser => "merchandiser",
            Role::Events => "events",
            Role::Feed => "feed",
            Role::Admin => "admin",
        }
    }
}

impl FromStr for Role {
    type Err = String;

    /// The error does not quote `name`. If the columns of a token file are in the wrong order,
    /// `name` may be a secret token.
    fn from_str(name: &str) -> Result<Self, String> {
        Role::ALL.into_iter().find(|role| role.name() == name).ok_or_else(|| {
            let known = Role::ALL.map(Role::name).join(", ");
            format!("unknown role: the roles are {known}")
        })
    }
}

/// A set of roles.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Roles(u8);

impl Roles {
    fn contains(self, role: Role) -> bool {
        self.0 & (1 << role as u8) != 0
    }

    /// Whether one of these roles has `permission`.
    pub(crate) fn permit(self, permission: Permission) -> bool {
        self.contains(Role::Admin) || permission.holders().iter().any(|role| self.contains(*role))
    }

    /// The names of these roles.
    pub fn names(self) -> Vec<&'static str> {
        Role::ALL.into_iter().filter(|role| self.contains(*role)).map(Role::name).collect()
    }
}

impl FromIterator<Role> for Roles {
    fn from_iter<I: IntoIterator<Item = Role>>(roles: I) -> Self {
        Roles(roles.into_iter().map(|role| 1 << role as u8).fold(0, |all, bit| all | bit))
    }
}

impl From<Role> for Roles {
    fn from(role: Role) -> Self {
        Roles::from_iter([role])
    }
}

/// A group of operations that a role may or may not use. `GET /v1/token` lists them by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Permission {
    Grab,
    ConfirmOrders,
    /// Cancel unpaid orders.
    CancelOrders,
    /// Cancel paid orders too.
    RefundOrders,
    /// Read one order by its id.
    ReadOrder,
    /// List and download orders.
    FindOrders,
    ChangeOrders,
    EraseBuyers,
    ReadPromotions,
    ChangePromotions,
    ReadTimeline,
    ReadFeed,
    /// Read the cluster's status and configuration.
    ReadCluster,
    ReadMetrics,
    /// Read the name and the roles of one's own token.
    ReadToken,
    /// Take backups, read the raw log, and report as an archiver. The log and the backups contain
    /// the seeds of pending draws, and the log also contains erased buyers.
    Backup,
    ReadAudit,
    /// Read the audit records of one order.
    ReadOrderAudit,
    /// Everything else.
    Administer,
}

impl Permission {
    pub(crate) const ALL: [Permission; 19] = [
        Permission::Grab,
        Permission::ConfirmOrders,
        Permission::CancelOrders,
        Permission::RefundOrders,
        Permission::ReadOrder,
        Permission::FindOrders,
        Permission::ChangeOrders,
        Permission::EraseBuyers,
        Permission::ReadPromotions,
        Permission::ChangePromotions,
        Permission::ReadTimeline,
        Permission::ReadFeed,
        Permission::ReadCluster,
        Permission::ReadMetrics,
        Permission::ReadToken,
        Permission::Backup,
        Permission::ReadAudit,
        Permission::ReadOrderAudit,
        Permission::Administer,
    ];

    /// The roles that have this permission, besides `admin`.
    fn holders(self) -> &'static [Role] {
        use Role::{Checkout, Events, Feed, Merchandiser, Monitor, Support};
        match self {
            Self::Grab | Self::ConfirmOrders => &[Checkout],
            Self::CancelOrders => &[Checkout, Support],
            Self::RefundOrders | Self::FindOrders | Self::ChangeOrders | Self::EraseBuyers => {
                &[Support]
            }
            // The SQL sink reads single orders when it reconciles its tables.
            Self::ReadOrder => &[Checkout, Support, Events, Feed],
            Self::ReadPromotions | Self::ReadToken => {
                &[Monitor, Checkout, Support, Merchandiser, Events, Feed]
            }
            Self::ChangePromotions => &[Merchandiser],
            Self::ReadTimeline => &[Monitor, Merchandiser],
            Self::ReadCluster => &[Monitor, Events, Feed],
            Self::ReadMetrics => &[Monitor],
            Self::ReadFeed | Self::ReadAudit => &[Events, Feed],
            Self::ReadOrderAudit => &[Support, Events, Feed],
            Self::Backup => &[Feed],
            Self::Administer => &[],
        }
    }

    /// The roles that have this permission.
    pub(crate) fn roles(self) -> Roles {
        Role::ALL.into_iter().filter(|role| Roles::from(*role).permit(self)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_roles_add_their_permissions() {
        let both = Roles::from_iter([Role::Support, Role::Monitor]);
        assert_eq!(both.names(), ["monitor", "support"]);
        for permission in Permission::ALL {
            let alone = |role| Roles::from(role).permit(permission);
            let expected = alone(Role::Monitor) || alone(Role::Support);
            assert_eq!(both.permit(permission), expected, "{permission:?}");
            assert!(alone(Role::Admin), "{permission:?}");
            assert!(!Roles::default().permit(permission), "{permission:?}");
        }
    }
}
