//! Commands that generate files from the definition of the command line.

#[cfg(test)]
mod cli_reference;
pub(super) mod completions;
pub(super) mod man_pages;
