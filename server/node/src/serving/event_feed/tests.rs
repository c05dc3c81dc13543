//! Which events a sequence of scans produces, and which subscribers receive them.

use super::*;
use PromotionState::{Active, Deleted, Ended, Scheduled, SoldOut, Stopped};

fn id(text: &str) -> PromotionId {
    PromotionId::new(text).unwrap()
}

/// The feed after these scans.
fn feed_of(scans: &[&[(&str, PromotionState)]]) -> EventFeed {
    let (mut known, mut feed) = (LastStates::default(), EventFeed::new("1-5".to_owned()));
    for scan in scans {
        let states = scan.iter().map(|(name, state)| (id(name), *state));
        let (changes, closed) = known.scan(states.collect(), |_| Some(Ended));
        for change in changes {
            feed.add(&change, UnixMs(7));
        }
        feed.close(&closed, Instant::now());
    }
    feed
}

/// The id, event name and promotion of each message after `number`.
fn events_after(feed: &EventFeed, number: u64) -> Vec<String> {
    let text = feed.after(number, number).map_or(Bytes::new(), |(text, _)| text);
    let text = String::from_utf8(text.to_vec()).unwrap();
    let messages = text.split_terminator("\n\n").map(|message| {
        let lines: Vec<&str> = message.lines().collect();
        let data: serde_json::Value = serde_json::from_str(&lines[2]["data: ".len()..]).unwrap();
        let promotion = data["promotion_id"].as_str().unwrap();
        format!("{} {} {promotion}", &lines[0]["id: ".len()..], &lines[1]["event: ".len()..])
    });
    messages.collect()
}

#[test]
fn every_change_of_state_has_its_name() {
    let mut known = LastStates::default();
    let mut seen = |state| {
        let (changes, _) = known.scan(vec![(id("A"), state)], |_| None);
        changes.first().map(|change| change.event)
    };
    for (state, event) in [
        (Scheduled, None),
        (Active, Some("active")),
        (Active, None),
        (SoldOut, Some("sold_out")),
        (Active, Some("restocked")),
        (Scheduled, Some("stopped")),
        (Scheduled, None),
        (Active, Some("active")),
        (Stopped, Some("stopped")),
        (Active, Some("active")),
        (Ended, Some("ended")),
        (Deleted, Some("ended")),
    ] {
        assert_eq!(seen(state), event, "{state:?}");
    }
}

#[test]
fn a_discarded_promotion_ends_once() {
    let mut known = LastStates::default();
    known.scan(vec![(id("A"), Active), (id("B"), Ended)], |_| None);
    let (changes, _) = known.scan(Vec::new(), |_| None);
    let events: Vec<_> = changes.iter().map(|own| (own.event, own.state)).collect();
    assert_eq!(events, [("ended", Deleted)]);
}

#[test]
fn a_message_is_an_event_with_an_id_and_the_state() {
    let (text, last) = feed_of(&[&[("A", Deleted)]]).after(0, 0).unwrap();
    let expected = "id: 1-5-1\nevent: ended\ndata: {\"promotion_id\":\"A\",\"state\":\"deleted\",\"at\":\"1970-01-01T00:00:00.007Z\"}\n\n";
    assert_eq!((&text[..], last), (expected.as_bytes(), 1));
}

#[test]
fn subscribers_get_only_the_latest_unseen_change_of_each_promotion() {
    let feed = feed_of(&[
        &[("A", Active), ("B", Active)],
        &[("A", SoldOut), ("B", Active)],
        &[("A", Active), ("B", Active)],
    ]);
    assert_eq!(events_after(&feed, 0), ["1-5-2 active B", "1-5-4 restocked A"]);
    assert_eq!(events_after(&feed, 2), ["1-5-4 restocked A"]);
    assert_eq!(feed.after(4, 4), None);
}

#[test]
fn an_id_from_another_process_precedes_all_messages() {
    let feed = feed_of(&[]);
    for (id, number) in [("1-5-17", 17), ("1-6-17", 0), ("1-55", 0), ("", 0), ("1-5-x", 0)] {
        assert_eq!(feed.number_of(id), number, "{id}");
    }
}

#[test]
fn many_messages_are_sent_in_batches() {
    let many: Vec<String> = (0..=MESSAGES_MAX).map(|number| format!("P{number}")).collect();
    let many: Vec<_> = many.iter().map(|name| (name.as_str(), Active)).collect();
    let feed = feed_of(&[&many]);
    let (_, last) = feed.after(0, 0).unwrap();
    assert_eq!(events_after(&feed, last).len(), 1);
}

#[test]
fn a_closed_promotion_is_kept_for_a_while_for_existing_subscribers() {
    let mut feed = feed_of(&[&[("A", Active)], &[]]);
    assert_eq!(events_after(&feed, 1), ["1-5-2 ended A"]);
    assert_eq!(feed.after(0, feed.last()), None);
    feed.expire(Instant::now() + CLOSED_RETENTION);
    assert!(feed.messages.is_empty() && feed.numbers.is_empty(), "{feed:?}");
}

#[test]
fn a_reopened_promotion_stays_in_the_feed() {
    let mut feed = feed_of(&[&[("A", Active)], &[], &[("A", Active)]]);
    feed.expire(Instant::now() + CLOSED_RETENTION);
    assert_eq!(events_after(&feed, 0), ["1-5-3 active A"]);
}

#[test]
fn a_new_subscriber_gets_the_open_promotions_and_those_that_close_later() {
    let all = [("A", Active), ("B", Active), ("C", Active)];
    let feed = feed_of(&[&all, &all[..2], &all[..1]]);
    let (text, _) = feed.after(0, 4).unwrap();
    let lines = str::from_utf8(&text).unwrap().lines();
    let ids: Vec<_> = lines.filter_map(|line| line.strip_prefix("id: ")).collect();
    assert_eq!(ids, ["1-5-1", "1-5-5"]);
    let among = all.map(|(name, _)| id(name)).into();
    assert_eq!(feed.after_among(&among, 0, 4), feed.after(0, 4));
}

#[test]
fn many_messages_expire_in_bounded_steps() {
    let many: Vec<_> = (0..=MESSAGES_MAX).map(|n| format!("P{n}")).collect();
    let many: Vec<_> = many.iter().map(|name| (name.as_str(), Active)).collect();
    let mut feed = feed_of(&[&many, &[]]);
    for left in [1, 0] {
        let has_more = feed.expire(Instant::now() + CLOSED_RETENTION);
        assert_eq!((has_more, feed.messages.len()), (left > 0, left));
    }
}
