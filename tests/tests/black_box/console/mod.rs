//! The web console: its files, its translations, and user workflows in a browser.

mod audit;
mod bulk;
mod confirmations;
mod fair;
mod figures;
mod files;
mod forms;
mod labels;
mod layout;
mod mapping;
mod numbers;
mod outages;
mod outcomes;
mod planning;
mod predictions;
mod roles;
mod sale;
mod sale_ids;
mod schedules;
mod search;
mod settings;
mod slips;
mod standing;
mod stock;
mod translations;
mod unsellable;
