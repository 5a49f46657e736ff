//! Which registers are read together, and what is done when a request has no answer.

use std::collections::VecDeque;

use crate::connect::modbus::{Device, ReadError};
use sensorctl_formats::registers::Table;
use sensorctl_values::vec_map::VecMap;

/// Maximum gap of unwanted registers that is read to save a request.
const GAP_MAX: usize = 16;
/// Maximum rounds for which an unresponsive register is skipped.
const SKIPPED_ROUNDS_MAX: u32 = 16;

/// A range to read from a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReadRange {
    pub table: Table,
    pub first: u16,
    pub count: usize,
}

impl ReadRange {
    fn end(&self) -> usize {
        usize::from(self.first) + self.count
    }
}

/// The ranges of one request in address order, each with its index among all ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Request(Vec<(usize, ReadRange)>);

/// The words of a range of registers, or why there are none.
pub(super) type Answer = Result<Vec<u16>, ReadError>;

/// The requests that cover all ranges. They are split if the device needs smaller ones.
pub(super) struct Plan {
    wanted: Vec<ReadRange>,
    requests: Vec<Request>,
    /// The last range that was answered. It distinguishes a silent register from a silent device.
    answered: Option<ReadRange>,
    /// The index of the range to probe next if that one fails.
    next_probe: usize,
    /// Whether nothing was answered the last time.
    is_silent: bool,
    /// Unanswered ranges by index: for how many rounds they are skipped, how many of those remain, and why.
    unanswered: VecMap<usize, (u32, u32, ReadError)>,
}

impl Plan {
    pub(super) fn new(wanted: &[ReadRange]) -> Self {
        let mut sorted: Vec<(usize, ReadRange)> = wanted.iter().copied().enumerate().collect();
        sorted.sort_by_key(|(_, range)| *range);
        let mut requests: Vec<Request> = Vec::new();
        for (index, range) in sorted {
            match requests.last_mut().filter(|request| request.takes(&range)) {
                Some(request) => request.0.push((index, range)),
                None => requests.push(Request(vec![(index, range)])),
            }
        }
        Self {
            wanted: wanted.to_vec(),
            requests,
            answered: None,
            next_probe: 0,
            is_silent: false,
            unanswered: VecMap::new(),
        }
    }

    /// Reads all ranges from a device, and returns their results in order.
    ///
    /// # Errors
    /// [`ReadError::Unreachable`] if the device answers nothing.
    pub(super) async fn read(&mut self, device: &Device) -> Result<Vec<Answer>, ReadError> {
        // An offline device delays the others on its line by one timeout per round.
        if self.is_silent
            && let Some(range) = self.range_to_probe(None)
        {
            self.probe(device, range).await?;
        }

        let mut answers = VecMap::new();
        let mut requested = Vec::new();
        let mut is_any_good = false;
        let mut unreachable = None;
        let mut open: VecDeque<Request> = self.requests.iter().cloned().collect();
        while let Some(request) = open.pop_front() {
            let answer = match unreachable.clone().or_else(|| self.skip_reason(&request)) {
                Some(why) => Err(why),
                None => self.send(device, &request).await,
            };
            match &answer {
                Ok(_) => is_any_good = true,
                Err(ReadError::Refused(why)) if !why.is_about_range() => {}
                Err(ReadError::Unreachable(_)) => unreachable = answer.clone().err(),
                Err(_) if request.0.len() > 1 => {
                    let (front, back) = request.split();
                    open.push_front(back);
                    open.push_front(front);
                    continue;
                }
                Err(_) => {}
            }

            let (_, first, _) = request.range();
            for (index, range) in &request.0 {
                let own =
                    answer.as_ref().map(|words| words[usize::from(range.first - first)..][..range.count].to_vec());
                answers.insert(*index, own.map_err(Clone::clone));
            }
            requested.push(request);
        }

        self.is_silent = unreachable.is_some();
        match unreachable {
            Some(error @ ReadError::Unreachable(_)) if !is_any_good => return Err(error),
            // A device that refuses everything may only be starting.
            None if is_any_good => self.requests = requested,
            _ => {}
        }
        Ok(answers.into_values().collect())
    }

    /// Sends a request. It counts as unanswered only if the device answers another; else the device is unreachable.
    async fn send(&mut self, device: &Device, request: &Request) -> Answer {
        let (table, first, count) = request.range();
        let (index, range) = request.0[0];

        let mut answer = device.read(table, first, count).await;
        if let Err(ReadError::Unanswered(why)) = &answer {
            let unreachable = || ReadError::Unreachable(why.clone());
            let other = self.range_to_probe(Some(ReadRange { table, first, count })).ok_or_else(unreachable)?;
            self.probe(device, other).await.map_err(|_| unreachable())?;
            // A single lost frame does not justify permanently smaller requests.
            if !self.unanswered.contains_key(&index) {
                answer = device.read(table, first, count).await;
            }
        }

        match &answer {
            Ok(_) => {
                self.answered = Some(range);
                self.unanswered.remove(&index);
            }
            Err(why @ ReadError::Unanswered(_)) if request.0.len() == 1 => {
                let times = self.unanswered.get(&index).map_or(1, |(times, ..)| (2 * times).min(SKIPPED_ROUNDS_MAX));
                self.unanswered.insert(index, (times, times, why.clone()));
            }
            Err(_) => {}
        }
        answer
    }

    /// Why a request is left out this round, if it is: each time-out delays all others.
    fn skip_reason(&mut self, request: &Request) -> Option<ReadError> {
        let [(index, _)] = request.0[..] else { return None };
        let (_, left, why) = self.unanswered.get_mut(&index)?;
        *left = left.checked_sub(1)?;
        Some(why.clone())
    }

    /// A range other than `failed`: the one that was answered last, or else the next in turn.
    fn range_to_probe(&mut self, failed: Option<ReadRange>) -> Option<ReadRange> {
        let in_turn = self.wanted.iter().copied().cycle().skip(self.next_probe).take(self.wanted.len());
        self.answered.take().into_iter().chain(in_turn).find(|range| Some(*range) != failed)
    }

    /// Requests one range, to see whether the device is reachable.
    async fn probe(&mut self, device: &Device, range: ReadRange) -> Result<(), ReadError> {
        match device.read(range.table, range.first, range.count).await {
            Ok(_) | Err(ReadError::Refused(_)) => {
                self.answered = Some(range);
                Ok(())
            }
            Err(ReadError::Unanswered(why) | ReadError::Unreachable(why)) => {
                self.next_probe = (self.next_probe + 1) % self.wanted.len();
                Err(ReadError::Unreachable(why))
            }
        }
    }
}

impl Request {
    fn end(&self) -> usize {
        self.0.iter().map(|(_, range)| range.end()).max().unwrap_or_default()
    }

    fn range(&self) -> (Table, u16, usize) {
        let ReadRange { table, first, .. } = self.0[0].1;
        (table, first, self.end() - usize::from(first))
    }

    fn takes(&self, range: &ReadRange) -> bool {
        let (table, first, _) = self.range();
        let is_near = usize::from(range.first) <= self.end() + GAP_MAX;
        range.table == table && is_near && range.end() - usize::from(first) <= table.count_max()
    }

    /// Two smaller requests: cut at the widest gap, or else in the middle.
    fn split(mut self) -> (Self, Self) {
        let gap = |index: usize| {
            let end = self.0[..index].iter().map(|(_, range)| range.end()).max().unwrap_or_default();
            usize::from(self.0[index].1.first).saturating_sub(end)
        };
        let middle = self.0.len() / 2;
        let index = (1..self.0.len()).max_by_key(|index| (gap(*index), std::cmp::Reverse(index.abs_diff(middle))));
        let back = self.0.split_off(index.unwrap_or(middle));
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
        let cut = |wanted: &[ReadRange]| {
            let (front, back) = Plan::new(wanted).requests.remove(0).split();
            ranges(&[front, back])
        };
        assert_eq!(cut(&[input(0, 1), input(1, 1), input(4, 1), input(15, 2)]), [(0, 5), (15, 2)]);
        assert_eq!(cut(&[input(0, 1), input(1, 1), input(2, 1), input(3, 1)]), [(0, 2), (2, 2)]);
        assert_eq!(cut(&[input(0, 4), input(0, 1)]), [(0, 1), (0, 4)], "one register may be wanted twice");
    }
}
