//! Turns the setting `log.level` into a filter.
//!
//! Invariant: a filter keeps selecting the same messages when the modules move between layers.

use tracing_subscriber::filter::{EnvFilter, LevelFilter};

use super::LogSection;

/// The one-word names of crates that log. Any other single word is probably a misspelt level.
const LOGGING_CRATES: [&str; 9] =
    ["qiang", "openraft", "hyper", "h2", "tokio", "mio", "rustls", "rocksdb", "tracing"];

/// The top-level modules of `qiang_raft`.
const RAFT_LAYERS: [&str; 4] = ["wiring", "operation", "replication", "base"];

impl LogSection {
    /// Builds the log filter. Modules without a configured level log only errors.
    ///
    /// # Errors
    /// An entry is neither a level nor a known module. Without this check, `EnvFilter` would accept
    /// a misspelt level as a module name.
    pub fn filter(&self) -> Result<EnvFilter, String> {
        let mut directives = vec!["error".to_owned()];
        for entry in self.level.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            directives.extend(with_raft_layers(log_directive(entry)?));
        }

        EnvFilter::try_new(directives.join(",")).map_err(|error| error.to_string())
    }
}

/// Converts one entry of `log.level` to a directive of [`EnvFilter`].
fn log_directive(entry: &str) -> Result<String, String> {
    let (module, level) = entry.split_at(entry.rfind('=').map_or(0, |at| at + 1));
    if level.eq_ignore_ascii_case("warning") {
        return Ok(format!("{module}warn"));
    }

    let is_level = !level.is_empty() && level.parse::<LevelFilter>().is_ok();
    let is_module = module.is_empty()
        && entry.chars().all(|c| c.is_ascii_alphanumeric() || "_:".contains(c))
        && (entry.contains(['_', ':']) || LOGGING_CRATES.contains(&entry));
    if is_level || is_module {
        return Ok(entry.to_owned());
    }

    Err(format!(
        "{level:?} is not a log level: write error, warn, info, debug, trace or off, and \
         MODULE=LEVEL for a single module"
    ))
}

/// Repeats a directive for each layer, if it names a module of `qiang_raft` without its layer.
///
/// One layer is not enough, because a directive matches by prefix. `qiang_raft::peer` selects both
/// `base::peer` and `wiring::peer_handler`.
fn with_raft_layers(directive: String) -> Vec<String> {
    let Some(rest) = directive.strip_prefix("qiang_raft::") else {
        return vec![directive];
    };

    let module = rest.split([':', '[', '=']).next().unwrap_or_default();
    if module.is_empty() || RAFT_LAYERS.contains(&module) {
        return vec![directive];
    }

    RAFT_LAYERS.map(|layer| format!("qiang_raft::{layer}::{rest}")).into()
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    /// Which of five modules log at the debug level under the setting `level`.
    fn selected(level: &str) -> Vec<&'static str> {
        macro_rules! enabled {
            ($($module:literal),*) => {
                [$(tracing::enabled!(target: concat!("qiang_raft::", $module), Level::DEBUG)
                    .then_some($module)),*]
            };
        }

        let section = LogSection { level: level.to_owned(), ..LogSection::default() };
        let subscriber = tracing_subscriber::fmt().with_env_filter(section.filter().unwrap());
        let modules = tracing::subscriber::with_default(subscriber.finish(), || {
            enabled!(
                "wiring::peer_handler",
                "operation::backup",
                "replication::group::raft",
                "base::options",
                "base::peer::link"
            )
        });
        modules.into_iter().flatten().collect()
    }

    #[test]
    fn a_module_without_its_layer_is_selected_by_prefix_in_every_layer() {
        for level in ["qiang_raft::peer=debug", "qiang_raft::peer", "warn,qiang_raft::pe=trace"] {
            assert_eq!(selected(level), ["wiring::peer_handler", "base::peer::link"], "{level}");
        }
        assert_eq!(selected("qiang_raft::group::raft=debug"), ["replication::group::raft"]);
    }

    #[test]
    fn the_start_of_a_layers_name_does_not_select_that_layer() {
        assert_eq!(selected("qiang_raft::op=debug"), ["base::options"]);
        assert_eq!(selected("qiang_raft::ba=debug"), ["operation::backup"]);
    }

    #[test]
    fn the_longer_module_name_wins() {
        let level = "qiang_raft::peer_handler=off,qiang_raft::peer=debug,qiang_raft=warn";
        assert_eq!(selected(level), ["base::peer::link"]);
    }

    #[test]
    fn a_module_can_be_named_as_the_log_prints_it() {
        assert_eq!(selected("qiang_raft::base=debug"), ["base::options", "base::peer::link"]);
        assert_eq!(selected("qiang_raft::base::peer=debug"), ["base::peer::link"]);
    }
}
