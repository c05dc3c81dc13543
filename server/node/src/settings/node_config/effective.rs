//! Merges and prints the settings. Flags override environment variables, which override the file,
//! which overrides the defaults.
//!
//! Invariant: an unknown setting or an invalid value is an error that names its source.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use qiang_api::address::without_secrets;
use qiang_api::{tokens, units};
use serde::Deserialize;
use toml::de::{DeTable, DeValue, Deserializer};

use super::service_links::is_service_link;
use super::{NodeConfig, SECTIONS};

/// Variables with the `QIANG_` prefix that are not node settings. Some configure how the CLI
/// reaches a node, a database or a webhook. The others select the build cache of `./dev`, and the
/// binary that the tests and the load generator run.
const NOT_SETTINGS: [&str; 8] = [
    "QIANG_SERVER",
    "QIANG_TOKEN",
    "QIANG_CA",
    "QIANG_DATABASE_PASSWORD",
    "QIANG_WEBHOOK_SECRET",
    "QIANG_WEBHOOK_PASSWORD",
    "QIANG_CACHE_DIR",
    "QIANG_BINARY",
];

/// Replaces the built-in default of `node.data_dir`, so the file overrides it. The container image
/// sets it to its volume.
pub const DEFAULT_DATA_DIR: &str = "QIANG_DEFAULT_DATA_DIR";

const DATA_DIR: &str = "node.data_dir";

/// The prefix of environment variables that are settings.
const PREFIX: &str = "QIANG_";

/// Why a node's settings are not usable.
#[derive(Debug, thiserror::Error)]
pub enum NodeConfigError {
    /// The file could not be read.
    #[error("cannot read the configuration file {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The file is not TOML, or has an unknown key or a value of the wrong type.
    #[error("the configuration file {} is invalid: {detail}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The line and a description of the error.
        detail: String,
    },
    /// A variable starts with `QIANG_` but is not a setting.
    #[error("the environment variable {name} is not a setting{hint}")]
    UnknownVariable {
        /// The variable.
        name: String,
        /// A hint at what was intended.
        hint: String,
    },
    /// A variable or flag has a value of the wrong type.
    #[error("{origin} is {value:?}: {detail}")]
    Value {
        /// The variable or flag.
        origin: SettingSource,
        /// What it was set to.
        value: String,
        /// What is wrong with it.
        detail: String,
    },
    /// A setting has a value that cannot be used.
    #[error("{key} is {value} ({origin}): {detail}")]
    Setting {
        /// Section and key.
        key: &'static str,
        /// Its value.
        value: String,
        /// Where it comes from.
        origin: SettingSource,
        /// Why it cannot be used.
        detail: String,
    },
    /// The file names a data directory, but a node has stored its data in the default one.
    #[error(
        "node.data_dir is {} ({origin}), but {} holds a node's data, whose units would be sold again. Move that data into node.data_dir, or remove the setting",
        configured.display(),
        default.display()
    )]
    DataInDefaultDirectory {
        /// The directory in the file.
        configured: PathBuf,
        /// The file.
        origin: SettingSource,
        /// The directory that has data.
        default: PathBuf,
    },
    /// The tokens are invalid. The message does not include them.
    #[error("{key} ({origin}): {error}")]
    Tokens {
        /// Section and key.
        key: &'static str,
        /// Where they come from.
        origin: SettingSource,
        /// Why they cannot be used.
        error: tokens::TokenError,
    },
}

/// Where a setting comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettingSource {
    /// The setting was not given.
    Default,
    /// The file.
    File(PathBuf),
    /// An environment variable.
    Variable(String),
    /// A flag.
    Flag(&'static str),
}

impl std::fmt::Display for SettingSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            SettingSource::Default => f.write_str("the default"),
            SettingSource::File(path) => write!(f, "from {}", path.display()),
            SettingSource::Variable(name) => write!(f, "the environment variable {name}"),
            SettingSource::Flag(flag) => write!(f, "the flag {flag}"),
        }
    }
}

/// A setting given as a flag: the flag, the section and key it sets, and its value.
pub type FlagSetting = (&'static str, &'static str, String);

/// The effective settings, and the source of each.
#[derive(Debug, Clone)]
pub struct EffectiveConfig {
    /// The settings.
    pub config: NodeConfig,
    sources: BTreeMap<String, SettingSource>,
    /// The settings for which a variable or a flag has replaced the file's value by another one.
    overridden: Vec<String>,
    /// The value of [`DEFAULT_DATA_DIR`].
    default_data_dir: Option<String>,
}

impl EffectiveConfig {
    /// The settings of a node that is about to start: [merged](Self::merge) and validated.
    ///
    /// # Errors
    /// See [`NodeConfigError`]. The error names the invalid setting and its source.
    pub fn load(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: &[FlagSetting],
    ) -> Result<Self, NodeConfigError> {
        let effective = Self::merge(file, environment, flags)?;

        effective.check()?;
        if let Some(default) = &effective.default_data_dir {
            effective.check_default_is_unused(Path::new(default))?;
        }
        Ok(effective)
    }

    /// Merges the file, the environment and the flags, in increasing order of precedence. It checks
    /// the keys and the types of their values, but not whether a node could start with them.
    ///
    /// # Errors
    /// See [`NodeConfigError`]. The error names the invalid setting and its source.
    pub fn merge(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: &[FlagSetting],
    ) -> Result<Self, NodeConfigError> {
        let mut sources = BTreeMap::new();
        let mut given = match file {
            Some(path) => read_file(path, &mut sources)?,
            None => toml::Table::new(),
        };
        let in_file = given.clone();

        let mut default_data_dir = None;
        for (name, value) in environment {
            if name == DEFAULT_DATA_DIR {
                default_data_dir = Some(value);
                continue;
            }

            if !name.starts_with(PREFIX)
                || NOT_SETTINGS.contains(&name.as_str())
                || is_service_link(&name, &value)
            {
                continue;
            }

            let key = key_of_variable(&name).ok_or_else(|| unknown_variable(&name))?;
            let origin = SettingSource::Variable(name);
            set(&mut given, &key, &value, &origin)?;
            sources.insert(key, origin);
        }

        for (flag, key, value) in flags {
            let origin = SettingSource::Flag(flag);
            set(&mut given, key, value, &origin)?;
            sources.insert((*key).to_owned(), origin);
        }

        let overridden = changed_keys(&in_file, &given);

        // This variable only replaces the built-in default, so it ranks below every other source.
        if let Some(default) = &default_data_dir
            && !sources.contains_key(DATA_DIR)
        {
            let origin = SettingSource::Variable(DEFAULT_DATA_DIR.to_owned());
            set(&mut given, DATA_DIR, default, &origin)?;
            sources.insert(DATA_DIR.to_owned(), origin);
        }

        let config = NodeConfig::deserialize(given)
            .expect("the file and every value after it were understood");
        Ok(Self { config, sources, overridden, default_data_dir })
    }

    /// Fails if the file leads the node away from data in the `default` directory. Images up to
    /// version 0.2.0 store their data there, whatever the file says.
    fn check_default_is_unused(&self, default: &Path) -> Result<(), NodeConfigError> {
        let configured = &self.config.node.data_dir;
        let origin = self.source(DATA_DIR);
        if matches!(origin, SettingSource::File(_))
            && default.join(qiang_storage::IDENTITY).exists()
            && configured.canonicalize().ok() != default.canonicalize().ok()
        {
            return Err(NodeConfigError::DataInDefaultDirectory {
                configured: configured.clone(),
                origin,
                default: default.to_owned(),
            });
        }
        Ok(())
    }

    /// A warning for each setting of the file that has no effect. It omits the values, which may be
    /// secret.
    pub fn override_warnings(&self) -> Vec<String> {
        let warning = |key: &String| {
            let origin = self.source(key);
            format!("{key} in the configuration file has no effect, because {origin} overrides it")
        };
        self.overridden.iter().map(warning).collect()
    }

    /// The settings as a commented TOML file. Each explicitly set value names its source.
    pub fn to_toml(&self) -> String {
        let table = self.config.to_table();
        let mut out = String::from(
            "# Settings of one node. Flags override environment variables (QIANG_SECTION__KEY, such as\n\
             # QIANG_HTTP__LISTEN), which override this file. Unknown keys are errors.\n\
             # Durations and sizes also take units, such as \"30s\" or \"8GiB\".\n",
        );

        for (section, docs) in &SECTIONS {
            out.push('\n');
            for line in docs.about {
                let _ = writeln!(out, "#{line}");
            }
            let _ = writeln!(out, "[{section}]");

            for (field, lines) in docs.fields {
                for line in *lines {
                    let _ = writeln!(out, "#{line}");
                }

                let value = &table[*section][*field];
                let _ = match self.source(&format!("{section}.{field}")) {
                    SettingSource::Default => writeln!(out, "{field} = {value}"),
                    origin => writeln!(out, "{field} = {value} # {origin}"),
                };
            }
        }
        out
    }

    /// Whether this setting (`section.field`) was given explicitly, even with its default value.
    pub fn is_set(&self, key: &str) -> bool {
        self.sources.contains_key(key)
    }

    /// The settings that were given explicitly, by name, with their values in TOML. Tokens are
    /// hidden.
    pub fn given(&self) -> BTreeMap<String, String> {
        let table = self.config.to_table();
        let entry = |key: &String| {
            let (section, field) = key.split_once('.')?;
            Some((key.clone(), table.get(section)?.get(field)?.to_string()))
        };
        self.sources.keys().filter_map(entry).collect()
    }

    pub(super) fn source(&self, key: &str) -> SettingSource {
        self.sources.get(key).cloned().unwrap_or(SettingSource::Default)
    }
}

/// The settings of `before` that have another value in `after`.
fn changed_keys(before: &toml::Table, after: &toml::Table) -> Vec<String> {
    let mut keys = Vec::new();
    for (section, fields) in before {
        for (field, value) in fields.as_table().into_iter().flatten() {
            if after[section][field] != *value {
                keys.push(format!("{section}.{field}"));
            }
        }
    }
    keys
}

/// Sets a known setting from a string. It edits the raw TOML table instead of a `NodeConfig`,
/// because serializing a `NodeConfig` replaces its tokens with a placeholder.
fn set(
    given: &mut toml::Table,
    key: &str,
    text: &str,
    origin: &SettingSource,
) -> Result<(), NodeConfigError> {
    let invalid_value = |detail: String| NodeConfigError::Value {
        origin: origin.clone(),
        value: without_secrets(text),
        detail,
    };

    let (section, field) = key.split_once('.').expect("a key is a section and a field");

    // The default value shows the setting's type. A duration or a size may have a unit.
    let value = match NodeConfig::default().to_table()[section][field] {
        toml::Value::Integer(_) if units::is_in("ms", field) || units::is_in("bytes", field) => {
            text.trim().parse().map_or_else(|_| text.into(), toml::Value::Integer)
        }
        toml::Value::Integer(_) => {
            let number = text
                .trim()
                .parse()
                .map_err(|_| invalid_value("must be a whole number".to_owned()))?;
            toml::Value::Integer(number)
        }
        toml::Value::Boolean(_) => {
            let flag = text
                .trim()
                .parse()
                .map_err(|_| invalid_value("must be true or false".to_owned()))?;
            toml::Value::Boolean(flag)
        }
        _ => toml::Value::String(text.to_owned()),
    };

    let fields = given
        .entry(section)
        .or_insert_with(|| toml::Table::new().into())
        .as_table_mut()
        .expect("a section that was understood is a table");
    fields.insert(field.to_owned(), value);

    // Validate after each value, so that an error names the source of that value.
    match NodeConfig::deserialize(given.clone()) {
        Ok(_) => Ok(()),
        Err(error) => Err(invalid_value(error.message().trim().to_owned())),
    }
}

/// Whether `key` (`section.field`) is a setting.
pub(super) fn is_setting(key: &str) -> bool {
    let found = |section: &str, field: &str| {
        SECTIONS.iter().any(|(name, docs)| {
            *name == section && docs.fields.iter().any(|(name, _)| *name == field)
        })
    };
    key.split_once('.').is_some_and(|(section, field)| found(section, field))
}

/// The setting that a variable names: `QIANG_HTTP__LISTEN` is `http.listen`.
fn key_of_variable(name: &str) -> Option<String> {
    let (section, field) = name.strip_prefix(PREFIX)?.split_once("__")?;
    let key = format!("{section}.{field}");
    // Accept only the upper-case name. With two spellings of one setting, the precedence would be
    // unclear.
    let exact = key == key.to_ascii_uppercase();
    let key = key.to_ascii_lowercase();
    (exact && is_setting(&key)).then_some(key)
}

fn unknown_variable(name: &str) -> NodeConfigError {
    let meant = SECTIONS.iter().find_map(|(section, docs)| {
        docs.fields.iter().find_map(|(field, _)| {
            let spelling = format!("{PREFIX}{section}__{field}").to_ascii_uppercase();
            (spelling.replace('_', "") == name.to_ascii_uppercase().replace('_', ""))
                .then_some(spelling)
        })
    });

    let hint = match meant {
        Some(spelling) => format!("; did you mean {spelling}?"),
        None => "; settings are named QIANG_SECTION__KEY, and `qiang serve --print-config` lists them: unset it".to_owned(),
    };
    NodeConfigError::UnknownVariable { name: name.to_owned(), hint }
}

/// Reads and validates the file, and records it as the source of its settings.
fn read_file(
    path: &Path,
    sources: &mut BTreeMap<String, SettingSource>,
) -> Result<toml::Table, NodeConfigError> {
    let text = std::fs::read_to_string(path)
        .map_err(|source| NodeConfigError::Read { path: path.to_owned(), source })?;
    let invalid_file = |error: toml::de::Error| NodeConfigError::File {
        path: path.to_owned(),
        detail: describe_toml_error(error, &text),
    };

    let mut document = DeTable::parse(&text).map_err(invalid_file)?;
    remove_former_defaults(document.get_mut());

    NodeConfig::deserialize(Deserializer::from(document.clone())).map_err(invalid_file)?;
    let given = toml::Table::deserialize(Deserializer::from(document)).map_err(invalid_file)?;

    for (section, fields) in &given {
        for field in fields.as_table().into_iter().flat_map(toml::Table::keys) {
            sources.insert(format!("{section}.{field}"), SettingSource::File(path.to_owned()));
        }
    }
    Ok(given)
}

/// Removes two keys that are no settings, if they have the values with which `--print-config` once
/// wrote them into every file. With any other value, they are unknown keys.
fn remove_former_defaults(document: &mut DeTable<'_>) {
    let mut remove_if = |section: &str, field: &str, is_default: fn(&DeValue<'_>) -> bool| {
        if let Some(DeValue::Table(fields)) = document.get_mut(section).map(toml::Spanned::get_mut)
            && fields.get(field).is_some_and(|value| is_default(value.get_ref()))
        {
            fields.remove(field);
        }
    };

    remove_if("http", "client_tokens", |value| value.as_str() == Some(""));
    remove_if("storage", "logs", |value| value.as_integer().is_some_and(|it| it.as_str() == "0"));
}

/// Describes a TOML error with its line number. The line itself is omitted, because it may contain
/// a token.
fn describe_toml_error(mut error: toml::de::Error, text: &str) -> String {
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = before.unwrap_or_default().matches('\n').count() + 1;
    error.set_input(None);
    let detail = error.to_string().trim_end().replace('\n', " ");
    format!("line {line}: {detail}")
}
