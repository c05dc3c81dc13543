//! An operator's mistakes beside a healthy cluster: a stray node in the wrong data centre, and a
//! restore of a cluster that is still running.
//!
//! Invariant: the extra host is gone afterwards, and the cluster has its members again.

use std::time::Duration;

use qiang_engine::command::{Grab, sum_items};
use qiang_engine::promotion::Channel;
use qiang_engine::{Command, Pin, PromotionId, Refusal};
use qiang_raft::runtime::Random;
use qiang_storage::node_number;
use rand::RngExt;
use rand::seq::IteratorRandom;
use tokio::time::{Instant, sleep};

use super::Deployment;
use super::host::{Host, HostSettings};
use crate::environment::machine::Process;
use crate::workloads::backups;
use crate::workloads::buyers::order_id;

/// How long a stray node tries to join. A member can be replaced after 10 s without contact.
const STRAY_RUNS_FOR: Duration = Duration::from_secs(13);

/// How long an operator tries a restored node after each start. It outlasts the node's wait for
/// calls.
const RESTORED_RUNS_FOR: Duration = Duration::from_secs(4);

/// The pause before a grab is sent again, after it has met a full queue.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// A restored node crashes within this time of its first start, so some crash while they wait.
const RESTORED_CRASHES_WITHIN_MS: u64 = 3_000;

/// A member is down for up to this long before a restored node takes its address. The other members
/// call it less and less often, so the restored node can lead before their next call.
const MEMBER_DOWN_MS_MAX: u64 = 5_000;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How a restored node is connected to its source cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contact {
    /// It has the same `--peers` as the members.
    ListsMembers,
    /// It has the address of a member that is down, so the other members call it.
    IsCalled,
    /// It is cut off from them.
    None,
}

impl Deployment {
    /// While a voter reboots, an empty node of the other data centre starts with that voter's name
    /// or node number. It must not take the voter's place.
    pub(super) async fn start_stray_node(&mut self) -> Result<(), String> {
        let votes = |it: Process| it.node.cluster().voters().contains(&it.node.node_id());
        let voters = self.hosts.iter_mut().filter(|host| host.process().is_some_and(votes));
        let rebooting = voters.choose(&mut Random).ok_or("no voter runs")?;
        let process = rebooting.process().ok_or("a member does not run")?;

        let (number, own) = (node_number(process.node.node_id()), &rebooting.settings);
        let dc = own.dc;
        let mut settings = HostSettings { dc: if dc == "a" { "b" } else { "a" }, ..own.clone() };
        if Random.random_range(0..2) == 0 {
            (settings.name, settings.node_number) = ("stray".to_owned(), Some(number));
        }
        self.site.trace.note(format_args!("a stray {settings:?}"));

        rebooting.crash();
        let mut stray = Host::with(self.free_number(), &self.site, settings);
        stray.start();
        sleep(STRAY_RUNS_FOR).await;
        stray.crash();

        for process in self.hosts.iter().filter_map(Host::process) {
            let cluster = process.node.cluster();
            let is = cluster.find(number).map(|id| &cluster.nodes[&id].info.dc);
            if !is.as_ref().is_ok_and(|is| *is == dc) {
                return Err(format!(
                    "node {number} of data centre {dc} was replaced by a node of {is:?}"
                ));
            }
        }

        self.settle().await
    }

    /// Restores a backup while the cluster runs, and sells the promotion's only unit in the
    /// cluster. The restored node must let an operator recover an order for that unit if, and only
    /// if, it has no contact.
    pub(super) async fn restore_beside(&mut self, promotion: &PromotionId) -> Result<(), String> {
        let place = Random.random_range(0..self.hosts.len());
        let source = self.hosts[place].process().ok_or("a member does not run")?;
        let backup = self.site.home.join("backup");
        let file = backups::take(&source).await?;
        std::fs::write(&backup, file).map_err(|error| error.to_string())?;

        if !grab(source, promotion, "in the cluster", Sender::Buyer).await {
            return Err("the cluster does not sell".to_owned());
        }

        let contacts = [Contact::ListsMembers, Contact::IsCalled, Contact::None];
        let contact = contacts[Random.random_range(0..contacts.len())];
        self.site.trace.note(format_args!("a restore: {contact:?}"));
        let number = if contact == Contact::IsCalled {
            self.hosts[place].crash();
            let down_ms = Random.random_range(0..MEMBER_DOWN_MS_MAX);
            sleep(Duration::from_millis(down_ms)).await;
            self.hosts[place].number
        } else {
            self.free_number()
        };

        let settings = HostSettings {
            name: "restored".to_owned(),
            peers: (contact != Contact::ListsMembers).then(Vec::new),
            ..HostSettings::of(number)
        };
        let mut restored = Host::with(number, &self.site, settings);
        restored.restore(&backup)?;

        let until_crash = Duration::from_millis(Random.random_range(0..RESTORED_CRASHES_WITHIN_MS));
        let mut has_sold = sells_within(&mut restored, promotion, until_crash).await;
        has_sold |= sells_within(&mut restored, promotion, RESTORED_RUNS_FOR).await;
        match (contact, has_sold) {
            (Contact::None, false) => {
                Err("a restored node without contact recovers nothing".to_owned())
            }
            (Contact::None, true) | (_, false) => self.settle().await,
            (_, true) => Err(format!(
                "a restored node ({contact:?}) recovered an order beside its running cluster"
            )),
        }
    }

    /// A number in the network that no member has.
    fn free_number(&self) -> u64 {
        self.hosts.len() as u64 + 1
    }
}

/// Runs a host for `duration`, while an operator keeps sending a grab. Returns whether it was
/// granted.
async fn sells_within(host: &mut Host, promotion: &PromotionId, duration: Duration) -> bool {
    let (until, mut grabs) = (Instant::now() + duration, Vec::new());
    host.start();
    while Instant::now() < until {
        sleep(POLL_INTERVAL).await;
        grabs.extend(host.process().map(|it| grab(it, promotion, "beside it", Sender::Operator)));
    }
    host.crash();
    sleep(POLL_INTERVAL).await;
    futures::future::join_all(grabs).await.contains(&true)
}

/// Who sends a grab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    Buyer,
    /// It recovers a lost order, which is allowed before the take-over.
    Operator,
}

/// Sends a grab at once. The future says whether it was granted.
///
/// A few commands fill a simulated queue. That does not show whether the cluster sells, so the grab
/// is then retried once.
pub(super) fn grab(
    process: Process,
    promotion: &PromotionId,
    order: &str,
    sender: Sender,
) -> impl Future<Output = bool> + use<> {
    let grab = Grab::new(
        order_id(order),
        Pin::new(order).expect("an id"),
        [203, 0, 113, 9].into(),
        Channel::App,
        sum_items([(promotion.clone(), 1)]).expect("one unit"),
    );
    let command = match sender {
        Sender::Buyer => Command::Grab(grab),
        Sender::Operator => Command::Grab(grab).as_recovery(None),
    };

    let response = process.life.clone().spawn(async move {
        let result = process.clone().send(command.clone()).await;
        if !matches!(result, Err(Refusal::Overloaded)) {
            return result;
        }
        sleep(RETRY_AFTER).await;
        process.send(command).await
    });
    async { matches!(response.await, Ok(Ok(_))) }
}
