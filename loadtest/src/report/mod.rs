//! The reports of a run: text tables, JSON, and an HTML page with plots.

mod page;
mod plot;
mod summary;
mod table;

pub use page::page;
pub use summary::{Latency, RunSummary};
pub use table::{ms, report, table, thousands};
