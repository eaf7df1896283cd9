//! Draws ratios as bar charts: one picture for each part that compares ways, with one group of bars for each of its
//! tables.

use std::{collections::BTreeMap, error::Error, path::Path};

use plotters::prelude::*;
use serde_json::Value;

use crate::{report::Report, targets::Target};

const WIDTH: u32 = 960;
const HEIGHT: u32 = 420;
const COLOURS: [RGBColor; 7] = [
    RGBColor(160, 160, 160),
    RGBColor(31, 119, 180),
    RGBColor(255, 127, 14),
    RGBColor(44, 160, 44),
    RGBColor(148, 103, 189),
    RGBColor(214, 39, 40),
    RGBColor(140, 86, 75),
];

/// The results of a part: the ratio in each table, by way in the order of the rows.
#[derive(Debug, Default)]
struct Part {
    tables: Vec<String>,
    ways: Vec<(String, Vec<f64>)>,
}

/// Draws `PART.svg` into a folder for each part whose rows have a `ratio`, and `targets.svg`.
///
/// # Errors
/// A folder that can't be written to.
pub(crate) fn draw(report: &Report, dir: &Path) -> Result<(), Box<dyn Error>> {
    let mut parts: BTreeMap<&str, Part> = BTreeMap::new();
    for table in report.found() {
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
        for (way, ratio) in ratios {
            match part.ways.iter_mut().find(|(known, _)| known == way) {
                Some((_, of)) => of.push(ratio),
                None => part.ways.push((way.to_owned(), vec![ratio])),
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

/// Draws a bar for each comparison, from the peer's figure to ours, and a stroke at its aim. Right is better in each row.
fn targets(all: &[Target], path: &Path) -> Result<(), Box<dyn Error>> {
    const ROW: i32 = 20;
    /// The place of the ratio 1, and the width of a factor of two.
    const ONE: f64 = 700.0;
    const DOUBLE: f64 = 110.0;
    let bottom = ROW * (all.len() as i32 + 1);
    let area = SVGBackend::new(path, (WIDTH, (bottom + 2 * ROW).cast_unsigned())).into_drawing_area();
    area.fill(&WHITE)?;
    let font = ("sans-serif", 16).into_font();
    for (row, target) in (1..).zip(all) {
        let sign = if target.more_is_better { 1.0 } else { -1.0 };
        let place = |ratio: f64| (ONE + DOUBLE * (sign * ratio.log2()).clamp(-2.0, 2.0)) as i32;
        let top = row * ROW;
        let colour = if target.is_met() { COLOURS[1] } else { COLOURS[2] };
        let ends = [place(1.0), place(target.measured)];
        let corners = [(ends[0].min(ends[1]), top), (ends[0].max(ends[1]), top + ROW - 6)];
        area.draw(&Rectangle::new(corners, colour.filled()))?;
        area.draw(&PathElement::new(
            [(place(target.aim), top - 2), (place(target.aim), top + ROW - 4)],
            BLACK.stroke_width(2),
        ))?;
        area.draw(&Text::new(format!("{}: {}", target.work, target.metric), (12, top), font.clone()))?;
        area.draw(&Text::new(format!("{:.2}", target.measured), (WIDTH as i32 - 36, top), font.clone()))?;
    }
    area.draw(&PathElement::new([(ONE as i32, ROW - 4), (ONE as i32, bottom)], COLOURS[0]))?;
    let legend =
        "Bars to the right are better than the peer. A stroke is the aim. Blue has met it, and orange has not.";
    area.draw(&Text::new(legend, (12, bottom + ROW / 2), font))?;
    area.present()?;
    Ok(())
}

/// Returns the way that a row describes, and its ratio.
fn ratio(row: &Value) -> Option<(&str, f64)> {
    let way = row.get("way").or_else(|| row.get("shop"))?;
    Some((way.as_str()?, row.get("ratio")?.as_f64()?))
}

fn bars(part: &Part, path: &Path) -> Result<(), Box<dyn Error>> {
    let area = SVGBackend::new(path, (WIDTH, HEIGHT)).into_drawing_area();
    area.fill(&WHITE)?;
    let highest = part.ways.iter().flat_map(|(_, ratios)| ratios).copied().fold(1.0, f64::max) * 1.1;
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
        .y_desc("ratio to the first")
        .draw()?;
    let width = 0.8 / part.ways.len() as f64;
    for (number, (way, ratios)) in part.ways.iter().enumerate() {
        let colour = COLOURS[number % COLOURS.len()];
        let bars = ratios.iter().enumerate().map(|(group, ratio)| {
            let left = group as f64 + 0.1 + number as f64 * width;
            Rectangle::new([(left, 0.0), (left + width * 0.92, *ratio)], colour.filled())
        });
        chart
            .draw_series(bars)?
            .label(way.clone())
            .legend(move |(x, y)| Rectangle::new([(x, y - 5), (x + 10, y + 5)], colour.filled()));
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
