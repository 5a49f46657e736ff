//! Property tests of the parsers. The properties are in the entry functions, which the fuzz targets call too.

#[path = "../../../tools/fuzz/entries/formats.rs"]
pub mod entries;
#[path = "../../../tools/fuzz/inputs.rs"]
mod inputs;

use std::fs;
use std::path::Path;

use inputs::check;

#[test]
fn names() {
    let examples = [
        "lobby/north/temp",
        "Küche/Ölstand",
        "B%C3%BCro/a%20b",
        "温室/湿度(1)",
        "आर्द्रता",
        "Влажность+2",
        "@node",
        "gw-1.eu_west",
        "region:eu",
        "0123456789abcdef0123456789abcdef",
        "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
    ];
    check("names", entries::names, &examples, 2000);
}

#[test]
fn patterns() {
    let examples = [
        "temp\ntemp\nlobby/temp",
        "eu/gw-1:lobby/*\nlobby/temp\nlobby/north/temp",
        "gw-?:**/temp\ncold/a/temp\ntemp",
        "*/*:*\nsensorctl-load/1\ndoor",
        "K[äöü]che/[!a-c/]*/**\nKüche/Öl/stand\nKüche/a/b",
        "B%C3%BCro/**/\nBüro/temp\nB%C3%BCro/a%20b",
        "温室/*度\n温室/湿度",
    ];
    check("patterns", entries::patterns, &examples, 2000);
}

#[test]
fn line_protocol() {
    let examples = [
        "ns home\nweather,room=attic,unit=°C temp=21.5,open=f 1700000000000000000\nweather n=3i,m=4u",
        "s Ölheizung\n°C,entity_id=kessel value=61 1700000000",
        "auto db\n# remark\nmy\\ room,a\\,b=c\\=d text=\"two\nlines \\\" x\",state=\"on\",v=-1.5e3 1700000000000\r\n",
        "ms plant\nopcua,id=ns\\=2;i\\=7 level=4.5,Quality=\"The value is bad. StatusBad (0x80000000)\" 1700000000000",
        "h 温室\n湿度,場所=北 値=55 472222",
    ];
    check("line_protocol", entries::line_protocol, &examples, 1500);
}

#[test]
fn mqtt() {
    let own = [
        "Küche/Öl\n21,5 °C",
        "attic/climate sensors.id=a.PM2.5\n{\"time\":1700000000,\"sensors\":[{\"id\":\"a\",\"PM2.5\":7,\"unit\":\"µg/m³\"}]}",
        "cellar list.1\n{\"temp\":nan,\"door\":\"open\",\"list\":[1,\"2 %\",null],\"empty\":,}",
        "lab 0.v\n[{\"bn\":\"a/\",\"bt\":1700000000,\"bu\":\"Cel\",\"bv\":1,\"n\":\"t\",\"v\":2,\"t\":-5},{\"n\":\"d\",\"vb\":true}]",
    ];
    let of_profiles = profile_examples(&["mqtt", "http"]).into_iter().map(|(topic, body)| format!("{topic}\n{body}"));
    let examples: Vec<_> = own.map(str::to_owned).into_iter().chain(of_profiles).collect();
    check("mqtt", entries::mqtt, &examples, 1000);
}

#[test]
fn announcements() {
    let examples = [
        r#"homeassistant/sensor/a/t/config {"~":"Küche","stat_t":"~/state","unit_of_meas":"°C","dev_cla":"temperature","val_tpl":"{{ value_json.a['t'] | round(1) }}","exp_aft":600,"avty_t":"~/status"}
Küche/status offline
Küche/state {"a":{"t":21.5}}"#,
        r#"homeassistant/device/a/config {"state_topic":"hall","availability_mode":"any","availability":[{"topic":"hall/up","value_template":"{{'online' if value_json.up else 'offline'}}"}],"cmps":{"d":{"p":"binary_sensor","device_class":"door","payload_on":"off","value_template":"{{value_json.door}}"},"s":{"p":"number","entity_category":"config","state_class":"total_increasing","value_template":"{{value_json.temp}}"}}}
hall/up {"up":false}
hall {"door":"on","temp":20}"#,
        r#"zigbee2mqtt/bridge/devices [{"friendly_name":"Tür","ieee_address":"0x1","definition":{"exposes":[{"name":"contact","property":"contact","value_on":false},{"property":"air","features":[{"property":"co2","unit":"ppm","category":"config"}]}]}}]
zigbee2mqtt/Tür {"contact":true,"air":{"co2":400}}"#,
        r#"tasmota/discovery/A1/config {"t":"plug","ft":"%prefix%/%topic%/","tp":["cmnd","stat","tele"],"dslp":1}
tasmota/discovery/A1/sensors {"sn":{"AM2301":{"Temperature":20.1},"TempUnit":"C"}}
tele/plug/SENSOR {"AM2301":{"Temperature":20.4},"TempUnit":"C"}"#,
        "homie/shed/air/temp/$unit °C\nhomie/shed/air/temp 4.5",
        r#"homie/5/shed/$description {"nodes":{"air":{"properties":{"temp":{"unit":"°F"}}}}}
homie/5/shed/air/temp 40"#,
        r#"shellies/ht-1/info {"tmp":{"units":"F"}}
shellies/ht-1/sensor/temperature 70.2"#,
    ];
    check("announcements", entries::announcements, &examples, 1000);
}

#[test]
fn weather() {
    let own = "PASSKEY=A1&dateutc=2026-05-04+10%3A00%3A00&tempf=50.2&humidity=61&winddir=350&baromrelin=29.9&%C3%96l=1";
    let of_profiles = profile_examples(&["weather"]).into_iter().map(|(_, form)| form);
    let examples: Vec<_> = of_profiles.chain([own.to_owned()]).collect();
    check("weather", entries::weather, &examples, 1000);
}

#[test]
fn exposition() {
    let examples = [
        "# TYPE temp_celsius gauge\ntemp_celsius{chip=\"cpu\",sensor=\"temp1\"} 45 1700000000000",
        "flow_cubic_meters_total { room = \"Küche\", note=\"a\\n\\\"b\\\\\", } 1.5e3 1700000000.5",
        "level{unit=\"°C\"} NaN\nup +Inf\nrate:bytes_per_seconds -0",
    ];
    check("exposition", entries::exposition, &examples, 2000);
}

#[test]
fn logger() {
    let texts = [
        "UTC\ntime,Inside (°C),RH %,door\n2024-03-04 12:00,21.5,40,open\n2024-03-04 12:10,n/a,41 %,closed\n",
        "Europe/Berlin\nGerät: Kühlhaus\n\nDatum;Uhrzeit;Temperatur / °C;Zähler [kWh]\n27.10.2024;02:30;4,5;1.234,5\n27.10.2024;02:30;4,6;1.235,0\n",
        "\n\"Plot Title: shed\"\n\"#\",\"Date Time, GMT-05:00\",\"Temp, °F (LGR S/N: 1)\"\n1,3/14/24 1:05:00 PM,70.1\n2,3/14/24 1:10:00 PM,70.3\n",
        "UTC\ntimestamp,node,sensor,value,unit,quality\n2024-03-01T00:00:00Z,1,temp,21.5,°C,good\n1709251260,2,湿度,x,%,bad\n",
        "+01:00\nDate\tdevice\tlocation\ttemp\n45355.5\ta\tnorth\t1.5\n45355.6\tb\tsouth\t2.5\n",
        "\nsep=;\nTime (CET);T1;T2\n;°C;K\n2024-01-04 12:00 CET;1;274;\n2024-01-04 11:00 CET;2;275;\n",
        "UTC\n\"TOA5\",\"mast\",\"CR1000\"\n\"TIMESTAMP\",\"RECORD\",\"Wind\"\n\"TS\",\"RN\",\"m/s\"\n\"\",\"\",\"Avg\"\n\"2024-03-04 12:00:00\",1,3.2\n",
        "UTC\n#datatype,string,long,dateTime:RFC3339,double,string,string\n,result,table,_time,_value,_field,_measurement\n,,0,2024-03-04T12:00:00Z,1.5,temp,air\n",
        "UTC\ntime,region,node,channel,value,unit,sigma,quality,note\n2024-03-04T12:00:00Z,eu,gw-1,Büro/temp,21.5,°C,0.1,uncertain,late\n",
        "UTC\n2024-03-04 12:00,1.5,2\n2024-03-04 12:01,1.6,3\n",
    ];
    let utf16 = "\u{FEFF}time\tÖl (l)\r\n2024-03-04 12:00\t5\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    let mut examples = Vec::from(texts.map(Vec::from));
    examples.push(b"UTC\n".iter().copied().chain(utf16).collect());
    examples.push(b"UTC\ntime;Temp (\xB0C);Salinity (\x89)\n2024-03-04 12:00;5;35\n".to_vec());
    check("logger", entries::logger, &examples, 1000);
}

#[test]
fn times() {
    let examples = [
        "UTC\n2024-03-04T12:00:00.5+01:00\n1709553600,25\n1709553600000000\n202403041200",
        "Europe/Berlin\n27.10.2024 02:30\n27.10.2024 02:30\n31.03.2024 02:30\n4. März 2024 24:00",
        "America/New_York\n3/4/24 1:05 PM\n13/4/24 12:05:09 a.m. EST\n1:05 pm, 04-Mar-24",
        "+05:30\nSat Oct 26 14:00:00 CEST 2024\n2024-10-26 14:00:00 +0200 CEST m=+0.01",
        "GMT−3\n24/03/04 12:00 GMT+1\n21.04.08",
    ];
    check("times", entries::times, &examples, 1500);
}

#[test]
fn registers() {
    // Every third register is a valid scale factor of -1, and the others are one of 0 to 9.
    let model = |id: u16| {
        let contents = (0..130).map(|at| if at % 3 == 0 { u16::MAX } else { at % 10 });
        [id].into_iter().chain(contents).flat_map(u16::to_be_bytes).collect::<Vec<_>>()
    };
    check("registers", entries::registers, &[103, 113, 124, 160, 203, 213, 701, 802].map(model), 1000);
}

/// The topic and the payload of each example in the built-in profiles that has one of these sources.
fn profile_examples(sources: &[&str]) -> Vec<(String, String)> {
    let mut examples = Vec::new();
    for file in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("profile/builtin")).unwrap() {
        let profile: toml::Table = fs::read_to_string(file.unwrap().path()).unwrap().parse().unwrap();
        for example in profile["example"].as_array().unwrap() {
            let text = |key| example.get(key).and_then(toml::Value::as_str);
            if sources.contains(&text("source").unwrap_or("mqtt")) {
                examples.push((text("topic").unwrap_or_default().to_owned(), text("payload").unwrap().to_owned()));
            }
        }
    }
    examples.sort();
    examples
}
