//! The web console: its files, its translations, and user workflows in a browser.

mod audit;
mod bulk;
mod fair;
mod figures;
mod files;
mod forms;
mod layout;
mod mapping;
mod numbers;
mod outages;
mod planning;
mod roles;
mod sale;
mod translations;
mod unsellable;
