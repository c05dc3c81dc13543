use super::*;
use crate::compare::disk::DiskLatency;
use crate::compare::quiet::WaitResult;
use crate::compare::{purchase_rows, rows};

fn figures(value: f64) -> Figures {
    Figures {
        value,
        rate: value,
        failed: 0,
        connections: 64,
        opening: None,
        snapshots: None,
        whole_sale: None,
        restart: None,
        measured_s: 1.0,
        p50_ms: 1.0,
        p99_ms: 2.0,
        max_ms: 3.0,
        server_cpu_us: 9.0,
        client_cpu_us: 4.0,
        written_bytes: f64::NAN,
        disk: DiskLatency { growing_us: 400, recycled_us: 110 },
        disk_wait: Some(WaitResult { waited_s: 0.0, timed_out: false }),
        steal_percent: 0.0,
    }
}

fn row(name: &str) -> ComparisonRow {
    let mut rows = rows().into_iter();
    rows.find(|row| row.name == name).unwrap()
}

#[test]
fn a_ratio_divides_the_medians_and_its_range_compares_within_rounds() {
    let samples = [[100.0, 10.0], [20.0, 2.0], [40.0, 8.0]];
    let samples = samples.map(|values| values.map(figures).to_vec()).to_vec();
    let compared = ComparedRow::new(&row("cluster-x16"), samples);
    let ratio = &compared.goals[0];
    // The ratio is 5 in each round, although the machine was ten times slower in the second.
    assert_eq!((ratio.reached.min, ratio.reached.max), (5.0, 5.0));
    assert!(ratio.is_reached);
    let by_script = &compared.goals[1];
    assert!((by_script.reached.median - 24.0 / 11.0).abs() < 1e-9);
    assert!(!by_script.is_reached);
}

#[test]
fn other_contenders_are_reported_without_redis() {
    let samples = vec![vec![figures(100.0)], vec![], vec![], vec![figures(200.0)]];
    let without_goal = ComparedRow::new(&row("cluster-64"), samples);
    assert_eq!((without_goal.cases.len(), without_goal.goals.len()), (2, 0));
    let samples = vec![vec![figures(200.0)], vec![], vec![figures(100.0)]];
    let compared = ComparedRow::new(&row("whole-sale"), samples);
    assert_eq!(compared.cases.len(), 2);
    let goals: Vec<_> = compared.goals.iter().map(|goal| &goal.goal[..]).collect();
    let valkey = "Valkey hold_batch.lua, 1 + 3, always, WAIT 2, no rewrite";
    assert_eq!(goals, [format!("qiang, four nodes / {valkey}")]);
    let text = tables(&[compared]);
    assert!(text.contains(valkey) && text.contains("reached"), "{text}");
}

#[test]
fn qiang_is_compared_with_the_fastest_peer() {
    let samples = [300.0, 100.0, 900.0, 900.0, 200.0].map(|value| vec![figures(value)]);
    let compared = ComparedRow::new(&row("cluster-x16"), samples.to_vec());
    let text = tables(&[compared]);
    let line =
        "nodes: 300. Fastest peer, Valkey q_min.lua, 1 + 3, always, WAIT 2: 200. Ratio: 1.50";
    assert!(text.contains(line), "{text}");
}

#[test]
fn the_target_is_missed_if_either_case_of_tigerbeetle_is_too_close() {
    let samples = [300.0, 100.0, 250.0].map(|value| vec![figures(value)]);
    let compared = ComparedRow::new(&row("tigerbeetle-x32"), samples.to_vec());
    let reached: Vec<bool> = compared.goals.iter().map(|goal| goal.is_reached).collect();
    assert_eq!(reached, [true, false]);
    let text = tables(&[compared]);
    let line = "Fastest peer, TigerBeetle, eight sessions: 250. Ratio: 1.20";
    assert!(text.contains(line), "{text}");
}

#[test]
fn a_loss_against_the_baseline_is_a_missed_goal() {
    let is_reached = |name, current, baseline| {
        let mut row = row(name);
        row.add_baseline();
        let mut samples = vec![Vec::new(); row.cases.len()];
        samples[0].push(figures(current));
        samples.last_mut().unwrap().push(figures(baseline));
        ComparedRow::new(&row, samples).goals.last().unwrap().is_reached
    };
    assert!(is_reached("sql-hot", 96.0, 100.0) && !is_reached("sql-hot", 94.0, 100.0));
    assert!(is_reached("memory", 50.0, 100.0) && !is_reached("memory", 110.0, 100.0));
}

#[test]
fn a_missed_goal_is_reported() {
    let beside_valkey = |rate| {
        let samples = vec![vec![figures(rate)], vec![figures(10.0)]];
        ComparedRow::new(&row("whole-sale"), samples)
    };
    assert!(beside_valkey(20.0).goals[0].is_reached);
    let compared = beside_valkey(19.0);
    assert!(!compared.goals[0].is_reached);
    assert!(tables(&[compared]).contains("missed"));
}

#[test]
fn the_headline_is_followed_by_latencies_at_half_the_slower_median() {
    let next = |name| {
        let samples = [[900.0, 100.0, 800.0], [500.0, 300.0, 400.0]];
        let samples = samples.map(|values| values.map(figures).to_vec()).to_vec();
        let rates = ComparedRow::new(&row(name), samples);
        purchase_rows::at_half_rate(&row(name), &rates).map(|next| next.method)
    };
    assert_eq!(next("headline"), Some(MeasureMethod::Latency { rate: 200 }));
    assert_eq!(next("cluster-purchase"), None);
}

#[test]
fn steal_is_weighted_by_the_length_of_the_rounds_and_a_warning_follows_above_ten_percent() {
    let round = |steal_percent, measured_s| Figures { measured_s, steal_percent, ..figures(1.0) };
    let samples = vec![
        vec![round(40.0, 1.0), round(0.0, 3.0), round(f64::NAN, 5.0)],
        vec![round(0.0, 1.0), round(16.0, 3.0)],
        vec![round(f64::NAN, 1.0)],
    ];
    let compared = ComparedRow::new(&row("sql-hot"), samples);

    let shares: Vec<_> = compared.cases.iter().map(|case| number(case.steal_percent)).collect();
    assert_eq!(shares, ["10.00", "12.00", "-"]);
    let warning =
        "PostgreSQL, SKIP LOCKED: the host took 12.0 % of the CPU time; measure again later";
    assert_eq!(compared.warnings, [warning]);

    let text = tables(&[compared]);
    assert!(text.contains("STEAL %") && text.contains(&format!("warning: {warning}")), "{text}");
}

#[test]
fn a_round_that_started_on_a_slow_disk_is_marked_and_still_counts() {
    let disk_wait = Some(WaitResult { waited_s: 59.0, timed_out: true });
    let samples = vec![vec![figures(100.0), Figures { disk_wait, ..figures(20.0) }]];
    let compared = ComparedRow::new(&row("sql-hot"), samples);

    assert_eq!(number(compared.cases[0].figure.median), "60.00");
    assert_eq!(compared.warnings.len(), 1);
    assert!(compared.warnings[0].contains("round 2 started although syncs"), "{compared:?}");
}

fn whole_sale(timed_out: bool) -> ComparedRow {
    let whole_sale = Some(WholeSaleFigures {
        purchases: 100_000,
        snapshot_wait: WaitResult { waited_s: 7.5, timed_out },
        snapshots: 12,
        servers_cpu_us: 40.0,
        leader_cpu_us: 17.0,
        busiest_thread_cpu_us: 8.6,
    });
    ComparedRow::new(&row("whole-sale"), vec![vec![Figures { whole_sale, ..figures(50_000.0) }]])
}

#[test]
fn a_whole_sale_shows_its_size_the_wait_and_the_cpu_times_beside_the_rate() {
    let text = tables(&[whole_sale(false)]);
    let cells: Vec<&str> = text.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(
        cells.join(" "),
        "qiang, four nodes 100,000 50,000 7.50 12 40.00 17.00 8.60",
        "{text}"
    );
}

#[test]
fn a_whole_sale_with_an_unfinished_snapshot_is_marked() {
    let text = tables(&[whole_sale(true)]);
    assert!(
        text.contains("warning: qiang, four nodes: round 1 ended with an unfinished"),
        "{text}"
    );
}

#[test]
fn a_restart_is_shown_with_the_later_snapshot() {
    let restart =
        Some(RestartFigures { restart_s: 9.5, restart_cpu_s: 8.4, later_snapshot_cpu_s: 11.0 });
    let samples = vec![vec![Figures { restart, ..figures(50_000.0) }]];
    let text = tables(&[ComparedRow::new(&row("whole-sale"), samples)]);

    let cells: Vec<&str> = text.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(cells.join(" "), "qiang, four nodes 9.50 8.40 11.00", "{text}");
}

#[test]
fn precision_depends_on_magnitude() {
    let output = [f64::NAN, 0.114, 12.345, 123.4, 12_345.6].map(number);
    assert_eq!(output, ["-", "0.11", "12.35", "123", "12,346"]);
}
