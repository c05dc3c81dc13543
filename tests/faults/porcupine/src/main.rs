//! A second opinion on the histories of `./dev faults`: `porcupine-rs` checks each promotion's
//! history for linearizability. The arguments are files with one history in each line.
//!
//! Invariant: this program shares no code with the judge. A search that runs out of time counts as
//! unchecked, never as linearizable.

mod model;

use std::error::Error;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::ExitCode;
use std::time::Duration;

use porcupine_rs::CheckResult;

use model::History;

/// The time for one history. A typical one needs a few milliseconds.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The check fails if it finishes a smaller share of the histories.
const FINISHED_PERCENT_MIN: usize = 99;

fn main() -> ExitCode {
    let mut code = ExitCode::SUCCESS;
    for path in std::env::args().skip(1) {
        if let Err(why) = check_file(&path) {
            eprintln!("error: {path}: {why}");
            code = ExitCode::FAILURE;
        }
    }
    code
}

fn check_file(path: &str) -> Result<(), Box<dyn Error>> {
    let (mut linearizable, mut illegal, mut unchecked, mut calls) = (0, 0, 0, 0);
    for line in BufReader::new(File::open(path)?).lines() {
        let history: History = serde_json::from_str(&line?)?;
        calls += history.calls.len();
        match history.check(TIMEOUT) {
            CheckResult::Ok => linearizable += 1,
            CheckResult::Illegal => {
                illegal += 1;
                println!("promotion {} is NOT linearizable", history.promotion);
            }
            CheckResult::Unknown => {
                unchecked += 1;
                println!("promotion {} is unchecked", history.promotion);
            }
        }
    }
    let all = linearizable + illegal + unchecked;
    println!(
        "{path}: {all} histories with {calls} calls: {linearizable} linearizable, {illegal} not \
         linearizable, {unchecked} unchecked"
    );
    if illegal > 0 {
        return Err("a history is not linearizable".into());
    }
    if all == 0 || linearizable * 100 < all * FINISHED_PERCENT_MIN {
        return Err("too few histories were checked".into());
    }
    Ok(())
}
