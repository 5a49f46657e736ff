//! Which registers are read together.

use std::collections::VecDeque;

use crate::connect::modbus::{Failure, Refusal, Server};
use crate::formats::registers::Table;

/// Registers that are read though nobody asked for them, if that saves a request.
const GAP_MAX: usize = 16;

/// What somebody wants of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadRange {
    pub table: Table,
    pub first: u16,
    pub count: usize,
}

impl ReadRange {
    fn end(&self) -> usize {
        usize::from(self.first) + self.count
    }
}

/// A request: what it is for, by place in the list of all wants, in the order of addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Request(Vec<(usize, ReadRange)>);

/// The words of a range of registers, or the device's refusal.
pub type Answer = Result<Vec<u16>, Refusal>;

/// The requests that bring everything. A device may teach it that some must be smaller.
pub struct Plan {
    requests: Vec<Request>,
}

impl Plan {
    pub fn new(wants: &[ReadRange]) -> Self {
        let mut wants: Vec<(usize, ReadRange)> = wants.iter().copied().enumerate().collect();
        wants.sort_by_key(|(_, want)| *want);
        let mut requests: Vec<Request> = Vec::new();
        for (place, want) in wants {
            match requests.last_mut().filter(|request| request.takes(&want)) {
                Some(request) => request.0.push((place, want)),
                None => requests.push(Request(vec![(place, want)])),
            }
        }
        Self { requests }
    }

    /// Asks a device for everything: what comes of each want, by its place.
    ///
    /// # Errors
    /// Why the device does not answer.
    pub async fn read(&mut self, server: &Server, unit: u8) -> Result<Vec<(usize, Answer)>, String> {
        let (mut answers, mut asked, mut is_any_good) = (Vec::new(), Vec::new(), false);
        let mut open: VecDeque<Request> = self.requests.iter().cloned().collect();
        while let Some(request) = open.pop_front() {
            let (table, first, count) = request.range();
            match server.read(unit, table, first, count).await {
                Ok(words) => {
                    is_any_good = true;
                    answers.extend(request.0.iter().map(|(place, want)| {
                        let start = usize::from(want.first - first);
                        (*place, Ok(words[start..start + want.count].to_vec()))
                    }));
                }
                Err(Failure::Refused(why)) if why.is_about_range() && request.0.len() > 1 => {
                    let (front, back) = request.split();
                    open.push_front(back);
                    open.push_front(front);
                    continue;
                }
                Err(Failure::Refused(why)) => answers.extend(request.0.iter().map(|(place, _)| (*place, Err(why)))),
                Err(Failure::Silent(why)) => return Err(why),
            }
            asked.push(request);
        }
        // A device that refuses everything may only be starting.
        if is_any_good {
            self.requests = asked;
        }
        Ok(answers)
    }
}

impl Request {
    fn end(&self) -> usize {
        self.0.iter().map(|(_, want)| want.end()).max().unwrap_or_default()
    }

    fn range(&self) -> (Table, u16, usize) {
        let ReadRange { table, first, .. } = self.0[0].1;
        (table, first, self.end() - usize::from(first))
    }

    fn takes(&self, want: &ReadRange) -> bool {
        let (table, first, _) = self.range();
        let is_near = usize::from(want.first) <= self.end() + GAP_MAX;
        want.table == table && is_near && want.end() - usize::from(first) <= table.count_max()
    }

    /// Two smaller requests: cut at the widest gap, or else in the middle.
    fn split(mut self) -> (Self, Self) {
        let gap = |place: usize| {
            let end = self.0[..place].iter().map(|(_, want)| want.end()).max().unwrap_or_default();
            usize::from(self.0[place].1.first).saturating_sub(end)
        };
        let middle = self.0.len() / 2;
        let place = (1..self.0.len()).max_by_key(|place| (gap(*place), std::cmp::Reverse(place.abs_diff(middle))));
        let back = self.0.split_off(place.unwrap_or(middle));
        (self, Self(back))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(first: u16, count: usize) -> ReadRange {
        ReadRange { table: Table::Input, first, count }
    }

    fn ranges(requests: &[Request]) -> Vec<(u16, usize)> {
        requests.iter().map(|request| (request.range().1, request.range().2)).collect()
    }

    #[test]
    fn registers_close_together_are_read_at_once() {
        let plan = Plan::new(&[input(8, 2), input(0, 1), input(40, 1), input(9, 1)]);
        assert_eq!(ranges(&plan.requests), [(0, 10), (40, 1)]);
        let all: Vec<ReadRange> = (0..200).map(|first| input(first, 1)).collect();
        assert_eq!(ranges(&Plan::new(&all).requests), [(0, 125), (125, 75)]);
        let holding = ReadRange { table: Table::Holding, ..input(1, 1) };
        assert_eq!(Plan::new(&[input(0, 1), holding]).requests.len(), 2, "tables are read one by one");
        assert_eq!(ranges(&Plan::new(&[input(65535, 1), input(65534, 2)]).requests), [(65534, 2)]);
    }

    #[test]
    fn a_request_is_cut_at_its_widest_gap() {
        let cut = |wants: &[ReadRange]| {
            let (front, back) = Plan::new(wants).requests.remove(0).split();
            ranges(&[front, back])
        };
        assert_eq!(cut(&[input(0, 1), input(1, 1), input(4, 1), input(15, 2)]), [(0, 5), (15, 2)]);
        assert_eq!(cut(&[input(0, 1), input(1, 1), input(2, 1), input(3, 1)]), [(0, 2), (2, 2)]);
        assert_eq!(cut(&[input(0, 4), input(0, 1)]), [(0, 1), (0, 4)], "one register may be wanted twice");
    }
}
