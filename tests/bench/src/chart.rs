//! Draws the results as bar charts, with one panel per group of contenders. A bar shows the median, and a line shows
//! the range from the lowest to the highest round.

use std::path::Path;

use anyhow::{Context, Result};
use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::actions::{
    ATTEMPT, Action, CONTROL, CPU_BOUND, DEBIT, DURABLE, EDITION, EXTENSION, REPLAYED, RESERVATION,
    RUN_ONCE,
};
use crate::report::{Rate, Report, median, number, range};

pub struct Panel {
    title: String,
    group: String,
    /// The names of the contenders to draw, or `None` for all.
    contenders: Option<[&'static str; 3]>,
}

/// Each action, and the subject of its panels' titles.
const ACTIONS: [(Action, &str); 4] = [
    (DEBIT, "Debits"),
    (RUN_ONCE, "Calls of run_once"),
    (RESERVATION, "Reservations"),
    (ATTEMPT, "Attempts"),
];

/// The chart of docs/benchmarks.md.
pub fn figures() -> Vec<Panel> {
    let panels = ACTIONS.iter().flat_map(|(action, subject)| {
        [CPU_BOUND, DURABLE].map(|mode| Panel {
            title: format!("{subject} per second, {mode}"),
            group: action.group(mode),
            contenders: None,
        })
    });
    panels.collect()
}

/// The chart of the README: each action in both editions, and its correct baseline.
pub fn headline() -> Vec<Panel> {
    let panel = |action: &Action, subject: &str, mode| Panel {
        title: format!("{subject} per second, {CPU_BOUND}"),
        group: action.group(mode),
        contenders: Some([EXTENSION, EDITION, action.baseline.name]),
    };
    let first_calls = ACTIONS
        .iter()
        .map(|(action, subject)| panel(action, subject, CPU_BOUND));
    first_calls
        .chain([panel(&RUN_ONCE, "Replays of run_once", REPLAYED)])
        .collect()
}

const WIDTH: u32 = 860;
const LABELS: i32 = 230;
const VALUES: i32 = 90;
const HEADING: i32 = 40;
const BAR: i32 = 18;
const STEP: i32 = 26;

const OURS: RGBColor = RGBColor(31, 119, 180);
const OUR_EDITION: RGBColor = RGBColor(140, 190, 225);
const OTHERS: RGBColor = RGBColor(160, 160, 160);
const INK: RGBColor = RGBColor(40, 40, 40);

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// Draws the panels that were measured, each with its fastest contender first.
pub fn draw(path: &Path, report: &Report, panels: &[Panel]) -> Result<()> {
    let panels: Vec<_> = panels
        .iter()
        .map(
            |Panel {
                 title,
                 group,
                 contenders,
             }| {
                let is_drawn = |rate: &&Rate| {
                    rate.group == *group
                        && rate.name != CONTROL
                        && contenders.is_none_or(|names| names.contains(&rate.name.as_str()))
                };
                let mut rates: Vec<_> = report.rates.iter().filter(is_drawn).collect();
                rates.sort_by(|a, b| median(&b.samples).total_cmp(&median(&a.samples)));
                (title.as_str(), rates)
            },
        )
        .filter(|(_, rates)| !rates.is_empty())
        .collect();
    let height: i32 = panels.iter().map(|(_, rates)| panel_height(rates)).sum();
    let root = SVGBackend::new(path, (WIDTH, (height + 10).max(20) as u32)).into_drawing_area();
    paint(root, &panels).with_context(|| format!("cannot draw {}", path.display()))
}

fn paint(root: Area<'_>, panels: &[(&str, Vec<&Rate>)]) -> Result<()> {
    // An opaque background keeps the chart readable in dark themes.
    root.fill(&WHITE)?;
    let mut rest = root.clone();
    for (title, rates) in panels {
        let (here, below) = rest.split_vertically(panel_height(rates));
        panel(&here, title, rates)?;
        rest = below;
    }
    root.present()?;
    Ok(())
}

fn panel_height(rates: &[&Rate]) -> i32 {
    HEADING + rates.len() as i32 * STEP
}

fn panel(area: &Area<'_>, title: &str, rates: &[&Rate]) -> Result<()> {
    let heading = text(15).pos(Pos::new(HPos::Left, VPos::Bottom));
    area.draw(&Text::new(title.to_owned(), (12, HEADING - 10), heading))?;

    let longest = rates
        .iter()
        .map(|rate| range(&rate.samples).1)
        .fold(f64::MIN_POSITIVE, f64::max);
    let length = |value: f64| {
        let room = f64::from(WIDTH as i32 - LABELS - VALUES);
        LABELS + (value / longest * room) as i32
    };
    for (place, rate) in rates.iter().enumerate() {
        let top = HEADING + place as i32 * STEP;
        let middle = top + BAR / 2;
        let (value, (low, high)) = (median(&rate.samples), range(&rate.samples));
        let label = text(13).pos(Pos::new(HPos::Right, VPos::Center));
        area.draw(&Text::new(rate.name.clone(), (LABELS - 8, middle), label))?;
        area.draw(&Rectangle::new(
            [(LABELS, top), (length(value), top + BAR)],
            colour(&rate.name).filled(),
        ))?;
        area.draw(&PathElement::new(
            vec![(length(low), middle), (length(high), middle)],
            INK.stroke_width(2),
        ))?;
        let told = text(13).pos(Pos::new(HPos::Left, VPos::Center));
        let end = length(high).max(length(value)) + 8;
        area.draw(&Text::new(number(value), (end, middle), told))?;
    }
    Ok(())
}

/// Highlights the bars of the two editions.
fn colour(name: &str) -> RGBColor {
    if name.starts_with(EDITION) {
        OUR_EDITION
    } else if name.starts_with(EXTENSION) {
        OURS
    } else {
        OTHERS
    }
}

fn text(size: i32) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&INK)
}
