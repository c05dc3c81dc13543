//! The arguments of `qiang-load soak`.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, value_parser};

use super::compare::{default_directory, find_qiang, stop_on_signals};
use super::print;
use super::run::runtime;
use crate::compare::BenchEnv;
use crate::error::LoadTestError;
use crate::soak::{SETTLING_MINUTES, Soak};

#[derive(Debug, Args)]
pub(super) struct SoakArgs {
    /// Duration in minutes; the first two are excluded from the growth check
    #[arg(long, value_name = "N", default_value_t = 5)]
    #[arg(value_parser = value_parser!(u64).range(SETTLING_MINUTES + 2..=100_000))]
    minutes: u64,
    /// Orders per second
    #[arg(long, value_name = "N", default_value_t = 400)]
    #[arg(value_parser = value_parser!(u64).range(10..=10_000))]
    rate: u64,
    /// Path of the qiang binary; by default it is searched for as in `compare`
    #[arg(long, value_name = "FILE")]
    qiang: Option<PathBuf>,
    /// Port of the first node, as in `qiang demo`. Default: a free port
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
}

pub(super) fn run(args: &SoakArgs) -> Result<(), LoadTestError> {
    let env = BenchEnv {
        qiang: find_qiang(args.qiang.as_ref())?,
        directory: default_directory(),
        runtime: runtime()?,
        stop: Arc::default(),
        tigerbeetle: None,
    };
    stop_on_signals(&env.runtime, &env.stop)?;

    let soak = Soak { minutes: args.minutes, rate: args.rate, base_port: args.base_port };
    soak.run(&env, print)
}
