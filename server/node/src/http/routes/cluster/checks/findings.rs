//! Collects what one check finds, and summarises it in one line.

use qiang_api::reply::checks_view::{CheckStatus, CheckView};

/// The most single findings that a line spells out.
const SHOWN_MAX: usize = 5;

/// The most promotions that one finding names.
const NAMED_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// There can be any number of these, so a line shows only the worst.
    singles: Vec<Finding>,
    /// One warning for each kind of mistake. There are few kinds, so a line shows them all.
    summaries: Vec<Finding>,
}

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

    /// Adds the only warning of its kind, which names all that it applies to.
    pub(super) fn summarise(&mut self, detail: impl Into<String>, remedy: impl Into<String>) {
        let status = CheckStatus::Warning;
        self.summaries.push(Finding { status, detail: detail.into(), remedy: remedy.into() });
    }

    fn add(&mut self, status: CheckStatus, detail: String, remedy: String) {
        self.singles.push(Finding { status, detail, remedy });
    }

    /// The result of the check `name`, with the worst findings first. Without findings, its detail
    /// is `if_none`.
    pub(super) fn into_check(mut self, name: &str, if_none: impl Into<String>) -> CheckView {
        self.singles.sort_by_key(|finding| std::cmp::Reverse(finding.status));
        let (shown, rest) = self.singles.split_at(SHOWN_MAX.min(self.singles.len()));

        let mut details: Vec<String> = shown.iter().map(|finding| finding.detail.clone()).collect();
        if !rest.is_empty() {
            details.push(format!("and {} more", rest.len()));
        }
        details.extend(self.summaries.iter().map(|summary| summary.detail.clone()));

        let mut remedies: Vec<&str> = Vec::new();
        for finding in shown.iter().chain(&self.summaries) {
            if !remedies.contains(&finding.remedy.as_str()) {
                remedies.push(&finding.remedy);
            }
        }

        let worst = shown.first().or(self.summaries.first());
        CheckView {
            name: name.to_owned(),
            status: worst.map_or(CheckStatus::Ok, |finding| finding.status),
            detail: worst.map_or_else(|| if_none.into(), |_| details.join("; ")),
            remedy: worst.map(|_| remedies.join(". ")),
            not_applicable: false,
        }
    }

    /// The result of the check `name` of something that the cluster does not use. Without findings,
    /// it is not applicable for this `reason`.
    pub(super) fn into_unused(self, name: &str, reason: &str) -> CheckView {
        let check = self.into_check(name, reason);
        CheckView { not_applicable: check.status == CheckStatus::Ok, ..check }
    }
}

/// Lists the first of `names`, with an ellipsis for the rest. `None` if there are no names.
pub(super) fn list<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut named: Vec<&str> = names.by_ref().take(NAMED_MAX).collect();
    named.extend(names.next().map(|_| "…"));
    (!named.is_empty()).then(|| named.join(", "))
}
