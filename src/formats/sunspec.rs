//! Measurements in the SunSpec models of inverters, meters and storage.
//!
//! Source: the SunSpec Alliance's definitions of the models 1, 101 to 103, 111 to 113, 124, 160, 201 to 204, 211 to 214, 701 and 802.
//! Offsets count from the register after a model's id and length.

use crate::registers::{self, Order, Type};

/// The model that names the device to which the following models belong.
pub const COMMON: u16 = 1;

/// One measurement of a model.
#[derive(Clone, Debug, PartialEq)]
pub struct Point {
    /// SunSpec's name for it.
    pub name: String,
    pub value: f64,
    /// Empty if it has none.
    pub unit: &'static str,
}

/// Points that follow each other: their names, the first offset, the type, the offset of the scale factor, and the unit.
type Run = (&'static str, usize, Type, Option<usize>, &'static str);

const INVERTER: &[Run] = &[
    ("A AphA AphB AphC", 0, Type::U16, Some(4), "A"),
    ("PPVphAB PPVphBC PPVphCA PhVphA PhVphB PhVphC", 5, Type::U16, Some(11), "V"),
    ("W", 12, Type::I16, Some(13), "W"),
    ("Hz", 14, Type::U16, Some(15), "Hz"),
    ("VA", 16, Type::I16, Some(17), "VA"),
    ("VAr", 18, Type::I16, Some(19), "var"),
    ("PF", 20, Type::I16, Some(21), "%"),
    ("WH", 22, Type::U32, Some(24), "Wh"),
    ("DCA", 25, Type::U16, Some(26), "A"),
    ("DCV", 27, Type::U16, Some(28), "V"),
    ("DCW", 29, Type::I16, Some(30), "W"),
    ("TmpCab TmpSnk TmpTrns TmpOt", 31, Type::I16, Some(35), "°C"),
    ("St", 36, Type::U16, None, ""),
];

const FLOAT_INVERTER: &[Run] = &[
    ("A AphA AphB AphC", 0, Type::F32, None, "A"),
    ("PPVphAB PPVphBC PPVphCA PhVphA PhVphB PhVphC", 8, Type::F32, None, "V"),
    ("W", 20, Type::F32, None, "W"),
    ("Hz", 22, Type::F32, None, "Hz"),
    ("VA", 24, Type::F32, None, "VA"),
    ("VAr", 26, Type::F32, None, "var"),
    ("PF", 28, Type::F32, None, "%"),
    ("WH", 30, Type::F32, None, "Wh"),
    ("DCA", 32, Type::F32, None, "A"),
    ("DCV", 34, Type::F32, None, "V"),
    ("DCW", 36, Type::F32, None, "W"),
    ("TmpCab TmpSnk TmpTrns TmpOt", 38, Type::F32, None, "°C"),
    ("St", 46, Type::U16, None, ""),
];

const ENERGIES: &str = "TotWhExp TotWhExpPhA TotWhExpPhB TotWhExpPhC TotWhImp TotWhImpPhA TotWhImpPhB TotWhImpPhC";

const METER: &[Run] = &[
    ("A AphA AphB AphC", 0, Type::I16, Some(4), "A"),
    ("PhV PhVphA PhVphB PhVphC PPV PPVphAB PPVphBC PPVphCA", 5, Type::I16, Some(13), "V"),
    ("Hz", 14, Type::I16, Some(15), "Hz"),
    ("W WphA WphB WphC", 16, Type::I16, Some(20), "W"),
    ("VA VAphA VAphB VAphC", 21, Type::I16, Some(25), "VA"),
    ("VAR VARphA VARphB VARphC", 26, Type::I16, Some(30), "var"),
    ("PF PFphA PFphB PFphC", 31, Type::I16, Some(35), "%"),
    (ENERGIES, 36, Type::U32, Some(52), "Wh"),
];

const FLOAT_METER: &[Run] = &[
    ("A AphA AphB AphC", 0, Type::F32, None, "A"),
    ("PhV PhVphA PhVphB PhVphC PPV PPVphAB PPVphBC PPVphCA", 8, Type::F32, None, "V"),
    ("Hz", 24, Type::F32, None, "Hz"),
    ("W WphA WphB WphC", 26, Type::F32, None, "W"),
    ("VA VAphA VAphB VAphC", 34, Type::F32, None, "VA"),
    ("VAR VARphA VARphB VARphC", 42, Type::F32, None, "var"),
    ("PF PFphA PFphB PFphC", 50, Type::F32, None, ""),
    (ENERGIES, 58, Type::F32, None, "Wh"),
];

const STORAGE: &[Run] = &[
    ("ChaState", 6, Type::U16, Some(20), "%"),
    ("InBatV", 8, Type::U16, Some(22), "V"),
    ("ChaSt", 9, Type::U16, None, ""),
];

const DER: &[Run] = &[
    ("St InvSt ConnSt", 1, Type::U16, None, ""),
    ("W", 8, Type::I16, Some(114), "W"),
    ("VA", 9, Type::I16, Some(116), "VA"),
    ("Var", 10, Type::I16, Some(117), "var"),
    ("PF", 11, Type::I16, Some(115), ""),
    ("A", 12, Type::I16, Some(111), "A"),
    ("LLV LNV", 13, Type::U16, Some(112), "V"),
    ("Hz", 15, Type::U32, Some(113), "Hz"),
    ("TotWhInj TotWhAbs", 17, Type::U64, Some(118), "Wh"),
    ("TmpAmb TmpCab TmpSnk TmpTrns TmpSw TmpOt", 33, Type::I16, Some(120), "°C"),
    ("WL1", 39, Type::I16, Some(114), "W"),
    ("VAL1", 40, Type::I16, Some(116), "VA"),
    ("VarL1", 41, Type::I16, Some(117), "var"),
    ("PFL1", 42, Type::I16, Some(115), ""),
    ("AL1", 43, Type::I16, Some(111), "A"),
    ("VL1L2 VL1", 44, Type::U16, Some(112), "V"),
    ("TotWhInjL1 TotWhAbsL1", 46, Type::U64, Some(118), "Wh"),
    ("WL2", 62, Type::I16, Some(114), "W"),
    ("VAL2", 63, Type::I16, Some(116), "VA"),
    ("VarL2", 64, Type::I16, Some(117), "var"),
    ("PFL2", 65, Type::I16, Some(115), ""),
    ("AL2", 66, Type::I16, Some(111), "A"),
    ("VL2L3 VL2", 67, Type::U16, Some(112), "V"),
    ("TotWhInjL2 TotWhAbsL2", 69, Type::U64, Some(118), "Wh"),
    ("WL3", 85, Type::I16, Some(114), "W"),
    ("VAL3", 86, Type::I16, Some(116), "VA"),
    ("VarL3", 87, Type::I16, Some(117), "var"),
    ("PFL3", 88, Type::I16, Some(115), ""),
    ("AL3", 89, Type::I16, Some(111), "A"),
    ("VL3L1 VL3", 90, Type::U16, Some(112), "V"),
    ("TotWhInjL3 TotWhAbsL3", 92, Type::U64, Some(118), "Wh"),
];

const BATTERY: &[Run] = &[
    ("SoC", 9, Type::U16, Some(54), "%"),
    ("DoD", 10, Type::U16, Some(55), "%"),
    ("SoH", 11, Type::U16, Some(56), "%"),
    ("NCyc", 12, Type::U32, None, ""),
    ("ChaSt", 14, Type::U16, None, ""),
    ("State", 20, Type::U16, None, ""),
    ("V", 32, Type::U16, Some(57), "V"),
    ("CellVMax", 35, Type::U16, Some(58), "V"),
    ("CellVMin", 38, Type::U16, Some(58), "V"),
    ("CellVAvg", 41, Type::U16, Some(58), "V"),
    ("A", 42, Type::I16, Some(59), "A"),
    ("W", 45, Type::I16, Some(61), "W"),
];

/// One input of model 160. Its scale factors stand at the start of the model.
const MODULE: &[Run] = &[
    ("DCA", 9, Type::U16, Some(0), "A"),
    ("DCV", 10, Type::U16, Some(1), "V"),
    ("DCW", 11, Type::U16, Some(2), "W"),
    ("DCWH", 12, Type::U32, Some(3), "Wh"),
    ("Tmp", 16, Type::I16, None, "°C"),
];
const MODULES_FROM: usize = 8;
const MODULE_LENGTH: usize = 20;

fn layout(model: u16) -> Option<(&'static str, &'static [Run])> {
    Some(match model {
        101..=103 => ("inverter", INVERTER),
        111..=113 => ("inverter", FLOAT_INVERTER),
        124 => ("storage", STORAGE),
        160 => ("mppt", MODULE),
        201..=204 => ("meter", METER),
        211..=214 => ("meter", FLOAT_METER),
        701 => ("der", DER),
        802 => ("battery", BATTERY),
        _ => return None,
    })
}

/// What a model describes, if it is one that is read.
pub fn kind(model: u16) -> Option<&'static str> {
    layout(model).map(|(kind, _)| kind)
}

/// The points of a model that the device implements and has a value for.
pub fn points(model: u16, words: &[u16]) -> Vec<Point> {
    let Some((_, runs)) = layout(model) else { return Vec::new() };
    if model != 160 {
        return read(model, runs, words, words, "");
    }
    let (modules, _) = words.get(MODULES_FROM..).unwrap_or_default().as_chunks::<MODULE_LENGTH>();
    modules.iter().flat_map(|module| read(model, runs, module, words, &format!("{}/", module[0]))).collect()
}

fn read(model: u16, runs: &[Run], words: &[u16], factors: &[u16], prefix: &str) -> Vec<Point> {
    let points = runs.iter().flat_map(|&(names, first, kind, factor, unit)| {
        names.split(' ').enumerate().filter_map(move |(index, name)| {
            let words = words.get(first + index * kind.registers()..)?.get(..kind.registers())?;
            if is_not_implemented(model, kind, words) {
                return None;
            }
            let factor = factor.map_or(Some(0), |at| factors.get(at).copied())?;
            let value = registers::scaled(registers::number(words, kind, Order::Abcd), factor)?;
            value.is_finite().then(|| Point { name: format!("{prefix}{name}"), value, unit })
        })
    });
    points.collect()
}

/// Each type has a sentinel for "not implemented". Before model 701 the 32-bit integers are accumulators, whose
/// sentinel is 0.
fn is_not_implemented(model: u16, kind: Type, words: &[u16]) -> bool {
    match kind {
        Type::U32 if model < 701 => words == [0, 0],
        Type::U16 | Type::U32 | Type::U64 => words.iter().all(|word| *word == 0xFFFF),
        _ => words == [0x8000],
    }
}

/// The maker and the serial number in the common model.
pub fn maker_and_serial(words: &[u16]) -> (String, String) {
    (text_at(words, 0), text_at(words, 48))
}

/// The text in the 16 registers from `first` on.
fn text_at(words: &[u16], first: usize) -> String {
    let words = words.iter().skip(first).take(16);
    let bytes: Vec<u8> = words.flat_map(|word| word.to_be_bytes()).take_while(|byte| *byte != 0).collect();
    String::from_utf8_lossy(&bytes).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(model: u16, words: &[u16]) -> Vec<String> {
        points(model, words).iter().map(|point| format!("{} {}{}", point.name, point.value, point.unit)).collect()
    }

    #[test]
    fn points_are_scaled_and_those_without_a_value_or_a_factor_are_left_out() {
        let mut words = [0x8000; 50];
        (words[12], words[13], words[36]) = (23456, -2_i16 as u16, 4);
        (words[31], words[35]) = (-55_i16 as u16, -1_i16 as u16);
        assert_eq!(render(103, &words), ["W 234.56W", "TmpCab -5.5°C", "St 4"]);
        assert_eq!(render(103, &words[..13]), [""; 0], "a model that ends before the factor");
    }

    #[test]
    fn newer_models_have_wide_integers_in_which_zero_is_a_value() {
        let mut words = [0xFFFF; 153];
        words[15..21].copy_from_slice(&[0, 5001, 0, 0, 1, 0]);
        words[111..121].fill(0x8000);
        words[113] = -2_i16 as u16;
        words[118] = 0;
        assert_eq!(render(701, &words), ["Hz 50.01Hz", "TotWhInj 65536Wh"]);
        let mut words = [0xFFFF; 55];
        words[9] = 875;
        words[12..14].fill(0);
        assert_eq!(render(802, &words), ["SoC 87.5%", "NCyc 0"]);
    }

    #[test]
    fn inputs_of_an_inverter_are_named_by_their_ids() {
        let mut words = [0x8000; 48];
        (words[1], words[8], words[18], words[28], words[38]) = (0, 7, 400, 3, 0xFFFF);
        assert_eq!(render(160, &words), ["7/DCV 400V"]);
    }
}
