//! Shows Modbus registers in every data type and byte order, so that the user can pick the right one.

use serde::Serialize;

use crate::print::output;
use crate::print::output::{Column, NONE, number, printable, text};
use sensorctl_config::sources::modbus::ModbusSource;
use sensorctl_formats::registers;
use sensorctl_formats::registers::{Order, Type};
use sensorctl_gateway::sensors::modbus;
use sensorctl_gateway::sensors::modbus::RegisterDump;

/// The contents of a register address.
#[derive(Serialize)]
pub(super) struct Register {
    channel: String,
    table: &'static str,
    address: u32,
    /// The 16-bit words at that address.
    words: Vec<u16>,
    values: Vec<Value>,
    #[serde(skip)]
    unit: String,
    #[serde(skip)]
    chosen: (Type, Order),
}

/// The registers read as one type and byte order.
#[derive(Serialize)]
struct Value {
    #[serde(rename = "type")]
    kind: Type,
    order: Order,
    /// The value after scale and offset; null if it is not a number.
    value: Option<f64>,
}

/// Reads all numeric registers of a device.
pub(super) async fn read_all(config: &ModbusSource) -> Vec<Register> {
    modbus::look(config).await.into_iter().map(register).collect()
}

fn register(seen: RegisterDump) -> Register {
    let RegisterDump { register, table, words } = seen;
    let mut values = Vec::new();
    for kind in Type::ALL.into_iter().filter(|kind| kind.registers() <= words.len()) {
        for order in Order::ALL {
            let number = registers::number(&words[..kind.registers()], kind, order) * register.scale + register.offset;
            values.push(Value { kind, order, value: number.is_finite().then_some(number) });
        }
    }

    let (_, address) = register.place().unwrap_or((table, 0));
    let chosen = (register.kind, register.order);
    Register { channel: register.channel, table: table.as_str(), address, words, values, unit: register.unit, chosen }
}

impl Register {
    /// A row for each data type, a column for each byte order.
    pub(super) fn table(&self, source: &str) -> String {
        let (kind, order) = self.chosen;
        let unit = if self.unit.is_empty() { String::new() } else { format!(" in {}", self.unit) };
        let title = format!(
            "{source}: {} ({} {}){unit}, read as type = \"{kind}\", order = \"{order}\". It could also be:",
            self.channel, self.table, self.address
        );
        let rows: Vec<&[Value]> = self.values.chunks(Order::ALL.len()).collect();
        format!("{}\n{}", printable(&title), output::table(&columns(), &rows, false))
    }
}

fn columns<'a>() -> [Column<&'a [Value]>; 5] {
    fn cell(row: &[Value], index: usize) -> String {
        row.get(index).and_then(|value| value.value).map_or_else(|| NONE.to_owned(), short)
    }
    [
        text("type", |row| row[0].kind.to_string()),
        number("abcd", |row| cell(row, 0)),
        number("cdab", |row| cell(row, 1)),
        number("badc", |row| cell(row, 2)),
        number("dcba", |row| cell(row, 3)),
    ]
}

/// Formats a number compactly.
pub(super) fn short(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        0.001..1e7 => format!("{}", (value * 1000.0).round() / 1000.0),
        _ => format!("{value:.2e}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_formats::registers::Table;

    #[test]
    fn the_correct_register_type_is_among_the_candidates() {
        let described = sensorctl_config::sources::modbus::Register {
            holding: Some(7),
            channel: "boiler".into(),
            unit: "°C".into(),
            ..Default::default()
        };
        // The `f32` 21.5 with its low word first. No further registers follow.
        let seen = RegisterDump { register: described, table: Table::Holding, words: vec![0x0000, 0x41AC] };
        let table = register(seen).table("plant");
        let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
        assert!(
            table.starts_with("plant: boiler (holding 7) in °C, read as type = \"u16\", order = \"abcd\"."),
            "{table}"
        );
        assert_eq!(rows[1], ["TYPE", "ABCD", "CDAB", "BADC", "DCBA"]);
        assert_eq!(rows[6][..3], ["f32", "2.36e-41", "21.5"], "{table}");
        assert_eq!(rows.len(), 7, "two registers hold no longer number");
    }

    #[test]
    fn numbers_are_short() {
        assert_eq!([0.0, 21.5, -0.12345, 1e9, 1e-9].map(short), ["0", "21.5", "-0.123", "1.00e9", "1.00e-9"]);
    }
}
