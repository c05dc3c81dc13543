//! Restores an archive, at any point that it covers.

use std::path::Path;

use clap::Args;
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::time::Time;
use qiang_consumers::archive::{self, ArchivedCallOff, cursor_text, time_text};
use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use qiang_engine::PromotionId;
use qiang_raft::backup::RestoreTarget;
use serde_json::json;

use super::NewNodeArgs;
use crate::cli::cells::local_time;
use crate::cli::output::Output;
use crate::cli::progress::Progress;
use crate::cli::values::{Prompt, TimeArg};

#[derive(Debug, Args)]
#[command(next_help_heading = "From an archive")]
pub(super) struct ArchiveArgs {
    /// Restore the changes up to and including this time (RFC 3339) or this cursor of
    /// /v1/changes; defaults to the end of the archive
    #[arg(long, value_name = "TIME|CURSOR", value_parser = target, group = "target")]
    until: Option<RestoreTarget>,
    /// Restore the changes before the request that made the change with this cursor
    #[arg(long, value_name = "CURSOR", value_parser = cursor, group = "target")]
    before: Option<u64>,
    /// Restore the state just before this promotion was called off. Asks for confirmation unless
    /// the running cluster (--server) shows that this discards no other changes
    #[arg(long, value_name = "PROMOTION_ID", group = "target")]
    before_call_off: Option<PromotionId>,
    /// Use this series of the archive; `qiang archive verify` lists them
    #[arg(long, value_name = "NUMBER")]
    series: Option<u64>,
}

impl ArchiveArgs {
    /// One of the flags that were given.
    pub(super) fn first_flag(&self) -> Option<&'static str> {
        let flags = [
            self.until.map(|_| "--until"),
            self.before.map(|_| "--before"),
            self.before_call_off.as_ref().map(|_| "--before-call-off"),
            self.series.map(|_| "--series"),
        ];
        flags.into_iter().flatten().next()
    }
}

fn target(text: &str) -> Result<RestoreTarget, String> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(RestoreTarget::Time(text.parse::<TimeArg>()?.unix_ms()));
    }
    let advice = |why| format!("{why}, or a time such as 2027-11-11T20:00:00+08:00");
    cursor(text).map(RestoreTarget::Cursor).map_err(advice)
}

fn cursor(text: &str) -> Result<u64, String> {
    // Require a cursor's full length, so that a Unix time or a date is not mistaken for a cursor.
    match text.parse() {
        Ok(cursor) if text.len() == Cursor::DIGITS => Ok(cursor),
        _ => Err(format!("write a cursor with all its {} digits", Cursor::DIGITS)),
    }
}

/// Finds and prints the call-off. Asks for confirmation if the restore may discard other changes
/// too.
async fn confirm_undo(
    dir: &Path,
    series: Option<u64>,
    promotion_id: &PromotionId,
    client: &Client,
    prompt: Prompt,
) -> Result<ArchivedCallOff, Failure> {
    let (mut call_off, end) = archive::find_call_off(dir, series, promotion_id)?;
    print_stderr(format_args!("the call-off began at {}", call_off.describe()));

    let compared = call_off.count_unarchived(promotion_id, &end, client).await;
    if !call_off.discards_nothing_else() {
        let later = &call_off.later;
        print_stderr(format_args!(
            "later changes that the restored node will lack: grants: {}, payments: {}, others: {}. \
             `qiang changes --after {}` lists them while the old cluster runs",
            later.grants,
            later.payments,
            later.others,
            cursor_text(call_off.cursor)
        ));
    }

    if let Err(failure) = &compared {
        print_stderr(format_args!(
            "cannot compare the archive with the running cluster: {failure}. The restored node will \
             also lack all changes after the archive's end. To count them, name a node with --server"
        ));
    }

    if compared.is_err() || !call_off.discards_nothing_else() {
        prompt.confirm("Restore without these changes?")?;
    }
    Ok(call_off)
}

pub(super) async fn run(
    dir: &Path,
    args: &ArchiveArgs,
    node: &NewNodeArgs,
    client: impl FnOnce() -> Result<Client, Failure>,
    prompt: Prompt,
    out: &mut Output,
) -> Result<(), Failure> {
    let options = node.options()?;

    let mut target = args.before.map(RestoreTarget::Before);
    let mut series = args.series;
    if let Some(promotion_id) = &args.before_call_off {
        let call_off = confirm_undo(dir, series, promotion_id, &client()?, prompt).await?;
        target = Some(RestoreTarget::Before(call_off.cursor));
        series = Some(call_off.series);
    }
    let target = target.or(args.until).unwrap_or(RestoreTarget::End);

    let progress = Progress::new("replaying the log".to_owned(), "segments");
    let on_segment = |done, total| progress.show_on_terminal(done, total);
    let restored = archive::restore(dir, target, series, &options, on_segment);
    progress.end();
    let restored = restored?;

    node.create_token_of_copy()?;
    node.announce_take_over();

    let point = &restored.point;
    if let Some(all_series) = &restored.all_series {
        let used = restored.series;
        print_stderr(format_args!(
            "the archive has several series, and series {used} was used{all_series}"
        ));
    }
    if point.cursor < restored.last_cursor {
        print_stderr(format_args!(
            "the series continues up to the cursor {}. The restored node lacks those later changes, \
             so it sells the units of later orders again",
            cursor_text(restored.last_cursor)
        ));
    }
    if let Some(cursor) = point.no_room_until {
        print_stderr(format_args!(
            "the disk has no room for all old changes beside the node's reserve. The restored \
             orders are complete, but the change feed lacks the changes up to the cursor {}. If a \
             sink needs them, free some space, such as that of earlier attempts in lost+found, and \
             restore again",
            cursor_text(cursor)
        ));
    }
    if point.is_config_uncertain {
        print_stderr(format_args!(
            "the archive lacks the configuration versions after {}, so a later one may have been in \
             effect: check `qiang config get`",
            point.config_version
        ));
    }

    if out.is_json() {
        let summary = json!({
            "cluster_id": point.cluster_id,
            "node_id": options.node_id,
            "data_dir": options.data_dir.to_string_lossy(),
            "series": restored.series,
            "history": restored.history,
            "base": restored.base.to_string_lossy(),
            "cursor": cursor_text(point.cursor),
            "at": time_text(point.at),
            "config_version": point.config_version,
            "promotions": point.promotions,
            "held_orders": point.held_orders,
            "overdue_orders": point.overdue_orders,
        });
        return out.json(&summary.to_string());
    }

    let next_step =
        if node.is_copy() { "Start it" } else { "Stop the old cluster. Then start this node" };
    out.text(&format!(
        "{} is node {} of the new cluster {}, with the state of {} (cursor {} of history {})\n\
         Promotions: {}. Held orders: {}, of which {} are overdue\n\
         {next_step}{}",
        options.data_dir.display(),
        options.node_id,
        point.cluster_id,
        local_time(Time(point.at)),
        cursor_text(point.cursor),
        restored.history,
        point.promotions,
        point.held_orders,
        point.overdue_orders,
        node.how_to_start(options.node_id),
    ))
}

#[cfg(test)]
mod tests {
    use qiang_engine::UnixMs;

    use super::*;

    #[test]
    fn a_target_is_a_full_cursor_or_a_time_with_an_offset() {
        let cursor = RestoreTarget::Cursor(196_607);
        assert_eq!(target("00000000000000196607"), Ok(cursor));
        let time = RestoreTarget::Time(UnixMs(1_500));
        assert_eq!(target("1970-01-01T08:00:01.5+08:00"), Ok(time));
        let too_large = "99999999999999999999";
        for wrong in ["", "1800000000", too_large, "2027-11-11 20:00", "-1"] {
            assert!(target(wrong).is_err(), "{wrong:?} was accepted");
        }
    }
}
