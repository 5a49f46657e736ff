//! This machine: CPU load, memory, component temperatures, by the `sysinfo` library.

use sysinfo::{Component, Components, CpuRefreshKind, MemoryRefreshKind, RefreshKind, System};

use crate::sensors::feed::Feed;
use sensorctl_config::sources::SystemSource;
use sensorctl_formats::Readings;
use sensorctl_formats::names::part;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

pub(super) async fn run(config: SystemSource, feed: &Feed) {
    let kinds = RefreshKind::nothing()
        .with_cpu(CpuRefreshKind::nothing().with_usage())
        .with_memory(MemoryRefreshKind::nothing().with_ram());
    let mut system = match System::new_with_specifics(kinds) {
        Ok(system) => system,
        Err(error) => return feed.fail("cpu/load", error.to_string()).await,
    };
    let mut ticks = tokio::time::interval(config.interval.0);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        system.refresh_specifics(kinds);
        // A cached list would retain the last temperatures of removed components. A machine without temperature sensors
        // is not an error.
        let components = Components::new_with_refreshed_list().ok();
        let readings = read(&system, components.as_deref().unwrap_or_default(), feed.now());
        if readings.is_empty() {
            feed.fail("cpu/load", "this machine shows neither load nor memory").await;
        }
        feed.send_all(readings, Vec::new()).await;
    }
}

fn read(system: &System, components: &[Component], time: Wall) -> Readings {
    let own = |value: f64, unit: &str| Reading { unit: Some(unit.into()), machine: true, ..Reading::new(value, time) };
    let percent = |value: f64| own((value * 100.0).round() / 100.0, "%");

    let mut readings = Vec::new();
    // The first sample has nothing to compare with.
    let load = f64::from(system.global_cpu_usage());
    if load.is_finite() {
        readings.push(("cpu/load".to_owned(), percent(load)));
    }
    if system.total_memory() > 0 {
        let used = system.used_memory() as f64 / system.total_memory() as f64;
        readings.push(("memory/used".to_owned(), percent(used * 100.0)));
    }

    for component in components {
        // Round to the kernel's thousandths: the library's `f32` adds spurious digits.
        let celsius = component.temperature().map(|value| (f64::from(value) * 1000.0).round() / 1000.0);
        let celsius = celsius.filter(|value| value.is_finite());
        if let Some(celsius) = celsius {
            readings.push((format!("temp/{}", part(component.label())), own(celsius, "°C")));
        }
    }

    let by_name = readings.into_iter().filter_map(|(name, reading)| Some((Channel::new(&name).ok()?, reading)));
    by_name.collect()
}
