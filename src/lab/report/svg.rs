//! Draws charts as SVG inside a page: lines, bars and heat maps. The colours come from the page, so that they fit its
//! theme.

use std::fmt::Write as _;

use crate::report::axis::Axis;
use crate::report::html::escape;

/// Number of colours in the style of the page.
const COLOURS: usize = 8;
/// Size of a chart. The page scales it.
const WIDTH: f64 = 480.0;
const HEIGHT: f64 = 290.0;
/// Space for labels around the plot.
const LEFT: f64 = 88.0;
const RIGHT: f64 = 28.0;
const TOP: f64 = 12.0;
const BOTTOM: f64 = 46.0;

/// The width of a line, and what it gains for each line that runs on top of it.
const LINE_WIDTH: f64 = 1.6;
const WIDTH_PER_COVER: f64 = 2.4;
/// A line is covered by another if this share of its length is closer to it than [`LINE_WIDTH`].
const COVERED_SHARE: f64 = 0.15;
/// The outlines of the markers around their point: circle, square, triangle and diamond. They are hollow, so that
/// several can be seen in one place.
const MARKERS: [&str; 4] =
    ["m-3 0a3 3 0 1 0 6 0a3 3 0 1 0-6 0", "m-3.4-3.4h6.8v6.8h-6.8z", "m0-5l4.5 8h-9z", "m0-5l5 5-5 5-5-5z"];

/// A position in a drawing, from the top left.
type Point = (f64, f64);

/// A line through points.
pub(crate) struct Line {
    name: String,
    style: usize,
    stroke: Stroke,
    has_markers: bool,
    points: Vec<(f64, f64)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Stroke {
    Solid,
    Dashed,
    Dotted,
    /// The points are not connected.
    None,
}

impl Line {
    /// A line with its name in the legend and the number of its colour. The points are ordered by x, and get markers.
    pub(crate) fn new(name: impl Into<String>, style: usize, points: impl IntoIterator<Item = (f64, f64)>) -> Self {
        Self { name: name.into(), style, stroke: Stroke::Solid, has_markers: true, points: Vec::from_iter(points) }
    }

    pub(crate) fn dashed(self) -> Self {
        Self { stroke: Stroke::Dashed, ..self }
    }

    /// For a bound or an event. It has no markers.
    pub(crate) fn dotted(self) -> Self {
        Self { stroke: Stroke::Dotted, has_markers: false, ..self }
    }

    /// For many points that do not follow from each other.
    pub(crate) fn scattered(self) -> Self {
        Self { stroke: Stroke::None, has_markers: false, ..self }
    }

    pub(crate) fn without_dots(self) -> Self {
        Self { has_markers: false, ..self }
    }

    /// Draws the line through `places`, and a marker with its tooltip at each of `marked`. The chart and the legend both
    /// use this.
    fn draw(&self, width: f64, places: &[Point], marked: &[(Point, String)]) -> String {
        let mut svg = format!(r#"<g class="line c{}">"#, self.style % COLOURS);
        let path: String = places.iter().map(|(x, y)| format!("{x:.1},{y:.1} ")).collect();
        let line = |dashes: &str| format!(r#"<polyline stroke-width="{width:.1}"{dashes} points="{path}"/>"#);
        svg += &match self.stroke {
            Stroke::Solid => line(""),
            Stroke::Dashed => line(r#" stroke-dasharray="6 4""#),
            Stroke::Dotted => line(r#" stroke-dasharray="1.5 2.5""#),
            Stroke::None => {
                let dots: String = places.iter().map(|(x, y)| format!("M{x:.1} {y:.1}h0")).collect();
                format!(r#"<path stroke-width="2.6" stroke-linecap="round" d="{dots}"/>"#)
            }
        };

        if self.has_markers {
            // When the colours repeat, each comes with another marker.
            let outline = MARKERS[(self.style + self.style / COLOURS) % MARKERS.len()];
            for ((x, y), tip) in marked {
                let _ = write!(svg, r#"<path stroke-width="1.3" pointer-events="all" d="M{x:.1} {y:.1}{outline}">"#);
                let _ = write!(svg, "<title>{}</title></path>", escape(tip));
            }
        }
        svg + "</g>"
    }
}

/// The x values of all points.
pub(crate) fn xs(lines: &[Line]) -> impl Iterator<Item = f64> {
    lines.iter().flat_map(|line| &line.points).map(|(x, _)| *x)
}

/// The y values of all points.
pub(crate) fn ys(lines: &[Line]) -> impl Iterator<Item = f64> {
    lines.iter().flat_map(|line| &line.points).map(|(_, y)| *y)
}

/// A chart with lines. Those without points are left out. A line is drawn wider where later ones would hide it.
pub(crate) fn lines(x: &Axis, y: &Axis, lines: &[Line]) -> String {
    let mut svg = Svg::new(HEIGHT);
    svg.y_axis(y);
    svg.x_axis(x, (LEFT, TOP), (WIDTH - RIGHT, HEIGHT - BOTTOM));

    let lines: Vec<&Line> = lines.iter().filter(|line| !line.points.is_empty()).collect();
    let place = |point: &(f64, f64)| (at_x(x.fraction(point.0)), at_y(y.fraction(point.1)));
    let places: Vec<Vec<Point>> = lines.iter().map(|line| line.points.iter().map(place).collect()).collect();
    let widths = widths(&lines, &places);

    let mut legend = Vec::new();
    for ((line, places), width) in lines.into_iter().zip(&places).zip(widths) {
        let tip = |point: &(f64, f64)| format!("{}: {} at {}", line.name, (y.label)(point.1), (x.label)(point.0));
        let marked: Vec<_> = line.points.iter().map(|point| (place(point), tip(point))).collect();
        svg.0 += &line.draw(width, places, &marked);

        let sample = line.draw(width, &[(2.0, 7.0), (18.0, 7.0), (34.0, 7.0)], &[((18.0, 7.0), String::new())]);
        legend.push((sample, line.name.as_str()));
    }
    svg.close(legend)
}

/// The width of each line, which exceeds that of all later lines that cover it.
fn widths(lines: &[&Line], places: &[Vec<Point>]) -> Vec<f64> {
    let mut widths = vec![LINE_WIDTH; lines.len()];
    for below in (0..lines.len()).rev() {
        for above in below + 1..lines.len() {
            // A solid line shows through the gaps of another.
            let can_hide = match (lines[below].stroke, lines[above].stroke) {
                (Stroke::None, _) | (_, Stroke::None) => false,
                (Stroke::Solid, stroke) => stroke == Stroke::Solid,
                (Stroke::Dashed | Stroke::Dotted, _) => true,
            };
            if can_hide && is_covered(&places[below], &places[above]) {
                widths[below] = widths[below].max(widths[above] + WIDTH_PER_COVER);
            }
        }
    }
    widths
}

fn is_covered(line: &[Point], by: &[Point]) -> bool {
    const SAMPLES: u32 = 8;

    let mut length = 0.0;
    let mut covered = 0.0;
    for &[from, to] in line.array_windows() {
        let step = distance(from, to) / f64::from(SAMPLES);
        for sample in 0..SAMPLES {
            let point = between(from, to, (f64::from(sample) + 0.5) / f64::from(SAMPLES));
            length += step;
            if by.array_windows().any(|&[from, to]| distance_to_segment(point, from, to) < LINE_WIDTH) {
                covered += step;
            }
        }
    }
    covered > length * COVERED_SHARE
}

fn distance(one: Point, other: Point) -> f64 {
    (one.0 - other.0).hypot(one.1 - other.1)
}

fn between(from: Point, to: Point, share: f64) -> Point {
    (from.0 + share * (to.0 - from.0), from.1 + share * (to.1 - from.1))
}

fn distance_to_segment(point: Point, from: Point, to: Point) -> f64 {
    let projection = (point.0 - from.0) * (to.0 - from.0) + (point.1 - from.1) * (to.1 - from.1);
    let share = projection / distance(from, to).powi(2).max(f64::MIN_POSITIVE);
    distance(point, between(from, to, share.clamp(0.0, 1.0)))
}

/// A chart with a stacked bar for each name. The values of a bar belong to the `parts`, from the left. The bars are
/// horizontal, so that any number of names has room.
pub(crate) fn bars(
    title: &'static str,
    label: fn(f64) -> String,
    parts: &[&str],
    bars: &[(String, Vec<f64>)],
) -> String {
    const ROW: f64 = 42.0;
    const THICKNESS: f64 = 16.0;

    let x = Axis::linear(bars.iter().map(|(_, values)| values.iter().sum()), title, label);
    let left = 10.0;
    let right = WIDTH - RIGHT;
    let bottom = bars.len() as f64 * ROW + 6.0;
    let mut svg = Svg::new(bottom + BOTTOM);
    svg.x_axis(&x, (left, 0.0), (right, bottom));

    let at = |value: f64| left + x.fraction(value) * (right - left);
    for (row, (name, values)) in bars.iter().enumerate() {
        let top = (row + 1) as f64 * ROW - THICKNESS;
        let mut sum = 0.0;
        for (style, value) in values.iter().enumerate().filter(|(_, value)| **value > 0.0) {
            let size = ((at(sum + value) - at(sum)).max(0.5), THICKNESS);
            let tip = format!("{}: {}", parts[style], label(*value));
            svg.rect(&format!("solid c{style}"), 1.0, (at(sum), top), size, &tip);
            sum += value;
        }
        svg.text((left + 3.0, top - 5.0), "start", &format!("{name}: {}", label(sum)));
    }

    let is_drawn = |style: usize| bars.iter().any(|(_, values)| values[style] > 0.0);
    let drawn = parts.iter().enumerate().filter(|(style, _)| is_drawn(*style));
    svg.close(drawn.map(|(style, name)| (format!(r#"<rect class="solid c{style}" width="36" height="14"/>"#), *name)))
}

/// A heat map of `bins` rows and columns. Stronger cells have larger values, and unknown values stay empty.
pub(crate) fn heat(bins: usize, cells: &[Option<f64>], row: &str, column: &str, label: fn(f64) -> String) -> String {
    let side = HEIGHT - TOP - BOTTOM;
    let bottom = TOP + side;
    let mut svg = Svg::new(HEIGHT);

    let lo = cells.iter().flatten().copied().fold(f64::INFINITY, f64::min);
    let hi = cells.iter().flatten().copied().fold(0.0, f64::max);
    let cell = side / bins.max(1) as f64;
    for (i, value) in cells.iter().enumerate() {
        let Some(value) = value else { continue };
        let share = if hi > lo { (value - lo) / (hi - lo) } else { 0.5 };
        let r = i / bins;
        let c = i % bins;
        let tip = format!("{row} {} to {column} {}: {}", r + 1, c + 1, label(*value));
        let corner = (LEFT + c as f64 * cell, TOP + r as f64 * cell);
        svg.rect("heat", opacity(share), corner, (cell * 0.96, cell * 0.96), &tip);
    }

    for bin in (0..bins).step_by(bins.div_ceil(6).max(1)) {
        let middle = (bin as f64 + 0.5) * cell;
        let number = (bin + 1).to_string();
        svg.text((LEFT + middle, bottom + 17.0), "middle", &number);
        svg.text((LEFT - 6.0, TOP + middle + 4.0), "end", &number);
    }
    svg.text((LEFT + side / 2.0, HEIGHT - 8.0), "middle", column);
    svg.upright_text((LEFT - 40.0, TOP + side / 2.0), row);

    // The colour scale beside the map.
    for step in (0..24).map(f64::from) {
        let corner = (LEFT + side + 24.0, bottom - (step + 1.0) * side / 24.0);
        svg.rect("heat", opacity(step / 23.0), corner, (16.0, side / 24.0), "");
    }
    if hi > 0.0 {
        for share in [0.0, 0.5, 1.0] {
            svg.text((LEFT + side + 46.0, bottom - share * (side - 10.0)), "start", &label(lo + share * (hi - lo)));
        }
    }
    svg.close([])
}

/// The opacity of a heat map's cell, whose value lies at this share between the least and the greatest.
fn opacity(share: f64) -> f64 {
    0.06 + 0.94 * share
}

fn at_x(position: f64) -> f64 {
    LEFT + position * (WIDTH - LEFT - RIGHT)
}

fn at_y(position: f64) -> f64 {
    HEIGHT - BOTTOM - position * (HEIGHT - TOP - BOTTOM)
}

/// A drawing that is being written.
struct Svg(String);

impl Svg {
    fn new(height: f64) -> Self {
        Self(format!(r#"<svg viewBox="0 0 {WIDTH} {height}" role="img">"#))
    }

    fn y_axis(&mut self, y: &Axis) {
        for tick in y.ticks() {
            let py = at_y(y.fraction(tick));
            self.line("grid", (at_x(0.0), py), (at_x(1.0), py));
            self.text((at_x(0.0) - 6.0, py + 4.0), "end", &(y.label)(tick));
        }
        self.upright_text((13.0, at_y(0.5)), y.title);
    }

    /// Draws the grid in the plot between these corners, and the labels below it.
    fn x_axis(&mut self, x: &Axis, (left, top): Point, (right, bottom): Point) {
        let at = |tick: f64| left + x.fraction(tick) * (right - left);
        for tick in x.ticks() {
            self.line("grid", (at(tick), top), (at(tick), bottom));
        }
        self.line("axis", (left, bottom), (right, bottom));

        for (tick, label) in x.labels(right - left) {
            self.text((at(tick), bottom + 20.0), "middle", &label);
        }
        self.text((left.midpoint(right), bottom + BOTTOM - 6.0), "middle", x.title);
    }

    fn line(&mut self, class: &str, (x1, y1): Point, (x2, y2): Point) {
        let _ = write!(self.0, r#"<line class="{class}" x1="{x1:.1}" x2="{x2:.1}" y1="{y1:.1}" y2="{y2:.1}"/>"#);
    }

    fn rect(&mut self, class: &str, opacity: f64, (x, y): Point, (width, height): (f64, f64), tip: &str) {
        let place = format!(r#"x="{x:.2}" y="{y:.2}" width="{width:.2}" height="{height:.2}""#);
        let tip = escape(tip);
        let _ =
            write!(self.0, r#"<rect class="{class}" fill-opacity="{opacity:.3}" {place}><title>{tip}</title></rect>"#);
    }

    fn text(&mut self, (x, y): Point, anchor: &str, text: &str) {
        let _ = write!(self.0, r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{}</text>"#, escape(text));
    }

    /// Text that reads from the bottom up.
    fn upright_text(&mut self, (x, y): Point, text: &str) {
        let _ = write!(self.0, r#"<g transform="rotate(-90 {x} {y})">"#);
        self.text((x, y), "middle", text);
        self.0.push_str("</g>");
    }

    /// Ends the drawing, and adds a legend of small drawings with their names.
    fn close<'a>(mut self, legend: impl IntoIterator<Item = (String, &'a str)>) -> String {
        self.0.push_str(r#"</svg><div class="legend">"#);
        for (sample, name) in legend {
            let _ = write!(self.0, r#"<span><svg width="36" height="14">{sample}</svg>{}</span>"#, escape(name));
        }
        self.0 + "</div>"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::axis::trim;

    fn chart(drawn: &[Line]) -> String {
        let axis = Axis::fixed(0.0, 10.0, "x", trim);
        lines(&axis, &axis, drawn)
    }

    /// The width and the dashes of each line in this part of a chart.
    fn strokes(svg: &str) -> Vec<&str> {
        svg.split("<polyline ").skip(1).map(|rest| rest.split(" points").next().unwrap()).collect()
    }

    #[test]
    fn a_line_is_wider_only_if_another_would_hide_it() {
        let widths = |end: f64| {
            let svg =
                chart(&[Line::new("a", 0, [(0.0, 1.0), (9.0, 5.0)]), Line::new("b", 1, [(0.0, 1.0), (9.0, end)])]);
            strokes(&svg)[..2].join(" ")
        };
        assert_eq!(widths(5.0), r#"stroke-width="4.0" stroke-width="1.6""#);
        assert_eq!(widths(9.0), r#"stroke-width="1.6" stroke-width="1.6""#);
    }

    #[test]
    fn the_legend_shows_each_line_as_it_is_drawn() {
        let line = |style| Line::new("name", style, [(0.0, 1.0), (9.0, 5.0)]);
        let svg = chart(&[line(0), line(1), line(2).dashed(), line(3).dotted(), Line::new("empty", 4, [])]);
        let (plot, legend) = svg.split_once("legend").unwrap();
        assert_eq!((strokes(plot), strokes(plot).len()), (strokes(legend), 4));
    }

    #[test]
    fn text_does_not_break_the_page() {
        assert!(!chart(&[Line::new("<b>", 0, [(1.0, 1.0)])]).contains("<b>"));
        assert!(!bars("x", trim, &["<b>"], &[("<b>".to_owned(), vec![1.0])]).contains("<b>"));
    }
}
