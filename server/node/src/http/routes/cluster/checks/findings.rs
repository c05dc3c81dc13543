//! Collects what one check finds, and summarises it in one line.

use qiang_api::reply::checks_view::{CheckStatus, CheckView};

/// The most findings that a line spells out.
const SHOWN_MAX: usize = 5;

#[derive(Debug, Default)]
pub(super) struct Findings(Vec<Finding>);

#[derive(Debug)]
struct Finding {
    status: CheckStatus,
    detail: String,
    remedy: String,
}

impl Findings {
    /// Adds something that must be fixed before a sale.
    pub(super) fn fail(&mut self, detail: impl Into<String>, remedy: impl Into<String>) {
        self.add(CheckStatus::Failed, detail.into(), remedy.into());
    }

    /// Adds something that may be intended.
    pub(super) fn warn(&mut self, detail: impl Into<String>, remedy: impl Into<String>) {
        self.add(CheckStatus::Warning, detail.into(), remedy.into());
    }

    fn add(&mut self, status: CheckStatus, detail: String, remedy: String) {
        self.0.push(Finding { status, detail, remedy });
    }

    /// The result of the check `name`, with the worst findings first. Without findings, its detail
    /// is `if_none`.
    pub(super) fn into_check(mut self, name: &str, if_none: impl Into<String>) -> CheckView {
        self.0.sort_by_key(|finding| std::cmp::Reverse(finding.status));
        let (shown, rest) = self.0.split_at(SHOWN_MAX.min(self.0.len()));

        let mut details: Vec<String> = shown.iter().map(|finding| finding.detail.clone()).collect();
        if !rest.is_empty() {
            details.push(format!("and {} more", rest.len()));
        }

        let mut remedies: Vec<&str> = Vec::new();
        for finding in shown {
            if !remedies.contains(&finding.remedy.as_str()) {
                remedies.push(&finding.remedy);
            }
        }

        let worst = shown.first();
        CheckView {
            name: name.to_owned(),
            status: worst.map_or(CheckStatus::Ok, |finding| finding.status),
            detail: worst.map_or_else(|| if_none.into(), |_| details.join("; ")),
            remedy: worst.map(|_| remedies.join(". ")),
        }
    }
}
