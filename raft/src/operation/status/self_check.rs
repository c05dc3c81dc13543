//! The faults that a node knows of, and that do not affect its readiness.

use std::collections::BTreeMap;

use super::Reporter;
use super::readers::KnownReaders;
use crate::operation::messages::{ReloadStatus, SelfCheck};

/// Reads the state of the files that the process reloads.
pub(super) type ReloadSource = Box<dyn Fn() -> ReloadStatus + Send + Sync>;

impl Reporter {
    /// Sets the source of [`SelfCheck::files`]. Only the first call has an effect.
    pub fn report_reloads(&self, source: impl Fn() -> ReloadStatus + Send + Sync + 'static) {
        self.reloads.get_or_init(|| Box::new(source));
    }

    /// Sets the settings that all nodes should share. Only the first call has an effect.
    pub fn report_settings(&self, settings: BTreeMap<String, String>) {
        self.settings.get_or_init(|| settings);
    }

    /// The archivers that have reported a missing base backup, with the time of that report.
    pub fn archives_without_base(&self) -> &KnownReaders {
        &self.archives_without_base
    }

    /// This node's findings. It reads no file.
    pub fn self_check(&self) -> SelfCheck {
        SelfCheck {
            files: self.reloads.get().map_or_default(|read| read()),
            corruption: self.groups.store.corruption(),
            archives_without_base: self.archives_without_base.progress().unwrap_or_default(),
        }
    }
}
