//! A password that comes from a file or a variable, and so never shows in the process list.

use std::path::{Path, PathBuf};

use qiang_api::secret_file;

use super::Failure;
use super::terminal::print_warning;

pub(crate) struct Password {
    at_start: Option<String>,
    file: Option<PathBuf>,
}

impl Password {
    /// Reads the password from `file`, or else from the environment's `variable`.
    pub(crate) fn read(file: Option<&Path>, variable: &str) -> Result<Self, Failure> {
        let at_start = match file {
            Some(path) => Some(read_file(path)?),
            None => std::env::var(variable).ok(),
        };
        Ok(Password { at_start, file: file.map(Path::to_owned) })
    }

    /// Reads the file again, because the password may have been rotated since the start.
    pub(crate) fn current(&self) -> Option<String> {
        // A pipe, as in `<(command)`, can be read only once.
        let Some(path) = self.file.as_ref().filter(|path| path.is_file()) else {
            return self.at_start.clone();
        };

        match read_file(path) {
            Ok(password) => Some(password),
            Err(failure) => {
                print_warning(format_args!("{failure}; using the password from the start"));
                self.at_start.clone()
            }
        }
    }
}

fn read_file(path: &Path) -> Result<String, Failure> {
    let text = secret_file::read(path).map_err(|error| {
        Failure::Usage(format!("cannot read the password from {}: {error}", path.display()))
    })?;
    Ok(text.trim_end_matches(['\n', '\r']).to_owned())
}
