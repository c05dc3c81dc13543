//! Year marks. A sheet cannot show whether "11 November" is a new row or last year's, so a plan
//! stores the year in which it first read each such date. A mark is a statement without a
//! promotion, so retention never purges it. Its id is `year:HASH:2027`.
//!
//! A new row that is read as past is refused, and gets no mark. A row whose mark makes it more than
//! 183 days old creates no sale, even if it has no end, and the preview lists it.
//!
//! Two more rows need a written year: one whose SKU and date were still in the sheet from last
//! year, and one that is more than 273 days old when the plan first sees it, as after a rebuild
//! from SQL. The second would be read as a coming sale, with the warning `year_assumed`.
//!
//! Invariant: a row keeps its year for as long as it stays in the sheet.

use qiang_api::reply::plan_view::YEAR_MARK_PREFIX;
use qiang_engine::ids::PlanName;

use super::Planned;

/// The id of a mark, without its year.
pub(crate) struct YearKey(String);

impl YearKey {
    /// `name` is the row's id cell. The hash is stored, so it must never change: 64-bit FNV-1a.
    pub(crate) fn new(plan: &PlanName, name: &str, month: i16, day: i16) -> Self {
        let text = format!("{plan}\n{name}\n{month}-{day}");
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325, step);
        YearKey(format!("{YEAR_MARK_PREFIX}{hash:016x}:"))
    }

    pub(crate) fn mark(&self, year: i16) -> String {
        format!("{}{year}", self.0)
    }

    pub(crate) fn stored_year(&self, planned: &Planned) -> Option<i16> {
        let (id, _) = planned.range(self.0.clone()..).next()?;
        id.strip_prefix(&self.0)?.parse().ok()
    }
}
