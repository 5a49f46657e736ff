//! Maps angles onto a line, by cutting the circle at the largest gap between two sensors.

/// A circle that is cut open.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Cut {
    /// The first angle after the cut, at least 0 and less than a turn.
    first: f64,
    turn: f64,
    /// Whether angles are written from minus half a turn on, as longitudes are, and not from 0 on.
    signed: bool,
}

impl Cut {
    /// The cut for these angles, `turn` being a full turn.
    pub(crate) fn of(values: impl IntoIterator<Item = f64>, turn: f64) -> Self {
        let mut angles: Vec<f64> = values.into_iter().collect();
        let signed = angles.iter().any(|angle| *angle < 0.0) && !angles.iter().any(|angle| *angle > turn / 2.0);
        for angle in &mut angles {
            *angle = wrap(*angle, turn);
        }
        angles.sort_unstable_by(f64::total_cmp);

        let mut first = 0.0;
        let mut widest = f64::NEG_INFINITY;
        for (at, angle) in angles.iter().enumerate() {
            let before = if at > 0 { angles[at - 1] } else { angles[angles.len() - 1] - turn };
            if angle - before > widest {
                first = *angle;
                widest = angle - before;
            }
        }
        Self { first, turn, signed }
    }

    /// Maps an angle onto the line, within one turn after the cut.
    pub(crate) fn straight(&self, angle: f64) -> f64 {
        let angle = wrap(angle, self.turn);
        // A value just before the cut due to rounding counts as the first angle.
        if angle >= self.first - self.turn * 1e-12 { angle } else { angle + self.turn }
    }

    /// Half a turn.
    pub(crate) fn half(&self) -> f64 {
        self.turn / 2.0
    }

    /// The multiple of a turn to add to a value on the line to bring it back into the range of angles.
    pub(crate) fn back(&self, value: f64) -> f64 {
        let from = if self.signed { -self.turn / 2.0 } else { 0.0 };
        -self.turn * ((value - from) / self.turn).floor()
    }
}

/// A difference of angles, the shorter way round. Without a `turn`, it is returned unchanged.
pub(super) fn shortest(difference: f64, turn: Option<f64>) -> f64 {
    turn.map_or(difference, |turn| wrap(difference + turn / 2.0, turn) - turn / 2.0)
}

/// The same angle, at least 0 and less than a turn.
fn wrap(angle: f64, turn: f64) -> f64 {
    let wrapped = angle - turn * (angle / turn).floor();
    if wrapped < turn { wrapped } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn straight(angles: &[f64]) -> Vec<f64> {
        let cut = Cut::of(angles.iter().copied(), 360.0);
        angles.iter().map(|angle| cut.straight(*angle)).collect()
    }

    #[test]
    fn the_circle_is_cut_at_the_widest_gap() {
        assert_eq!(straight(&[350.0, 10.0, 5.0]), [350.0, 370.0, 365.0]);
        assert_eq!(straight(&[10.0, 20.0]), [10.0, 20.0]);
        assert_eq!(straight(&[-10.0, 730.0]), [350.0, 370.0]);
        assert_eq!(straight(&[180.0]), [180.0]);
    }

    #[test]
    fn angles_are_wrapped_to_the_sensors_range() {
        let back = |angles: &[f64], value: f64| {
            let cut = Cut::of(angles.iter().copied(), 360.0);
            value + cut.back(value)
        };
        assert_eq!((back(&[350.0, 10.0], 365.0), back(&[350.0, 10.0], 355.0)), (5.0, 355.0));
        assert_eq!(back(&[-179.0, 179.0], 181.0), -179.0);
        assert_eq!(back(&[-10.0, 350.0], 355.0), 355.0, "one of them writes it from 0 on");
    }
}
