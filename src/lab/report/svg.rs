//! Draws charts as SVG inside a page: lines, bars and heat maps. The colours come from the page, so that they fit its
//! theme.

use std::fmt::Write as _;

use crate::report::html::escape;

/// Number of colours in the style of the page.
const COLOURS: usize = 8;
/// Size of a chart. The page scales it.
const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 340.0;
/// Space for labels: left, right, top, bottom.
const MARGIN: (f64, f64, f64, f64) = (74.0, 16.0, 14.0, 46.0);

/// How a value is placed on an axis.
#[derive(Clone, Debug)]
pub(crate) struct Axis {
    lo: f64,
    hi: f64,
    log: bool,
    /// Makes the text for a value.
    label: fn(f64) -> String,
    title: &'static str,
    /// Values that get a grid line; `None` for round numbers.
    marks: Option<Vec<f64>>,
}

impl Axis {
    /// A logarithmic axis from the power of ten below the values to the one above. Values that are not above zero are
    /// not shown.
    pub(crate) fn log(values: impl Iterator<Item = f64>, title: &'static str, label: fn(f64) -> String) -> Self {
        let mut lo = f64::INFINITY;
        let mut hi = 0.0f64;
        for value in values.filter(|value| *value > 0.0) {
            lo = lo.min(value);
            hi = hi.max(value);
        }
        if hi == 0.0 {
            lo = 1.0;
            hi = 10.0;
        }

        // Add a margin, and span at least half a decade.
        let middle = (lo * hi).sqrt();
        let lo = (lo / 1.15).min(middle / 1.8);
        let hi = (hi * 1.15).max(middle * 1.8);
        Self { lo, hi, log: true, label, title, marks: None }
    }

    /// An axis from zero to a little above the largest value.
    pub(crate) fn linear(values: impl Iterator<Item = f64>, title: &'static str, label: fn(f64) -> String) -> Self {
        let hi = values.fold(0.0, f64::max);
        Self { lo: 0.0, hi: if hi > 0.0 { hi * 1.08 } else { 1.0 }, log: false, label, title, marks: None }
    }

    /// An axis from `lo` to `hi`.
    pub(crate) fn fixed(lo: f64, hi: f64, title: &'static str, label: fn(f64) -> String) -> Self {
        Self { lo, hi, log: false, label, title, marks: None }
    }

    /// Puts the grid lines at exactly these values.
    pub(crate) fn marked(mut self, values: impl Iterator<Item = f64>) -> Self {
        self.marks = Some(values.collect());
        self
    }

    /// Position of a value on the axis, from 0 to 1.
    pub(crate) fn fraction(&self, value: f64) -> f64 {
        let position = if self.log {
            (value.max(self.lo) / self.lo).ln() / (self.hi / self.lo).ln()
        } else {
            (value - self.lo) / (self.hi - self.lo)
        };
        position.clamp(0.0, 1.0)
    }

    /// Values that get a grid line.
    pub(crate) fn ticks(&self) -> Vec<f64> {
        if let Some(marks) = &self.marks {
            return marks.clone();
        }
        if !self.log {
            let step = nice_step((self.hi - self.lo) / 5.0);
            let first = (self.lo / step).ceil() as i64;
            return (first..).map(|i| i as f64 * step).take_while(|tick| *tick <= self.hi * 1.0001).collect();
        }

        let steps: &[f64] = if self.hi / self.lo > 300.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
        let decades = self.lo.log10().floor() as i32..=self.hi.log10().ceil() as i32;
        let all = decades.flat_map(|decade| steps.iter().map(move |step| step * 10f64.powi(decade)));
        all.filter(|tick| (self.lo..=self.hi).contains(tick)).collect()
    }
}

fn nice_step(rough: f64) -> f64 {
    let decade = 10f64.powf(rough.log10().floor());
    let steps = [1.0, 2.0, 2.5, 5.0, 10.0];
    steps.into_iter().map(|step| step * decade).find(|step| *step >= rough).unwrap_or(decade * 10.0)
}

/// A line through points.
pub(crate) struct Line {
    name: String,
    style: usize,
    dashed: bool,
    dots: bool,
    points: Vec<(f64, f64)>,
}

impl Line {
    /// A line with its name in the legend and the number of its colour. The points are ordered by x, and get dots.
    pub(crate) fn new(name: impl Into<String>, style: usize, points: impl IntoIterator<Item = (f64, f64)>) -> Self {
        Self { name: name.into(), style: style % COLOURS, dashed: false, dots: true, points: Vec::from_iter(points) }
    }

    /// For something to compare with.
    pub(crate) fn dashed(self) -> Self {
        Self { dashed: true, ..self }
    }

    pub(crate) fn without_dots(self) -> Self {
        Self { dots: false, ..self }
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

/// A chart with lines. Those without points are left out.
pub(crate) fn lines(x: &Axis, y: &Axis, lines: &[Line]) -> String {
    let mut svg = Svg::with_y_axis(y);
    for tick in x.ticks() {
        let px = at_x(x.fraction(tick));
        svg.line("grid", (px, at_y(1.0)), (px, at_y(0.0)));
        svg.text((px, at_y(0.0) + 18.0), "middle", &(x.label)(tick));
    }
    svg.text((at_x(0.5), HEIGHT - 8.0), "middle", x.title);

    let mut legend = Vec::new();
    for Line { name, style, dashed, dots, points } in lines.iter().filter(|line| !line.points.is_empty()) {
        let place = |point: &(f64, f64)| (at_x(x.fraction(point.0)), at_y(y.fraction(point.1)));
        let path: String = points.iter().map(place).map(|(px, py)| format!("{px:.1},{py:.1} ")).collect();
        let dash = if *dashed { r#" stroke-dasharray="5 4""# } else { "" };
        let _ = write!(svg.0, r#"<polyline class="s{style}" fill="none" stroke-width="2"{dash} points="{path}"/>"#);

        if *dots {
            for point in points {
                let (px, py) = place(point);
                let tip = escape(&format!("{name}: {} at {}", (y.label)(point.1), (x.label)(point.0)));
                let _ = write!(svg.0, r#"<circle class="f{style}" cx="{px:.1}" cy="{py:.1}" r="3.4">"#);
                let _ = write!(svg.0, "<title>{tip}</title></circle>");
            }
        }
        legend.push((name.as_str(), *style, *dashed));
    }
    svg.close(legend)
}

/// A chart with a stacked bar for each name. The values of a bar belong to the `parts`, from the bottom up.
pub(crate) fn bars(
    title: &'static str,
    label: fn(f64) -> String,
    parts: &[&str],
    bars: &[(String, Vec<f64>)],
) -> String {
    let y = Axis::linear(bars.iter().map(|(_, values)| values.iter().sum()), title, label);
    let mut svg = Svg::with_y_axis(&y);
    let slot = (at_x(1.0) - at_x(0.0)) / bars.len().max(1) as f64;
    let width = (slot * 0.62).min(72.0);

    for (i, (name, values)) in bars.iter().enumerate() {
        let middle = at_x(0.0) + slot * (i as f64 + 0.5);
        let mut sum = 0.0;
        for (style, value) in values.iter().enumerate().filter(|(_, value)| **value > 0.0) {
            let low = at_y(y.fraction(sum));
            sum += value;
            let high = at_y(y.fraction(sum));
            let tip = format!("{}: {}", parts[style], label(*value));
            svg.rect(&format!("f{style}"), 1.0, (middle - width / 2.0, high), (width, (low - high).max(0.5)), &tip);
        }
        svg.text((middle, at_y(y.fraction(sum)) - 5.0), "middle", &label(sum));
        svg.text((middle, at_y(0.0) + 18.0), "middle", name);
    }
    svg.close(parts.iter().enumerate().map(|(style, name)| (*name, style, false)))
}

/// A heat map of `bins` rows and columns. Darker cells have larger values, and unknown values stay empty.
pub(crate) fn heat(bins: usize, cells: &[Option<f64>], row: &str, column: &str, label: fn(f64) -> String) -> String {
    let side = 300.0;
    let left = 64.0;
    let top = 12.0;
    let bottom = top + side;
    let mut svg = Svg::new(bottom + 34.0);

    let lo = cells.iter().flatten().copied().fold(f64::INFINITY, f64::min);
    let hi = cells.iter().flatten().copied().fold(0.0, f64::max);
    let cell = side / bins.max(1) as f64;
    for (i, value) in cells.iter().enumerate() {
        let Some(value) = value else { continue };
        let share = if hi > lo { (value - lo) / (hi - lo) } else { 0.5 };
        let r = i / bins;
        let c = i % bins;
        let tip = format!("{row} {r} to {column} {c}: {}", label(*value));
        let corner = (left + c as f64 * cell, top + r as f64 * cell);
        svg.rect("heat", opacity(share), corner, (cell * 0.96, cell * 0.96), &tip);
    }
    svg.text((left + side / 2.0, bottom + 22.0), "middle", column);
    svg.upright_text((left - 16.0, top + side / 2.0), row);

    // The colour scale beside the map.
    for step in (0..24).map(f64::from) {
        let corner = (left + side + 40.0, bottom - (step + 1.0) * side / 24.0);
        svg.rect("heat", opacity(step / 23.0), corner, (16.0, side / 24.0 + 0.4), "");
    }
    if hi > 0.0 {
        svg.text((left + side + 64.0, top + 12.0), "start", &label(hi));
        svg.text((left + side + 64.0, bottom), "start", &label(lo));
    }
    svg.close([])
}

/// The opacity of a heat map's cell, whose value lies at this share between the least and the greatest.
fn opacity(share: f64) -> f64 {
    0.06 + 0.94 * share
}

fn at_x(position: f64) -> f64 {
    MARGIN.0 + position * (WIDTH - MARGIN.0 - MARGIN.1)
}

fn at_y(position: f64) -> f64 {
    HEIGHT - MARGIN.3 - position * (HEIGHT - MARGIN.2 - MARGIN.3)
}

/// A drawing that is being written. Places are (x, y), from the top left.
struct Svg(String);

impl Svg {
    fn new(height: f64) -> Self {
        Self(format!(r#"<svg viewBox="0 0 {WIDTH} {height}" role="img">"#))
    }

    fn with_y_axis(y: &Axis) -> Self {
        let mut svg = Self::new(HEIGHT);
        for tick in y.ticks() {
            let py = at_y(y.fraction(tick));
            svg.line("grid", (at_x(0.0), py), (at_x(1.0), py));
            svg.text((at_x(0.0) - 8.0, py + 4.0), "end", &(y.label)(tick));
        }
        svg.line("axis", (at_x(0.0), at_y(0.0)), (at_x(1.0), at_y(0.0)));
        svg.upright_text((14.0, at_y(0.5)), y.title);
        svg
    }

    fn line(&mut self, class: &str, (x1, y1): (f64, f64), (x2, y2): (f64, f64)) {
        let _ = write!(self.0, r#"<line class="{class}" x1="{x1:.1}" x2="{x2:.1}" y1="{y1:.1}" y2="{y2:.1}"/>"#);
    }

    fn rect(&mut self, class: &str, opacity: f64, (x, y): (f64, f64), (width, height): (f64, f64), tip: &str) {
        let place = format!(r#"x="{x:.2}" y="{y:.2}" width="{width:.2}" height="{height:.2}""#);
        let tip = escape(tip);
        let _ =
            write!(self.0, r#"<rect class="{class}" fill-opacity="{opacity:.3}" {place}><title>{tip}</title></rect>"#);
    }

    fn text(&mut self, (x, y): (f64, f64), anchor: &str, text: &str) {
        let _ = write!(self.0, r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{}</text>"#, escape(text));
    }

    /// Text that reads from the bottom up.
    fn upright_text(&mut self, (x, y): (f64, f64), text: &str) {
        let _ = write!(self.0, r#"<g transform="rotate(-90 {x} {y})">"#);
        self.text((x, y), "middle", text);
        self.0.push_str("</g>");
    }

    /// Ends the drawing, and adds a legend of names, each with its style and whether it is dashed.
    fn close<'a>(mut self, legend: impl IntoIterator<Item = (&'a str, usize, bool)>) -> String {
        self.0.push_str(r#"</svg><div class="legend">"#);
        for (name, style, dashed) in legend {
            let kind = if dashed { " dashed" } else { "" };
            let _ = write!(self.0, r#"<span><i class="b{style}{kind}"></i>{}</span>"#, escape(name));
        }
        self.0 + "</div>"
    }
}

/// A time in µs as a label.
pub(crate) fn us(us: f64) -> String {
    match us {
        0.0 => "0".to_owned(),
        us if us < 1000.0 => format!("{} µs", trim(us)),
        us if us < 1_000_000.0 => format!("{} ms", trim(us / 1000.0)),
        us => format!("{} s", trim(us / 1_000_000.0)),
    }
}

/// A number with few digits, as a label.
pub(crate) fn trim(value: f64) -> String {
    let text = if value < 10.0 { format!("{value:.2}") } else { format!("{value:.0}") };
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

/// A share as a label in percent.
pub(crate) fn percent(share: f64) -> String {
    format!("{}%", trim(share * 100.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(value: f64) -> String {
        format!("{value}")
    }

    #[test]
    fn ticks_are_round_numbers_inside_the_axis() {
        let axis = Axis::log([3.0, 1000.0].into_iter(), "n", plain);
        assert_eq!(axis.ticks(), [1.0, 10.0, 100.0, 1000.0].into_iter().filter(|t| *t >= axis.lo).collect::<Vec<_>>());
        assert_eq!(Axis::linear([93.0].into_iter(), "y", plain).ticks(), [0.0, 25.0, 50.0, 75.0, 100.0]);
        assert!(Axis::log(std::iter::empty(), "n", plain).ticks().contains(&10.0), "nothing at all is an axis too");
    }

    #[test]
    fn values_are_placed_in_proportion() {
        let axis = Axis::fixed(0.0, 4.0, "x", plain);
        assert_eq!((axis.fraction(1.0), axis.fraction(9.0)), (0.25, 1.0));
        let log = Axis { lo: 1.0, hi: 100.0, log: true, label: plain, title: "y", marks: None };
        assert_eq!(log.fraction(10.0), 0.5);
    }

    #[test]
    fn text_does_not_break_the_page() {
        let line = Line::new("<b>", 0, [(1.0, 1.0)]);
        let x = Axis::linear([1.0].into_iter(), "x", plain);
        assert!(!lines(&x, &x, &[line]).contains("<b>"));
    }

    #[test]
    fn times_are_short() {
        assert_eq!([us(0.0), us(250.0), us(1500.0), us(30_000.0), us(2e6)].join(" "), "0 250 µs 1.5 ms 30 ms 2 s");
    }
}
