//! Declared channels: their checks and their stored form.

use qiang_engine::command::{Code, Grab};
use qiang_engine::executor::SingleThread;
use qiang_engine::money::Revenue;
use qiang_engine::promotion::{Channel, Channels, Terms};
use qiang_engine::{Command, FlowRecord, Replica, codec};
use qiang_testkit::golden;

use crate::support::{DrivenShard, RECORDS, grab, order_id, promotion_id};

fn channel(name: &str) -> Channel {
    name.parse().unwrap()
}

fn set_of(names: &[&str]) -> Channels {
    names.iter().copied().map(channel).collect()
}

fn create(channels: Channels) -> Command {
    Command::CreatePromotion {
        promotion_id: promotion_id("A"),
        quantity: 9,
        terms: Box::new(Terms { channels, ..Terms::default() }),
    }
}

fn grab_on(name: &str) -> Command {
    Command::Grab(Grab {
        channel: channel(name),
        ..grab(name, "alice", "203.0.113.9", &[("A", 1)])
    })
}

#[test]
fn an_order_keeps_its_declared_channel_through_a_snapshot_and_a_revert() {
    let longest = "k".repeat(32);
    let names = ["box-office", "web", &longest];
    let mut driven = DrivenShard::new(1);
    driven.at(1, &create(set_of(&names))).unwrap();
    for closed in ["app", "box", "box-office2"] {
        let refused = driven.at(2, &grab_on(closed)).unwrap_err();
        assert_eq!(refused.code, Code::ChannelClosed);
    }
    // The next order reuses the slot of the reverted one.
    driven.at(2, &grab_on(&longest)).unwrap();
    driven.shard.revert(&driven.records[1]).unwrap();
    for name in names.into_iter().rev().skip(1).chain([longest.as_str()]) {
        driven.at(2, &grab_on(name)).unwrap();
    }
    let mut saved = Vec::new();
    let mut replica = Replica::from_shards([driven.shard]);
    replica.save(&mut saved, &SingleThread).unwrap();
    let loaded = Replica::load(&mut saved.as_slice(), 2, &SingleThread).unwrap();
    let shard = loaded.shards().next().unwrap();
    for name in names {
        let buyer = shard.order(&order_id(name)).unwrap().buyer.unwrap();
        assert_eq!(buyer.channel.as_str(), name);
    }
    let channels = &shard.promotion(&promotion_id("A")).unwrap().terms.channels;
    assert!(channels.names().eq(["web", "box-office", &longest]));
}

#[test]
fn records_with_declared_channels_are_stored_as_they_were_written() {
    let mut driven = DrivenShard::new(1);
    let channels = Channels::by_default(&["kiosk", "box-office"].map(channel));
    for (now, command) in [(1, create(channels)), (2, grab_on("box-office"))] {
        driven.at(now, &command).unwrap();
    }

    // The stored promotion is older than the count of revenue.
    let FlowRecord::PromotionCreated { promotion } = &mut driven.records[0] else {
        panic!("not a creation");
    };
    promotion.revenue = Revenue::default();

    let names = ["promotion_created_with_channels", "granted_on_channel"];
    for (name, record) in names.into_iter().zip(&driven.records) {
        let bytes = golden(RECORDS, name, &codec::encode(record));
        assert_eq!(codec::decode::<FlowRecord>(&bytes).unwrap(), *record);
        assert_eq!(codec::encode(record), bytes);
    }
}

#[test]
fn a_create_without_channels_is_a_retry_whichever_channels_are_declared_by_then() {
    let defaults = [&[][..], &[channel("kiosk")], &[channel("box-office")]];
    for first in defaults {
        let mut driven = DrivenShard::new(1);
        driven.at(1, &create(Channels::by_default(first))).unwrap();
        for later in defaults {
            driven.at(1, &create(Channels::by_default(later))).unwrap();
        }
        let named = create(set_of(&["app", "wechat", "qq", "web", "phone"]));
        assert_eq!(driven.at(1, &named).unwrap_err().code, Code::PromotionExists);
    }
}
