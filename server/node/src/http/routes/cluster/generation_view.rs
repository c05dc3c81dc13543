//! The generations of a cluster, as `GET /v1/cluster` shows them.

use qiang_api::reply::cluster_view::{NotSellingView, SecondLifeView};
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::generation_view::{
    EarlierHistoryView, GenerationView, OtherGenerationView, ReplacementView, StandingView,
};
use qiang_api::reply::time::Time;
use qiang_raft::{
    AWAITS_TAKE_OVER, Cluster, LineageStatus, OtherGeneration, Replacement, Side, Standing,
};
use qiang_storage::node_number;

pub(super) fn generation_view(side: &Side) -> GenerationView {
    let generation = &side.generation;
    let has_time = generation.has_begun && !generation.is_implicit();
    GenerationView {
        id: generation.id.to_string(),
        history: side.history.clone(),
        has_changes: generation.has_begun,
        began_at: has_time.then_some(Time(generation.began_at)),
        orders: side.orders,
    }
}

pub(super) fn other_view(other: &OtherGeneration) -> OtherGenerationView {
    OtherGenerationView {
        generation: generation_view(&other.side),
        standing: match other.standing {
            Standing::Won => StandingView::Won,
            Standing::Supersedes | Standing::Contests => StandingView::Winning,
            Standing::Undecided => StandingView::Undecided,
            Standing::Lost => StandingView::Lost,
        },
        newer: other.is_newer,
        node_id: node_number(other.side.node_id),
        peer_address: other.side.peer_address.clone(),
        http_address: other.side.http_address.clone(),
    }
}

pub(super) fn replacement_view(replacement: Replacement) -> ReplacementView {
    ReplacementView {
        taken_over: replacement.has_taken_over,
        awaits_take_over: replacement.awaits_take_over,
        old_side_can_win: replacement.old_side_can_win,
    }
}

pub(super) fn earlier_history_views(cluster: &Cluster) -> Vec<EarlierHistoryView> {
    let histories = cluster.earlier_histories.0.iter().flatten();
    histories
        .map(|earlier| EarlierHistoryView {
            history: earlier.id.clone(),
            shared_until: Cursor(earlier.shared_until),
        })
        .collect()
}

/// The cause for not selling, if this replacement waits for its operator.
pub(super) fn take_over_view(replacement: Replacement) -> Option<NotSellingView> {
    replacement.awaits_take_over.then(|| NotSellingView {
        cause: NotSellingView::AWAITS_TAKE_OVER.to_owned(),
        detail: AWAITS_TAKE_OVER.to_owned(),
    })
}

pub(super) fn second_life(status: &LineageStatus) -> Option<SecondLifeView> {
    let other = status.split_brain()?;
    let id = other.side.id();
    let is_source = !other.is_newer && id.cluster_id != status.own.id().cluster_id;
    Some(SecondLifeView {
        node_id: node_number(other.side.node_id),
        peer_address: other.side.peer_address.clone(),
        incarnation: id.incarnation,
        source_cluster_id: is_source.then(|| id.cluster_id.clone()),
    })
}
