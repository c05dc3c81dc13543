//! Plots as self-contained SVG, without scripts, fonts or external files.

use plotters::coord::Shift;
use plotters::prelude::*;

use super::summary::{CodeCount, RunSummary};

/// Width and height of a plot, in pixels.
const SIZE: (u32, u32) = (860, 300);

const BLUE_LINE: RGBColor = RGBColor(31, 98, 176);
const GREEN_LINE: RGBColor = RGBColor(34, 139, 84);
const RED_LINE: RGBColor = RGBColor(196, 56, 48);

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type DrawResult = Result<(), Box<dyn std::error::Error>>;

/// One line of a plot.
struct PlotLine {
    name: &'static str,
    colour: RGBColor,
    points: Vec<(f64, f64)>,
}

/// Plots responses per second over time.
pub(super) fn throughput(summary: &RunSummary) -> String {
    let points = |value: fn(&crate::record::SecondSummary) -> u64| {
        summary.seconds.iter().map(|point| (point.second as f64, value(point) as f64)).collect()
    };
    let lines = [
        PlotLine { name: "answers", colour: BLUE_LINE, points: points(|point| point.answers) },
        PlotLine { name: "granted", colour: GREEN_LINE, points: points(|point| point.granted) },
    ];
    plot(|area| over_time(area, &lines, "per second"))
}

/// Plots latency over time.
pub(super) fn latency(summary: &RunSummary) -> String {
    let points = |value: fn(&crate::record::SecondSummary) -> u64| {
        summary
            .seconds
            .iter()
            .map(|point| (point.second as f64, value(point) as f64 / 1000.0))
            .collect()
    };
    let lines = [
        PlotLine { name: "p50", colour: GREEN_LINE, points: points(|point| point.p50_us) },
        PlotLine { name: "p99", colour: BLUE_LINE, points: points(|point| point.p99_us) },
        PlotLine { name: "max", colour: RED_LINE, points: points(|point| point.max_us) },
    ];
    plot(|area| over_time(area, &lines, "ms"))
}

/// Plots latency by percentile. The axis is logarithmic, so p90, p99, p99.9 and p99.99 are evenly
/// spaced.
pub(super) fn distribution(summary: &RunSummary) -> String {
    const LABELS: usize = 6;
    plot(|area| {
        // x is the number of nines in the percentile: 1 for p90, 2 for p99, and so on.
        let nines = |quantile: f64| -(1.0 - quantile).max(1e-7).log10();
        let points: Vec<(f64, f64)> = summary
            .distribution
            .iter()
            .filter(|(_, quantile)| *quantile < 1.0)
            .map(|(us, quantile)| (nines(*quantile), *us as f64 / 1000.0))
            .collect();

        let right = points.iter().map(|(x, _)| *x).fold(1.0, f64::max);
        let top = points.iter().map(|(_, y)| *y).fold(0.001, f64::max) * 1.1;

        let mut chart = ChartBuilder::on(area)
            .margin(10)
            .x_label_area_size(34)
            .y_label_area_size(70)
            .build_cartesian_2d(0.0..right, 0.0..top)?;

        let label = |x: &f64| {
            let share = 100.0 * (1.0 - 10_f64.powf(-x));
            format!("{}", (share * 10_000.0).round() / 10_000.0)
        };
        chart
            .configure_mesh()
            .x_labels(LABELS)
            .x_label_formatter(&label)
            .x_desc("percentile")
            .y_desc("ms")
            .light_line_style(TRANSPARENT)
            .draw()?;

        chart.draw_series(LineSeries::new(points, BLUE_LINE.stroke_width(2)))?;
        Ok(())
    })
}

/// Plots the number of refusals by code.
pub(super) fn refusals(refused: &[CodeCount]) -> String {
    plot(|area| {
        let most = refused.iter().map(|code_count| code_count.count).max();
        let right = most.unwrap_or(1) as f64 * 1.15;

        let mut chart = ChartBuilder::on(area)
            .margin(10)
            .x_label_area_size(34)
            .y_label_area_size(10)
            .build_cartesian_2d(0.0..right, 0.0..refused.len() as f64)?;

        chart
            .configure_mesh()
            .disable_y_mesh()
            .disable_y_axis()
            .x_label_formatter(&|x| short(*x))
            .x_desc("answers")
            .light_line_style(TRANSPARENT)
            .draw()?;

        for (row, code_count) in refused.iter().rev().enumerate() {
            let bottom = row as f64;
            let bar = [(0.0, bottom + 0.15), (code_count.count as f64, bottom + 0.85)];
            let text = format!("{}: {}", code_count.code, code_count.count);
            let style = ("sans-serif", 14).into_font().color(&BLACK);
            chart.draw_series([Rectangle::new(bar, RED_LINE.mix(0.35).filled())])?;
            chart.draw_series([Text::new(text, (right * 0.01, bottom + 0.65), style)])?;
        }
        Ok(())
    })
}

fn over_time(area: &Area<'_>, lines: &[PlotLine], unit: &str) -> DrawResult {
    let points = || lines.iter().flat_map(|line| &line.points);
    let right = points().map(|(x, _)| *x).fold(1.0, f64::max);
    let top = points().map(|(_, y)| *y).fold(0.001, f64::max) * 1.1;

    let mut chart = ChartBuilder::on(area)
        .margin(10)
        .x_label_area_size(34)
        .y_label_area_size(70)
        .build_cartesian_2d(0.0..right, 0.0..top)?;
    chart
        .configure_mesh()
        .x_desc("seconds")
        .y_desc(unit)
        .x_label_formatter(&|x| format!("{x:.0}"))
        .y_label_formatter(&|y| short(*y))
        .light_line_style(TRANSPARENT)
        .draw()?;

    for line in lines {
        let colour = line.colour;
        let series = LineSeries::new(line.points.iter().copied(), colour.stroke_width(2));
        chart
            .draw_series(series)?
            .label(line.name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], colour.stroke_width(2)));
    }

    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::UpperRight)
        .background_style(WHITE.mix(0.85))
        .border_style(TRANSPARENT)
        .draw()?;
    Ok(())
}

/// Abbreviates a number for an axis, such as 20k or 1.25M.
fn short(number: f64) -> String {
    let (scaled, unit) = match number.abs() {
        size if size >= 1e6 => (number / 1e6, "M"),
        size if size >= 1e4 => (number / 1e3, "k"),
        _ => (number, ""),
    };

    // Keep at most three decimals, without trailing zeros.
    let text = format!("{scaled:.3}");
    let text = text.trim_end_matches('0').trim_end_matches('.');
    format!("{text}{unit}")
}

fn plot(draw: impl FnOnce(&Area<'_>) -> DrawResult) -> String {
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        area.fill(&WHITE)
            .map_err(Into::into)
            .and_then(|()| draw(&area))
            .and_then(|()| area.present().map_err(Into::into))
            .expect("drawing into memory does not fail");
    }
    svg
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_on_axes_are_short() {
        let formatted = [0.0, 0.25, 1_500.0, 20_000.0, 1_250_000.0].map(short);
        assert_eq!(formatted, ["0", "0.25", "1500", "20k", "1.25M"]);
    }
}
