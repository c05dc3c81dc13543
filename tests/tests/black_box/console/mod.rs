//! The web console: its files, its texts, and what people do with it in a browser.

mod bad_night;
mod files;
mod forms;
mod sale;
mod texts;
