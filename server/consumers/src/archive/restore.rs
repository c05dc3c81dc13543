//! `qiang restore`: chooses a series and a base backup, and applies the segments up to the target.
//!
//! Invariant: the restored state is exactly the state at the target. The restore fails and creates
//! nothing if there is a gap or a damaged file, or if the archive does not cover the target. A
//! series that lacks the sales of the previous series is restored only if `--series` names it. So
//! is a series that shows no take-over after its wait, the end of a generation that has lost to
//! another, and the end of a series that is older than the end of another.
//!
//! If the target is a time and the archive has later changes, the first of them must also be in an
//! intact segment. That change proves that no earlier change is missing.

use std::path::{Path, PathBuf};

use qiang_api::cluster_config::ClusterConfig;
use qiang_engine::UnixMs;
use qiang_raft::backup::{
    RestoreError, RestoreOptions, RestoreTarget, RestoredPoint, RollForward, Segment,
};

use super::attempts::{is_attempt, without_attempts};
use super::catalog::{ArchiveSeries, BaseFile, check_no_gap, open_archive, unusable};
use super::lineage::abandoned_before;
use super::{cursor_after, cursor_text, now, time_text};
use crate::program::Failure;
use crate::program::terminal::print_warning;

/// What was restored, and from which files.
#[derive(Debug)]
pub struct RestoreReport {
    pub point: RestoredPoint,
    pub series: u64,
    pub history: String,
    /// A list of all series, if there are several.
    pub all_series: Option<String>,
    /// The last cursor of the series.
    pub last_cursor: u64,
    pub base: PathBuf,
}

/// Creates a data directory with the state at `target`. If `number` is given, only that series is
/// used. Calls `on_segment(applied, total)` after it applies each segment to the base backup, and
/// again for each segment that it copies into the new change feed.
pub fn restore(
    archive: &Path,
    target: RestoreTarget,
    number: Option<u64>,
    options: &RestoreOptions,
    mut on_segment: impl FnMut(usize, usize),
) -> Result<RestoreReport, Failure> {
    options.check().map_err(|error| failure_of(&error))?;

    let all = open_archive(archive)?;
    let (mut series, mut base) = choose(numbered(&all, number)?, target)?;
    if number.is_none() {
        (series, base) = skip_losers(&all, (series, base), target)?;
        check_no_attempt(&all, series, target)?;
        if let Some(doubt) = doubt_about(&all, series, target)? {
            return Err(Failure::Usage(format!("{doubt}{}", describe(all.iter()))));
        }
    }

    let state = roll_forward(series, base, target, &mut on_segment)?;
    let segments = segments_for_feed(series, &state, on_segment);
    let point = state
        .finish(&series.dir.history, segments, options, now())
        .map_err(|error| failure_of(&error))?;
    Ok(RestoreReport {
        point,
        series: series.dir.number,
        history: series.dir.history.clone(),
        all_series: (all.len() > 1).then(|| describe(all.iter())),
        last_cursor: cursor_after(series.last_index()),
        base: base.path.clone(),
    })
}

/// The series with this number, or all series.
pub(super) fn numbered(
    all: &[ArchiveSeries],
    number: Option<u64>,
) -> Result<&[ArchiveSeries], Failure> {
    let Some(number) = number else {
        return Ok(all);
    };
    all.chunk_by(|one, next| one.dir.number == next.dir.number)
        .find(|series| series[0].dir.number == number)
        .ok_or_else(|| {
            let all = describe(all.iter());
            Failure::Usage(format!("the archive has no series {number}{all}"))
        })
}

/// Chooses the series that contains `target`, and its newest base backup at or before `target`.
fn choose(
    all: &[ArchiveSeries],
    target: RestoreTarget,
) -> Result<(&ArchiveSeries, &BaseFile), Failure> {
    let is_usable = |series: &ArchiveSeries, base: &BaseFile| match target {
        RestoreTarget::End => true,
        RestoreTarget::Time(time) => base.at <= time,
        RestoreTarget::Cursor(cursor) => (cursor_after(base.position.index)
            ..=cursor_after(series.last_index()))
            .contains(&cursor),
        RestoreTarget::Before(cursor) => {
            cursor_after(base.position.index) < cursor
                && cursor <= cursor_after(series.last_index())
        }
    };

    let mut candidates: Vec<(&ArchiveSeries, &BaseFile)> = Vec::new();
    for series in all {
        let base = series.bases.iter().rfind(|base| is_usable(series, base));
        candidates.extend(base.map(|base| (series, base)));
    }

    // Prefer the series with the latest base backup before the time. A copy may have it under a
    // lower number. The end of a series is no guide, because a wrong clock can date it too late.
    if let RestoreTarget::Time(_) = target {
        candidates.sort_by_key(|(_, base)| base.at);
    }

    match (target, all.last(), &candidates[..]) {
        // Falling back to an earlier series would silently restore an outdated state.
        (RestoreTarget::End, Some(newest), _) if newest.bases.is_empty() => Err(newest.no_base()),

        (RestoreTarget::Cursor(_) | RestoreTarget::Before(_), _, [_, _, ..]) => {
            Err(Failure::Usage(format!(
                "several series have this cursor, and it means a different change in each: choose one \
             with --series{}",
                describe(candidates.iter().map(|(series, _)| *series))
            )))
        }

        (_, _, [.., newest]) => Ok(*newest),
        (_, _, []) => Err(match all.iter().find(|series| series.bases.is_empty()) {
            Some(series) => series.no_base(),
            None => Failure::Usage(format!(
                "the archive does not cover the target{}",
                describe(all.iter())
            )),
        }),
    }
}

/// The newest series, or that of the winner if its generation has lost.
pub(super) fn newest_winner(all: &[ArchiveSeries]) -> Result<&ArchiveSeries, Failure> {
    let newest = choose(all, RestoreTarget::End)?;
    Ok(skip_losers(all, newest, RestoreTarget::End)?.0)
}

/// Replaces the choice of a generation that has lost by the newest series of the winner.
fn skip_losers<'a>(
    all: &'a [ArchiveSeries],
    mut chosen: (&'a ArchiveSeries, &'a BaseFile),
    target: RestoreTarget,
) -> Result<(&'a ArchiveSeries, &'a BaseFile), Failure> {
    let until = match target {
        RestoreTarget::End => UnixMs(u64::MAX),
        RestoreTarget::Time(time) => time,
        // A cursor names a change of one series.
        RestoreTarget::Cursor(_) | RestoreTarget::Before(_) => return Ok(chosen),
    };

    // A winner may have lost in turn. The number of series bounds the search, in case of a cycle.
    for _ in all {
        let winners = chosen.0.dir.lost_to();
        let with_base = |series: &'a ArchiveSeries| {
            Some((series, series.bases.iter().rfind(|base| base.at <= until)?))
        };
        let newest_of_winner = all
            .iter()
            .filter(|series| winners.contains(&series.dir.history))
            .rev()
            .find_map(with_base);

        match newest_of_winner {
            Some(winner) => chosen = winner,
            // Before the winner existed, the loser was the cluster.
            None if winners.is_empty() || target != RestoreTarget::End => return Ok(chosen),
            None => break,
        }
    }

    let number = chosen.0.dir.number;
    Err(Failure::Usage(format!(
        "the cluster of series {number} has lost to another generation, whose orders the archive \
         lacks. Back up that generation, or choose --series {number} to restore without them{}",
        describe(all.iter())
    )))
}

/// Fails if `chosen` is an [attempt](super::attempts), and names the series from before it.
///
/// The error does not offer the attempt itself. Its restore would lack the old cluster's changes,
/// so a webhook that lags would never deliver them.
pub(super) fn check_no_attempt(
    all: &[ArchiveSeries],
    chosen: &ArchiveSeries,
    target: RestoreTarget,
) -> Result<(), Failure> {
    if !is_attempt(all, chosen) {
        return Ok(());
    }

    let advice = advice_among(&without_attempts(all), target).unwrap_or_else(|| {
        "restore the archive, the backup or the tables that it came from".to_owned()
    });
    let number = chosen.dir.number;
    Err(Failure::Usage(format!(
        "series {number} is of a restored or recovered cluster, and shows no take-over. To start \
         again without that cluster's changes, {advice}.{}",
        describe(all.iter())
    )))
}

/// Names the series that a restore of only these would use, or the choice that it would ask for.
fn advice_among(others: &[ArchiveSeries], target: RestoreTarget) -> Option<String> {
    let chosen = choose(others, target).or_else(|_| choose(others, RestoreTarget::End)).ok()?;

    // The winner may be an attempt, which has sold nothing.
    let (series, _) = skip_losers(others, chosen, target).unwrap_or(chosen);
    Some(match doubt_about(others, series, target) {
        Ok(Some(doubt)) => format!("note that {doubt}"),
        Ok(None) | Err(_) => format!("choose --series {}", series.dir.number),
    })
}

/// Says why another series than `chosen` may have the orders, and how to choose.
fn doubt_about(
    all: &[ArchiveSeries],
    chosen: &ArchiveSeries,
    target: RestoreTarget,
) -> Result<Option<String>, Failure> {
    if target == RestoreTarget::End
        && let Some(doubt) = doubt_about_end(all, chosen)
    {
        return Ok(Some(doubt));
    }

    let Some(abandoned) = abandoned_before(all, chosen)? else {
        return Ok(None);
    };

    // An attempt may lack orders of the series that it was restored from.
    let others = without_attempts(all);
    let earlier = abandoned_before(&others, chosen)?.unwrap_or(abandoned).dir.number;
    let newer = chosen.dir.number;
    Ok(Some(format!(
        "the cluster of series {newer} began without the promotions of series {earlier}, as after \
         the loss of all disks. Choose --series {earlier} for the orders from before, or --series \
         {newer} for the new cluster"
    )))
}

/// Reports another series that ends later than `chosen`, unless it has lost a verdict or is an
/// attempt. An archiver that starts on an emptied directory counts from 1 again, so a copy that has
/// kept the deleted series has the latest orders under a lower number.
fn doubt_about_end(all: &[ArchiveSeries], chosen: &ArchiveSeries) -> Option<String> {
    let chosen_end = chosen.end_time();
    let (other_end, other) = all
        .iter()
        .filter(|series| series.dir != chosen.dir && series.dir.lost_to().is_empty())
        .filter(|series| series.end_time() > chosen_end && !is_attempt(all, series))
        .map(|series| (series.end_time(), series.dir.number))
        .max()?;

    let number = chosen.dir.number;
    let advice = if other_end > now() {
        format!(
            "That is in the future, so a clock was wrong. Choose --series {number} or --series {other}"
        )
    } else {
        format!(
            "Choose --series {other} for the latest orders, or --series {number} to restore without them"
        )
    };
    Some(format!(
        "series {number} ends at {}, but series {other} continues until {}. {advice}",
        time_text(chosen_end),
        time_text(other_end),
    ))
}

/// One line for each series, each after a line break.
fn describe<'a>(all: impl Iterator<Item = &'a ArchiveSeries>) -> String {
    let describe = |series: &ArchiveSeries| {
        let oldest = series.bases.first()?;
        let winner = series.dir.lost_to().pop();
        let lost =
            winner.map_or_else(String::new, |winner| format!("; it has lost to history {winner}"));

        Some(format!(
            "\n  series {} (history {}) starts at {}, and has the cursors {} to {}{lost}",
            series.dir.number,
            series.dir.history,
            time_text(oldest.at),
            cursor_text(cursor_after(oldest.position.index)),
            cursor_text(cursor_after(series.last_index())),
        ))
    };
    all.filter_map(describe).collect()
}

fn roll_forward(
    series: &ArchiveSeries,
    base: &BaseFile,
    target: RestoreTarget,
    mut on_segment: impl FnMut(usize, usize),
) -> Result<RollForward, Failure> {
    base.verify()?;
    let mut state =
        RollForward::load(&base.path, target).map_err(|error| unusable(&base.path, &error))?;

    let mut previous = (base.path.as_path(), base.position);
    let mut complete_until = base.at;
    let is_covered = |until: UnixMs| matches!(target, RestoreTarget::Time(time) if time <= until);
    let segments = series.segments_after(base.position);

    for (done, file) in segments.iter().enumerate() {
        if state.has_reached_target() {
            break;
        }

        let next = series.read(file).and_then(|segment| {
            check_no_gap(previous, (&file.path, segment.after))?;
            Ok(segment)
        });
        // Fail on an unreadable segment even if the target time seems covered. The segment may
        // start with a decision that was made before that time but committed after it. Only reading
        // a decision from after the target time rules this out.
        let segment = next.map_err(|problem| with_advice(problem, previous.1.index))?;

        let damaged = |error| unusable(&file.path, &error);
        state.apply(&segment).map_err(damaged)?;
        let until = segment.complete_until().map_err(damaged)?;
        complete_until = complete_until.max(until.unwrap_or(complete_until));

        previous = (&file.path, file.end);
        on_segment(done + 1, segments.len());
    }

    if state.has_reached_target() || is_covered(complete_until) || target == RestoreTarget::End {
        return Ok(state);
    }

    // The log has ended before the target. A later base backup shows why: either segments are
    // missing, or nothing has happened since.
    if let Some(newest) = series.bases.last() {
        check_no_gap(previous, (&newest.path, newest.position))
            .map_err(|problem| with_advice(problem, previous.1.index))?;
        complete_until = complete_until.max(newest.at);
    }
    if let Some(until) = series.dir.idle_until(previous.1)? {
        complete_until = complete_until.max(until);
    }

    if is_covered(complete_until) {
        return Ok(state);
    }

    let number = series.dir.number;
    Err(Failure::Usage(format!(
        "series {number} of the archive ends at {}, before --until. Later changes, if there were \
         any, are not in it. To restore all of it, replace --until with --series {number}",
        time_text(complete_until)
    )))
}

/// Reads the segments that lead to `state`, newest first. A sink may be further behind than the
/// base backup, so they go back until the cluster's retention, or until one cannot be read.
fn segments_for_feed<'a, F: FnMut(usize, usize)>(
    series: &'a ArchiveSeries,
    state: &RollForward,
    mut on_segment: F,
) -> impl Iterator<Item = Segment> + use<'a, F> {
    let config: ClusterConfig =
        state.config().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let retained_from = UnixMs(state.at().0.saturating_sub(config.flow_retention_ms));
    let is_retained = move |segment: &Segment| {
        segment.complete_until().ok().flatten().is_none_or(|until| until >= retained_from)
    };

    let before = series.segments.partition_point(|file| file.end.index < state.index());
    let files = &series.segments[..series.segments.len().min(before + 1)];
    let read = move |(done, file)| {
        on_segment(done + 1, files.len());
        series
            .read(file)
            .inspect_err(|failure| {
                print_warning(format_args!(
                    "{failure}. The restored orders are complete, but the change feed lacks the \
                     changes up to the end of that file"
                ));
            })
            .ok()
    };
    files.iter().rev().enumerate().map_while(read).take_while(is_retained)
}

/// Adds advice to `problem`, naming the last point that can still be restored.
fn with_advice(problem: Failure, last_index: u64) -> Failure {
    match problem {
        Failure::Check(problem) => Failure::Check(format!(
            "{problem}. Fetch the file from a copy of the archive, or restore the state before it \
             with --until {}",
            cursor_text(cursor_after(last_index))
        )),
        problem => problem,
    }
}

fn failure_of(error: &RestoreError) -> Failure {
    if error.is_usage_error() {
        Failure::Usage(error.to_string())
    } else {
        Failure::Server(error.to_string())
    }
}
