//! The process metrics of Prometheus' client libraries, under their standard names.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use rustix::process::{Resource, getrlimit};

use super::page::Page;
use crate::process::{ProcessMemory, ProcessTimes, open_files};

/// Reads the process metrics at each scrape. It omits those that the system does not report.
#[derive(Debug)]
pub(super) struct ProcessCollector;

impl Collector for ProcessCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = Page(encoder);
        if let Some(times) = ProcessTimes::read() {
            let cpu = ConstCounter::new(times.cpu_seconds);
            page.single("process_cpu_seconds", "User and system CPU time", &cpu)?;

            let help = "Unix time of the start";
            let start = ConstGauge::new(times.started_at);
            page.single("process_start_time_seconds", help, &start)?;
        }

        let mut gauge = |name, help, value: Option<u64>| {
            value.map_or(Ok(()), |value| page.gauge(name, help, value))
        };

        let memory = ProcessMemory::read();
        let resident = memory.map(|memory| memory.resident_bytes);
        gauge("process_resident_memory_bytes", "Resident memory", resident)?;

        let help = "Size of the address space";
        let size = memory.map(|memory| memory.virtual_bytes);
        gauge("process_virtual_memory_bytes", help, size)?;

        let help = "Limit of the address space";
        let limit = getrlimit(Resource::As);
        gauge("process_virtual_memory_max_bytes", help, limit.current)?;

        let threads = memory.map(|memory| memory.threads);
        gauge("process_threads", "Operating system threads", threads)?;
        gauge("process_open_fds", "Open file descriptors", open_files())?;

        let limit = getrlimit(Resource::Nofile).current;
        gauge("process_max_fds", "Limit of open file descriptors", limit)
    }
}
