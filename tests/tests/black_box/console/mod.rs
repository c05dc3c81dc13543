//! The web console: its files, its translations, and user workflows in a browser.

mod bad_night;
mod files;
mod forms;
mod sale;
mod texts;
