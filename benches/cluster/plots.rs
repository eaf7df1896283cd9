//! Renders results as bar charts, with one chart per benchmark and one group of bars per table.

use std::{collections::BTreeMap, error::Error, path::Path};

use plotters::prelude::*;
use serde_json::Value;

use crate::{report::Report, targets::Target};

const WIDTH: u32 = 960;
const HEIGHT: u32 = 420;
const COLORS: [RGBColor; 7] = [
    RGBColor(160, 160, 160),
    RGBColor(31, 119, 180),
    RGBColor(255, 127, 14),
    RGBColor(44, 160, 44),
    RGBColor(148, 103, 189),
    RGBColor(214, 39, 40),
    RGBColor(140, 86, 75),
];

/// Column pairs that select a table for plotting: the column that labels each bar, and the column that holds its value.
const PLOTTED: [(&str, &str); 3] = [
    ("path", "throughput vs. direct"),
    ("transport", "throughput vs. tonic"),
    ("deployment", "efficiency vs. microservices"),
];

/// Data for one chart: the table titles, and a series of ratios for each row label.
#[derive(Debug, Default)]
struct ChartData {
    tables: Vec<String>,
    series: Vec<(String, Vec<f64>)>,
}

/// Writes `targets.svg` to `dir`, plus `BENCHMARK.svg` for each benchmark that has columns listed in [`PLOTTED`].
///
/// # Errors
/// Returns an error if `dir` is not writable.
pub(crate) fn draw(report: &Report, dir: &Path) -> Result<(), Box<dyn Error>> {
    let mut parts: BTreeMap<&str, ChartData> = BTreeMap::new();
    for table in report.results() {
        let (Some(part), Some(title), Some(rows)) =
            (table["part"].as_str(), table["table"].as_str(), table["rows"].as_array())
        else {
            continue;
        };
        let ratios: Vec<(&str, f64)> = rows.iter().filter_map(ratio).collect();
        if ratios.is_empty() {
            continue;
        }
        let part = parts.entry(part).or_default();
        part.tables.push(title.to_owned());
        for (label, ratio) in ratios {
            match part.series.iter_mut().find(|(known, _)| known == label) {
                Some((_, of)) => of.push(ratio),
                None => part.series.push((label.to_owned(), vec![ratio])),
            }
        }
    }
    for (name, part) in parts {
        bars(&part, &dir.join(format!("{name}.svg")))?;
    }
    if !report.targets().is_empty() {
        targets(report.targets(), &dir.join("targets.svg"))?;
    }
    Ok(())
}

/// Draws a bar from the baseline to the measured ratio for each target, with a tick at the target value. The axis is
/// logarithmic and oriented so that right is always better.
fn targets(all: &[Target], path: &Path) -> Result<(), Box<dyn Error>> {
    const ROW: i32 = 20;
    /// X coordinate of a ratio of 1, in pixels.
    const ONE: f64 = 700.0;
    /// Width of a factor of two, in pixels.
    const DOUBLE: f64 = 110.0;
    let bottom = ROW * (all.len() as i32 + 1);
    let area = SVGBackend::new(path, (WIDTH, (bottom + 2 * ROW).cast_unsigned())).into_drawing_area();
    area.fill(&WHITE)?;
    let font = ("sans-serif", 16).into_font();
    for (row, target) in (1..).zip(all) {
        let sign = if target.higher_is_better { 1.0 } else { -1.0 };
        let place = |ratio: f64| (ONE + DOUBLE * (sign * ratio.log2()).clamp(-2.0, 2.0)) as i32;
        let top = row * ROW;
        let color = if target.is_met() { COLORS[1] } else { COLORS[2] };
        let ends = [place(1.0), place(target.measured)];
        let corners = [(ends[0].min(ends[1]), top), (ends[0].max(ends[1]), top + ROW - 6)];
        area.draw(&Rectangle::new(corners, color.filled()))?;
        area.draw(&PathElement::new(
            [(place(target.threshold), top - 2), (place(target.threshold), top + ROW - 4)],
            BLACK.stroke_width(2),
        ))?;
        area.draw(&Text::new(format!("{}: {}", target.workload, target.metric), (12, top), font.clone()))?;
        area.draw(&Text::new(format!("{:.2}", target.measured), (WIDTH as i32 - 36, top), font.clone()))?;
    }
    area.draw(&PathElement::new([(ONE as i32, ROW - 4), (ONE as i32, bottom)], COLORS[0]))?;
    let legend = "Bars to the right are better than the baseline. Ticks mark the targets. Blue: target met. Orange: target \
         missed.";
    area.draw(&Text::new(legend, (12, bottom + ROW / 2), font))?;
    area.present()?;
    Ok(())
}

/// Returns the label and ratio of a row, or `None` if the row is not plotted.
fn ratio(row: &Value) -> Option<(&str, f64)> {
    PLOTTED.iter().find_map(|&(label, value)| Some((row.get(label)?.as_str()?, row.get(value)?.as_f64()?)))
}

fn bars(part: &ChartData, path: &Path) -> Result<(), Box<dyn Error>> {
    let area = SVGBackend::new(path, (WIDTH, HEIGHT)).into_drawing_area();
    area.fill(&WHITE)?;
    let highest = part.series.iter().flat_map(|(_, ratios)| ratios).copied().fold(1.0, f64::max) * 1.1;
    let groups = part.tables.len() as f64;
    let mut chart = ChartBuilder::on(&area)
        .margin(12)
        .x_label_area_size(28)
        .y_label_area_size(44)
        .build_cartesian_2d(0.0..groups, 0.0..highest)?;
    let title = |at: &f64| part.tables.get(*at as usize).filter(|_| at.fract() == 0.5).cloned().unwrap_or_default();
    chart
        .configure_mesh()
        .disable_x_mesh()
        .x_labels(part.tables.len() * 2 + 1)
        .x_label_formatter(&title)
        .y_desc("relative to baseline (higher is better)")
        .draw()?;
    let width = 0.8 / part.series.len() as f64;
    for (number, (label, ratios)) in part.series.iter().enumerate() {
        let color = COLORS[number % COLORS.len()];
        let bars = ratios.iter().enumerate().map(|(group, ratio)| {
            let left = group as f64 + 0.1 + number as f64 * width;
            Rectangle::new([(left, 0.0), (left + width * 0.92, *ratio)], color.filled())
        });
        chart
            .draw_series(bars)?
            .label(label.clone())
            .legend(move |(x, y)| Rectangle::new([(x, y - 5), (x + 10, y + 5)], color.filled()));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::UpperLeft)
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK.mix(0.2))
        .draw()?;
    area.present()?;
    Ok(())
}
