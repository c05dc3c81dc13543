//! The results of a comparison, as tables and as JSON. Each goal is printed beside its result,
//! whether it was met or not.

use serde::Serialize;

use super::figures::{Figures, MinMedianMax};
use super::rows::{ComparisonRow, Goal, MeasureMethod};
use crate::report::{table, thousands};

/// The results of one contender in a row.
#[derive(Debug, Clone, Serialize)]
pub struct ComparedCase {
    /// The contender's label.
    pub label: &'static str,
    /// The row's main figure over all rounds.
    pub figure: MinMedianMax,
    /// Every measurement, in order.
    pub samples: Vec<Figures>,
}

/// A goal and its result.
#[derive(Debug, Clone, Serialize)]
pub struct GoalResult {
    /// A description of the goal.
    pub goal: String,
    /// The target value.
    pub target: f64,
    /// The measured value over all rounds. Its median is compared with the target.
    pub reached: MinMedianMax,
    /// Whether the goal was met.
    pub is_reached: bool,
}

/// The results of one row.
#[derive(Debug, Clone, Serialize)]
pub struct ComparedRow {
    /// The row's name.
    pub row: &'static str,
    /// The row's description.
    pub title: &'static str,
    /// The unit of the main figure.
    pub unit: &'static str,
    /// The contenders that ran.
    pub cases: Vec<ComparedCase>,
    /// The goals whose contenders all ran.
    pub goals: Vec<GoalResult>,
}

impl ComparedRow {
    /// Aggregates the samples of each case in a row.
    pub(super) fn new(row: &ComparisonRow, samples: Vec<Vec<Figures>>) -> Self {
        let cases = row.cases.iter().zip(samples).filter_map(|(case, samples)| {
            (!samples.is_empty()).then(|| ComparedCase {
                label: case.label,
                figure: MinMedianMax::of(samples.iter().map(|figures| figures.value)),
                samples,
            })
        });
        let cases: Vec<ComparedCase> = cases.collect();
        let find = |number: usize| {
            let label = row.cases[number].label;
            cases.iter().find(|case| case.label == label)
        };
        let goals = row
            .goals
            .iter()
            .filter_map(|goal| evaluate_goal(*goal, find));
        Self {
            row: row.name,
            title: row.title,
            unit: row.method.unit(),
            goals: goals.collect(),
            cases,
        }
    }
}

/// Evaluates a goal. Returns `None` if a contender that it needs did not run.
fn evaluate_goal<'a>(
    goal: Goal,
    find: impl Fn(usize) -> Option<&'a ComparedCase>,
) -> Option<GoalResult> {
    match goal {
        Goal::MinRatio { of, to, least } => {
            let (of, to) = (find(of)?, find(to)?);
            // Compare samples of the same round, so that a slow period affects both sides.
            let pairs = of.samples.iter().zip(&to.samples);
            let ratios = MinMedianMax::of(pairs.map(|(of, to)| of.value / to.value));
            Some(GoalResult {
                goal: format!("{} / {}", of.label, to.label),
                target: least,
                reached: ratios,
                is_reached: ratios.median >= least,
            })
        }
        Goal::Min { of, least } => {
            let of = find(of)?;
            Some(GoalResult {
                goal: of.label.to_owned(),
                target: least,
                reached: of.figure,
                is_reached: of.figure.median >= least,
            })
        }
        Goal::Max {
            of,
            what,
            figure,
            most,
        } => {
            let of = find(of)?;
            let figures = MinMedianMax::of(of.samples.iter().map(figure));
            let target = MinMedianMax::of(of.samples.iter().map(most)).median;
            Some(GoalResult {
                goal: format!("{}: {what}", of.label),
                target,
                reached: figures,
                is_reached: figures.median <= target,
            })
        }
    }
}

/// Formats all rows as tables.
pub fn tables(compared: &[ComparedRow]) -> String {
    let tables: Vec<String> = compared.iter().map(row_table).collect();
    tables.join("\n\n")
}

fn row_table(row: &ComparedRow) -> String {
    let median = |case: &ComparedCase, figure: fn(&Figures) -> f64| {
        number(MinMedianMax::of(case.samples.iter().map(figure)).median)
    };
    let first = row
        .cases
        .first()
        .map_or(f64::NAN, |case| case.figure.median);
    let cases: Vec<Vec<String>> = row
        .cases
        .iter()
        .map(|case| {
            vec![
                case.label.to_owned(),
                number(case.figure.min),
                number(case.figure.median),
                number(case.figure.max),
                number(first / case.figure.median),
                median(case, |figures| figures.p50_ms),
                median(case, |figures| figures.p99_ms),
                median(case, |figures| figures.server_cpu_us),
                median(case, |figures| figures.client_cpu_us),
                median(case, |figures| figures.written_bytes),
                median(case, |figures| figures.disk.growing_us as f64),
                median(case, |figures| figures.disk.recycled_us as f64),
            ]
        })
        .collect();
    let columns = [
        row.unit,
        ">MIN",
        ">MEDIAN",
        ">MAX",
        ">QIANG ÷ THIS",
        ">P50 MS",
        ">P99 MS",
        ">SERVER CPU S/M",
        ">OWN CPU S/M",
        ">WRITTEN B",
        ">GROWING µS",
        ">RECYCLED µS",
    ];
    let mut text = format!("{}: {}\n{}", row.row, row.title, table(&columns, &cases));
    if row.unit == MeasureMethod::Written.unit() {
        let sizes = row.cases.iter().map(|case| {
            let record = median(case, |figures| figures.record_bytes);
            let stored = median(case, |figures| figures.stored_bytes);
            format!(
                "\n{}: record {record} bytes, files at the end {stored} bytes a grab",
                case.label
            )
        });
        text.extend(sizes);
    }
    if !row.goals.is_empty() {
        let goals: Vec<Vec<String>> = row.goals.iter().map(goal).collect();
        let columns = ["TO REACH", ">TARGET", ">REACHED", ">MIN", ">MAX", ""];
        text.push('\n');
        text.push_str(&table(&columns, &goals));
    }
    text
}

fn goal(goal: &GoalResult) -> Vec<String> {
    vec![
        goal.goal.clone(),
        number(goal.target),
        number(goal.reached.median),
        number(goal.reached.min),
        number(goal.reached.max),
        if goal.is_reached { "reached" } else { "missed" }.to_owned(),
    ]
}

/// Formats a number with a precision that suits its size, and NaN as a dash.
fn number(number: f64) -> String {
    if number.is_nan() {
        "-".to_owned()
    } else if number.abs() >= 1_000.0 {
        thousands(number)
    } else if number.abs() >= 100.0 {
        format!("{number:.0}")
    } else {
        format!("{number:.2}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::disk::DiskLatency;
    use crate::compare::rows;

    fn figures(value: f64) -> Figures {
        Figures {
            value,
            rate: value,
            p50_ms: 1.0,
            p99_ms: 2.0,
            max_ms: 3.0,
            server_cpu_us: 9.0,
            client_cpu_us: 4.0,
            written_bytes: f64::NAN,
            record_bytes: f64::NAN,
            stored_bytes: f64::NAN,
            disk: DiskLatency {
                growing_us: 400,
                recycled_us: 110,
            },
        }
    }

    fn row(name: &str) -> ComparisonRow {
        let mut rows = rows().into_iter();
        rows.find(|row| row.name == name).unwrap()
    }

    #[test]
    fn a_ratio_compares_samples_of_the_same_round() {
        let samples = [[100.0, 10.0], [20.0, 2.0], [40.0, 8.0]];
        let samples = samples.map(|values| values.map(figures).to_vec()).to_vec();
        let compared = ComparedRow::new(&row("grabs-x16"), samples);
        let ratio = &compared.goals[0];
        // The ratio is 5 in each round, although the machine was ten times slower in the second.
        assert_eq!((ratio.reached.min, ratio.reached.max), (5.0, 5.0));
        assert!(ratio.is_reached);
        let by_script = &compared.goals[1];
        assert!((by_script.reached.median - 3.0).abs() < 1e-9);
        assert!(!by_script.is_reached);
    }

    #[test]
    fn other_contenders_are_reported_without_redis() {
        let samples = vec![vec![figures(100.0)], vec![], vec![], vec![figures(200.0)]];
        let without_goal = ComparedRow::new(&row("grabs-64"), samples);
        assert_eq!((without_goal.cases.len(), without_goal.goals.len()), (2, 0));
        let samples = vec![vec![figures(180.0)], vec![figures(200.0)], vec![]];
        let compared = ComparedRow::new(&row("sold-out-64"), samples);
        assert_eq!(compared.cases.len(), 2);
        let goals: Vec<_> = compared.goals.iter().map(|goal| &goal.goal[..]).collect();
        assert_eq!(goals, ["qiang, one node / bare hyper"]);
        let text = tables(&[compared]);
        assert!(
            text.contains("bare hyper") && text.contains("reached"),
            "{text}"
        );
    }

    #[test]
    fn a_missed_goal_is_reported() {
        let compared = ComparedRow::new(&row("batch"), vec![vec![figures(400_000.0)]]);
        assert!(!compared.goals[0].is_reached);
        assert!(tables(&[compared]).contains("missed"));
    }

    #[test]
    fn precision_depends_on_magnitude() {
        let output = [f64::NAN, 0.114, 12.345, 123.4, 12_345.6].map(number);
        assert_eq!(output, ["-", "0.11", "12.35", "123", "12,346"]);
    }
}
