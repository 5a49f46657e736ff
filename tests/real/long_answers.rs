//! `fuse --since` with more rows than a page of the history, or a gateway's buffer, holds.

use jiff::Timestamp;
use serde_json::Value;

use crate::harness::Cluster;

const ROOMS: i64 = 5;
const HOUR: i64 = 3600;

/// Imports a reading of each room for each of these hours before `end`.
fn import(c: &Cluster, end: i64, hours: impl Iterator<Item = i64>) {
    let mut table = (0..ROOMS).fold("time".to_owned(), |line, room| format!("{line},Küche{room}/temp (°C)")) + "\n";
    for hour in hours {
        table += &(0..ROOMS).fold((end - hour * HOUR).to_string(), |line, room| format!("{line},{}", hour % 7 + room));
        table += "\n";
    }

    let file = c.dir("gw-1").join("table.csv");
    std::fs::write(&file, table).unwrap();
    c.ok(&["import", file.to_str().unwrap()]);
}

fn fuse(c: &Cluster, since: i64, until: i64, every: &str) -> Value {
    let [since, until] = [since, until].map(|second| Timestamp::from_second(second).unwrap().to_string());
    c.json(&["fuse", "--since", &since, "--until", &until, "--every", every])
}

#[test]
#[ignore = "long"]
fn an_answer_of_several_pages_has_the_estimates_and_gaps_of_shorter_ones() {
    let c = Cluster::of(1).started();
    let end = (Timestamp::now().as_second() / (2 * HOUR) - 1) * 2 * HOUR;
    let hours = 10_000;
    let is_missing = |hour: &i64| (101..=105).contains(&(hour % 400));
    import(&c, end, (1..=hours).rev().filter(|hour| !is_missing(hour)));

    let (start, middle) = (end - hours * HOUR, end - hours / 2 * HOUR);
    let whole = fuse(&c, start, end, "2h");
    let halves = [fuse(&c, start, middle, "2h"), fuse(&c, middle, end, "2h")];

    let list = |answer: &Value, name: &str| answer[name].as_array().unwrap().clone();
    let estimates = list(&whole, "estimates");
    assert!(estimates.len() > 20_000, "{}", estimates.len());
    assert!(estimates == halves.each_ref().map(|half| list(half, "estimates")).concat());

    let of_first_room = |answer: &Value| {
        Vec::from_iter(list(answer, "gaps").into_iter().filter(|gap| gap["sensor"] == "gw-1:Küche0/temp"))
    };
    assert_eq!(of_first_room(&whole).len(), 25);
    assert_eq!(of_first_room(&whole), halves.each_ref().map(of_first_room).concat());
}
