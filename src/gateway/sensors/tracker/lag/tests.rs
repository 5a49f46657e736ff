use super::*;

const START: Wall = Wall::from_millis(1_800_000_000_000);
const HOUR: u64 = 3600;

/// A tracker whose channels are valid for five minutes, and those that begin with `slow` for a day.
#[derive(Default)]
struct Source(Tracker);

impl Source {
    /// Takes a message that arrives at this second, with a reading for each channel and lag. Returns the bad readings.
    fn take(&mut self, second: u64, times_of: TimesOf, lags: &[(&str, u64)]) -> Readings {
        let now = at(second);
        let mut readings = Readings::new();
        for (name, lag) in lags {
            let channel = Channel::new(name).unwrap();
            readings.push((channel, Reading::new(1.0, now - Duration::from_secs(*lag))));
        }
        self.0.record_stated(&readings, times_of, &ttl, now)
    }

    /// The seconds at which a channel fails, given the arrival and the lag of each message.
    fn failures(&mut self, channel: &str, messages: impl IntoIterator<Item = (u64, u64)>) -> Vec<u64> {
        let mut seconds = Vec::new();
        for (second, lag) in messages {
            seconds.extend(self.take(second, TimesOf::Device, &[(channel, lag)]).iter().map(|_| second));
        }
        seconds
    }

    fn fault(&self, second: u64) -> Option<String> {
        self.0.fault(&ttl, at(second))
    }
}

fn at(second: u64) -> Wall {
    START + Duration::from_secs(second)
}

fn ttl(channel: &Channel, _: Option<u32>) -> Duration {
    Duration::from_secs(if channel.as_str().starts_with("slow") { 24 * HOUR } else { 300 })
}

fn every(step: usize, seconds: std::ops::RangeInclusive<u64>, lag: u64) -> impl Iterator<Item = (u64, u64)> {
    seconds.step_by(step).map(move |second| (second, lag))
}

#[test]
fn a_clock_that_is_an_hour_behind_fails_its_sensor_until_a_reading_is_current() {
    let mut source = Source::default();
    assert_eq!(source.failures("kühl/t", every(5, 0..=25, HOUR)), [0; 0]);
    assert_eq!(source.fault(25), None);

    let (_, bad) = source.take(30, TimesOf::Device, &[("kühl/t", HOUR)]).remove(0);
    assert_eq!((bad.value, bad.time, bad.note.unwrap()), (None, at(30), "its device's clock is 1 h behind".into()));
    assert!(source.fault(30).unwrap().starts_with("the clock of kühl/t is 1 h behind"));

    // The bad reading is renewed as it expires, so no outdated one ever takes its place.
    assert_eq!(source.failures("kühl/t", every(5, 35..=700, HOUR)), [330, 630]);
    assert_eq!(source.failures("kühl/t", [(705, 1)]), [0; 0]);
    assert_eq!(source.fault(705), None);
}

#[test]
fn it_takes_three_messages_and_a_device_that_has_gone_is_no_fault_of_its_source() {
    let mut source = Source::default();
    assert_eq!(source.failures("t", [(0, HOUR), (600, HOUR + 9), (1200, HOUR - 1)]), [1200]);
    assert!(source.fault(1190 + HOUR).is_some() && source.fault(1210 + HOUR).is_none());

    assert_eq!(Source::default().failures("t", [(0, HOUR), (600, HOUR + 9), (1200, HOUR - 2)]), [0; 0]);
}

#[test]
fn after_a_step_back_the_bad_reading_follows_the_last_good_one_until_the_clock_has_passed_it() {
    let mut source = Source::default();
    source.failures("slow", [(0, 0)].into_iter().chain(every(10, 10..=30, 1800)));
    let (_, bad) = source.take(40, TimesOf::Device, &[("slow", 1800)]).remove(0);
    assert_eq!((bad.time.millis_after(START), bad.note.unwrap()), (1, "its device's clock is 30 min behind".into()));

    assert_eq!(source.failures("slow", every(10, 50..=1800, 1800)), [0; 0]);
    assert!(source.fault(1800).is_some());
    source.failures("slow", [(1810, 1800)]);
    assert_eq!(source.fault(1810), None);
}

#[test]
fn a_step_back_is_noticed_against_the_reading_from_before_a_restart() {
    let mut source = Source::default();
    source.0.restore_value(Channel::new("slow").unwrap(), &Reading::new(0.0, START));
    assert_eq!(source.failures("slow", every(10, 60..=90, 1800)), [90]);
    assert_eq!(Source::default().failures("slow", every(10, 60..=90, 1800)), [0; 0]);
}

#[test]
fn a_page_that_is_polled_more_often_than_it_changes_counts_by_its_changes() {
    let polls = (0..=120).step_by(10).map(|second| (second, HOUR + second % 60));
    assert_eq!(Source::default().failures("t", polls), [120]);
}

#[test]
fn a_lag_within_the_ttl_a_backlog_and_a_repeated_upload_are_no_clock_that_is_behind() {
    let delayed = Vec::from_iter(every(10, 0..=600, 290));
    let backlog = Vec::from_iter((0..HOUR).map(|second| (second, HOUR - second)));
    let beside_live = Vec::from_iter((0..600).map(|second| (second, second % 2 * HOUR)));
    let same_reading = Vec::from_iter((0..600).map(|second| (second, HOUR + second)));
    // Each minute, the readings of the last twenty minutes come one by one.
    let flushes = Vec::from_iter((0..10).flat_map(|minute| (0..20).rev().map(move |age| (60 * minute, 60 * age))));
    let same_upload = Vec::from_iter(flushes.iter().map(|(second, lag)| (*second, HOUR + second + lag)));

    for (index, messages) in [delayed, backlog, beside_live, same_reading, flushes, same_upload].into_iter().enumerate()
    {
        assert_eq!(Source::default().failures("t", messages), [0; 0], "{index}");
    }
}

#[test]
fn one_failure_among_delayed_readings_is_no_clock_that_is_behind_and_hides_no_step_back() {
    for (lag_after, expected) in [(120, &[][..]), (240, &[50])] {
        let mut source = Source::default();
        source.failures("kühl/t", [(0, 120)]);
        let failure = vec![(Channel::new("kühl/t").unwrap(), sensorctl_formats::description::bad("no answer", at(10)))];
        source.0.record_stated(&failure, TimesOf::Device, &ttl, at(10));

        assert_eq!(source.failures("kühl/t", every(10, 20..=100, lag_after)), expected);
        assert_eq!(source.fault(100).is_some(), !expected.is_empty());
    }
}

#[test]
fn a_batch_counts_by_its_newest_time_in_one_message_or_in_several() {
    for (newest_lag, count) in [(1, 0), (HOUR, 2)] {
        let mut source = Source::default();
        let batch = [("rare", HOUR + 600), ("t", newest_lag + 600), ("t", newest_lag)];
        let failed = [0, 600, 1200].map(|second| source.take(second, TimesOf::Device, &batch).len());
        assert_eq!(failed, [0, 0, count]);
    }

    let singles = [0, 60, 120].into_iter().flat_map(|second| [40, 20, 0].map(|age| (second, HOUR + age)));
    assert_eq!(Source::default().failures("t", singles), [120]);
}

#[test]
fn a_part_of_a_batch_counts_by_the_newest_time_of_the_whole() {
    for (newest_lag, count) in [(1, 0), (HOUR, 1)] {
        let mut source = Source::default();
        let failed = [0, 600, 1200].map(|second| {
            let newest = at(second) - Duration::from_secs(newest_lag);
            source.take(second, TimesOf::Batch { newest }, &[("rare", HOUR + 600)]).len()
        });
        assert_eq!(failed, [0, 0, count]);
    }
}

#[test]
fn on_a_page_each_channel_has_a_clock_and_delayed_messages_tell_nothing() {
    for (times_of, expected) in [(TimesOf::EachChannel, &["old"][..]), (TimesOf::DelayedMessage, &[])] {
        let mut source = Source::default();
        let lags = [("old", HOUR), ("new", if expected.is_empty() { HOUR } else { 1 })];
        let failed = [0, 20, 40].map(|second| source.take(second, times_of, &lags)).concat();
        assert_eq!(Vec::from_iter(failed.iter().map(|(channel, _)| channel.as_str())), expected);
    }
}
