//! Commands that generate files from the definition of the command line.

pub(super) mod completions;
pub(super) mod man_pages;
