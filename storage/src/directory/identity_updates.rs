//! Updates of `identity.json` in a locked data directory.
//!
//! Invariant: an update replaces the file atomically, and is durable when it returns.

use std::fs;
use std::io;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use super::{DataDirectory, IDENTITY_NEXT, sync_directory};
use crate::identity::{self, FIRST_START_FORMAT, IDENTITY};
use crate::{Identity, IdentityError, OldLogs};

impl DataDirectory {
    /// Durably stores `incarnation`, and those of the other fields that are given. Even an
    /// unchanged incarnation is written, because an earlier attempt may have renamed the file and
    /// then failed to sync.
    pub(crate) fn set_incarnation(
        &self,
        incarnation: u64,
        history: Option<String>,
        lost_orders_in: Option<u64>,
    ) -> Result<(), IdentityError> {
        let mut identity = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        if incarnation < identity.incarnation {
            return Err(IdentityError::Backwards {
                dir: self.root.clone(),
                found: identity.incarnation,
                given: incarnation,
            });
        }

        let next = Identity {
            incarnation,
            history: history.or_else(|| identity.history.clone()),
            outlived_by: identity.outlived_by.filter(|by| *by > incarnation),
            lost_orders_in: lost_orders_in.or(identity.lost_orders_in),
            ..identity.clone()
        };
        self.replace(&mut identity, next)
    }

    /// Durably records that the cluster has moved on to `incarnation` without this node. Does
    /// nothing if the node's own incarnation, or the one already recorded, is at least as high.
    pub(crate) fn set_outlived_by(&self, incarnation: u64) -> Result<(), IdentityError> {
        let mut identity = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        if incarnation <= identity.incarnation || Some(incarnation) <= identity.outlived_by {
            return Ok(());
        }

        let next = Identity { outlived_by: Some(incarnation), ..identity.clone() };
        self.replace(&mut identity, next)
    }

    /// Durably records that all shards now share one log, and where the former logs ended.
    pub(crate) fn set_old_logs(&self, old_logs: OldLogs) -> Result<(), IdentityError> {
        let mut identity = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        let next = Identity { logs: 1, old_logs: Some(old_logs), ..identity.clone() };
        self.replace(&mut identity, next)
    }

    /// Durably records that Raft groups have been initialized in this directory.
    pub(crate) fn set_has_history(&self) -> Result<(), IdentityError> {
        let mut identity = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        if identity.has_history {
            return Ok(());
        }

        let next = Identity { has_history: true, ..identity.clone() };
        self.replace(&mut identity, next)
    }

    /// The format version that is written to the identity file.
    pub(crate) fn format(&self) -> u64 {
        let format_at_open = self.format.unwrap_or(0).max(FIRST_START_FORMAT);
        format_at_open.max(self.raised_to.load(Ordering::Acquire))
    }

    /// Durably raises the format version. Does nothing if `format` is not higher.
    pub(crate) fn raise_format(&self, format: u64) -> Result<(), IdentityError> {
        let mut identity = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        if format <= self.format() {
            return Ok(());
        }

        let unchanged_identity = identity.clone();
        self.replace_in(format, &mut identity, unchanged_identity)?;
        self.raised_to.store(format, Ordering::Release);
        Ok(())
    }

    fn replace(&self, identity: &mut Identity, next: Identity) -> Result<(), IdentityError> {
        self.replace_in(self.format(), identity, next)
    }

    fn replace_in(
        &self,
        format: u64,
        identity: &mut Identity,
        next: Identity,
    ) -> Result<(), IdentityError> {
        let replace_file = || -> io::Result<()> {
            let unfinished = self.root.join(IDENTITY_NEXT);
            identity::write(&unfinished, &next, format)?;
            fs::rename(&unfinished, self.root.join(IDENTITY))?;

            // From here on, the next open finds the new identity, unless the power fails before the
            // sync.
            *identity = next;
            let synced = sync_directory(&self.root);
            *self.published.lock().unwrap_or_else(PoisonError::into_inner) = identity.clone();
            synced
        };

        replace_file()
            .map_err(|error| IdentityError::Io { path: self.root.join(IDENTITY), source: error })
    }
}
