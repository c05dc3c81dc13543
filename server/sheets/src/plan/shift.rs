//! Notices a sheet that is read in another time zone than at its last import. The plan does not
//! store the zone, and such a sheet would move or replace all its sales.

use jiff::SignedDuration;

use super::Planned;
use crate::row::without_start;
use crate::{Row, is_pool_of_slots};

/// The offsets of all time zones are multiples of this.
const ZONE_STEP_SECONDS: i64 = 15 * 60;

/// Summer time changes the distance between two zones by this much.
const SUMMER_TIME: SignedDuration = SignedDuration::from_hours(1);

const DAY: SignedDuration = SignedDuration::from_hours(24);

/// The minutes by which the rows start later than the plan's sales with their ids, if that is the
/// same for all. An id has the local time, so it is the same in every zone. Call it before the rows
/// get the ids of their sales.
pub(super) fn common_shift_minutes(rows: &[Row], planned: &Planned) -> Option<i64> {
    let shift_of = |row: &Row| {
        let sale = planned.get(row.id()).or_else(|| planned.get(&without_start(row.id())?))?;
        let shift = row.time("starts_at")?.duration_since(sale.planned_starts_at?.timestamp());
        (sale.is_open() && shift.abs() < DAY).then_some(shift)
    };
    let sales = rows.iter().filter(|row| !is_pool_of_slots(row.id()));
    let shifts: Vec<SignedDuration> = sales.filter_map(shift_of).collect();

    let first = *shifts.first()?;
    let is_like_first = |shift: &SignedDuration| {
        !shift.is_zero()
            && shift.as_secs() % ZONE_STEP_SECONDS == 0
            && [SignedDuration::ZERO, SUMMER_TIME].contains(&(*shift - first).abs())
    };
    shifts.iter().all(is_like_first).then(|| first.as_mins())
}
