//! When the sales leader switches the site mode. The rules are a pure function of what it observes.
//!
//! ```text
//!          a primary is set        the other site is overdue
//! Quorum ───────────────────▶ Both ─────────────────────────▶ Alone
//!    ▲                        │  ▲                            │  ▲
//!    └────────────────────────┘  │             it has caught  │  │ it is overdue
//!     the primary is cleared,    │             up             ▼  │
//!     and the voters are spread  └───────────────────────── Rejoining
//!                                  it has stored the switch
//! ```
//!
//! Invariant: only a site that has a majority of the voters continues alone. So the right to do so
//! moves to a new primary in one step, together with the votes.

use qiang_engine::UnixMs;
use qiang_engine::sites::{LoneSite, SiteMode};

/// What the leader observes.
#[derive(Debug, Clone)]
pub(super) struct Observed {
    pub mode: SiteMode,
    /// The primary in the desired state.
    pub primary: Option<String>,
    pub layout: Layout,
    pub other_site: OtherSite,
    /// Whether the desired state is current, and the group has exactly its voters.
    pub has_planned_voters: bool,
    /// Whether the sites that the mode requires have stored the last switch.
    pub is_switch_stored: bool,
}

/// Where the members of the sales group are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Layout {
    /// All are in this site.
    OneSite(String),
    /// They are in two sites, and this one has a majority of the voters.
    MajorityIn(String),
    /// Every quorum needs both sites.
    Spread,
}

/// The state of the site without the majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OtherSite {
    /// It has kept up with the log for a while.
    Steady,
    /// An entry has waited for it, or it has been silent or without disk space, for the whole
    /// timeout.
    Overdue,
    /// Neither.
    Unsteady,
}

impl Observed {
    /// The mode to switch to, if any.
    pub(super) fn next_mode(&self, now: UnixMs) -> Option<SiteMode> {
        let is_wanted = self.primary.is_some();
        let next = match (&self.layout, &self.mode, self.other_site) {
            (Layout::OneSite(_), ..) if !is_wanted => SiteMode::Quorum,
            (Layout::OneSite(dc), ..) if self.primary.as_ref() == Some(dc) => self.alone(dc, now),
            (Layout::OneSite(_), ..) => return None,
            (_, SiteMode::Quorum, _) => is_wanted.then_some(SiteMode::Both)?,
            (Layout::MajorityIn(dc), _, OtherSite::Overdue) => self.alone(dc, now),
            (_, SiteMode::Alone(lone), OtherSite::Steady) => SiteMode::Rejoining(lone.clone()),
            (_, SiteMode::Rejoining(_), _) if self.is_switch_stored => SiteMode::Both,
            (_, SiteMode::Both, _) if !is_wanted && self.has_planned_voters => SiteMode::Quorum,
            _ => return None,
        };
        (next != self.mode).then_some(next)
    }

    /// Whether a site would start to continue alone if the other one were overdue.
    pub(super) fn may_go_alone(&self) -> bool {
        match (&self.layout, &self.mode) {
            (Layout::MajorityIn(dc), SiteMode::Alone(lone)) => lone.dc != *dc,
            (Layout::MajorityIn(_), mode) => mode.requires_both(),
            _ => false,
        }
    }

    /// The mode in which `dc` is alone. An attempt to rejoin does not change since when it is.
    fn alone(&self, dc: &str, now: UnixMs) -> SiteMode {
        let before = self.mode.lone_site().filter(|lone| lone.dc == dc);
        SiteMode::Alone(LoneSite {
            dc: dc.to_owned(),
            since: before.map_or(now, |lone| lone.since),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = UnixMs(900);

    fn lone(dc: &str, since: u64) -> LoneSite {
        LoneSite { dc: dc.to_owned(), since: UnixMs(since) }
    }

    /// The next mode in a cluster with the primary a, after `adjust` has changed the observation.
    fn next(
        mode: SiteMode,
        other_site: OtherSite,
        adjust: impl FnOnce(&mut Observed),
    ) -> Option<SiteMode> {
        let mut observed = Observed {
            mode,
            primary: Some("a".to_owned()),
            layout: Layout::MajorityIn("a".to_owned()),
            other_site,
            has_planned_voters: true,
            is_switch_stored: false,
        };
        adjust(&mut observed);
        observed.next_mode(NOW)
    }

    #[test]
    fn the_switch_back_counts_only_once_the_other_site_has_stored_it() {
        let alone = SiteMode::Alone(lone("a", 5));
        let rejoining = SiteMode::Rejoining(lone("a", 5));
        assert_eq!(next(alone.clone(), OtherSite::Unsteady, |_| ()), None);
        let steady = next(alone.clone(), OtherSite::Steady, |_| ());
        assert_eq!(steady, Some(rejoining.clone()));
        assert_eq!(next(rejoining.clone(), OtherSite::Steady, |_| ()), None);
        let failed = next(rejoining.clone(), OtherSite::Overdue, |_| ());
        assert_eq!(failed, Some(alone));
        let stored = next(rejoining, OtherSite::Steady, |it| {
            it.is_switch_stored = true;
        });
        assert_eq!(stored, Some(SiteMode::Both));
    }

    #[test]
    fn the_old_primary_continues_alone_until_the_votes_have_moved() {
        let moving = |it: &mut Observed| it.primary = Some("b".to_owned());
        let before = next(SiteMode::Both, OtherSite::Overdue, moving);
        assert_eq!(before, Some(SiteMode::Alone(lone("a", NOW.0))));
        let spread = |it: &mut Observed| it.layout = Layout::Spread;
        assert_eq!(next(SiteMode::Both, OtherSite::Overdue, spread), None);
    }

    #[test]
    fn both_sites_stay_required_until_the_voters_are_spread_again() {
        for (has_planned_voters, expected) in [(false, None), (true, Some(SiteMode::Quorum))] {
            let cleared = |it: &mut Observed| {
                it.primary = None;
                it.has_planned_voters = has_planned_voters;
            };
            assert_eq!(next(SiteMode::Both, OtherSite::Steady, cleared), expected);
        }
    }

    #[test]
    fn a_cluster_without_a_primary_never_switches() {
        let cleared = |it: &mut Observed| it.primary = None;
        assert_eq!(next(SiteMode::Quorum, OtherSite::Overdue, cleared), None);
    }
}
