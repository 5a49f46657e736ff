//! `import` keeps a second logger out of a channel, and takes back what 0.1.7 has stored.

use std::fs;

use crate::harness::Cluster;

/// The values of these channels, in the order of channels and times.
fn values(c: &Cluster, pattern: &str) -> Vec<f64> {
    let page = c.json(&["get", pattern, "--since", "2020-01-01T00:00Z", "--until", "2025-01-01T00:00Z"]);
    page["rows"].as_array().unwrap().iter().filter_map(|row| row["value"].as_f64()).collect()
}

fn write(c: &Cluster, bytes: impl AsRef<[u8]>) -> String {
    let path = c.home.path().join("table.csv");
    fs::write(&path, bytes).unwrap();
    path.display().to_string()
}

/// A table with rows at these minutes.
fn table(c: &Cluster, header: &str, rows: &[(u32, &str)]) -> String {
    let rows = rows.iter().map(|(minute, cells)| format!("2024-01-01T00:{minute:02}Z,{cells}\n"));
    write(c, format!("time,{header}\n{}", String::from_iter(rows)))
}

#[test]
fn a_table_that_lacks_or_contradicts_stored_readings_needs_an_option() {
    let c = Cluster::of(1).started();
    let import = |code, rows: &[(u32, &str)], flags: &[&str]| {
        c.fails(code, &[&["import", &table(&c, "Kühlung (°C)", rows)], flags].concat())
    };
    let fridge = [(0, "4"), (10, "5")];
    let between = [(5, "-18"), (15, "-19")];
    import(0, &fridge, &[]);

    for (freezer, flags) in
        [(between, &[][..]), ([(0, "-18"), (10, "-19")], &[]), ([(0, "4"), (10, "-19")], &["--add"])]
    {
        let why = import(2, &freezer, flags);
        assert!(["of Kühlung", "--add", "--replace", "--prefix"].iter().all(|word| why.contains(word)), "{why}");
        assert_eq!(values(&c, "Kühlung"), [4.0, 5.0]);
    }
    import(0, &between, &["--prefix", "freezer/"]);

    // The same file, a longer export, and one that overlaps its end.
    for rows in [&fridge[..], &[(0, "4"), (10, "5"), (20, "6")], &[(20, "6"), (30, "7")]] {
        import(0, rows, &[]);
    }
    for flags in [&["--add"][..], &[]] {
        import(0, &between, flags);
    }
    assert_eq!(values(&c, "Kühlung"), [4.0, -18.0, 5.0, -19.0, 6.0, 7.0]);

    // Struck readings do not count.
    import(0, &between, &["--undo"]);
    import(0, &[(0, "4"), (5, "4.5"), (10, "5"), (20, "6")], &[]);
    import(0, &[(0, "3"), (25, "6.5")], &["--replace"]);
    assert_eq!(values(&c, "Kühlung"), [3.0, 4.5, 5.0, 6.0, 6.5, 7.0]);
}

#[test]
fn undo_puts_back_what_its_import_has_replaced_also_after_a_repeat() {
    let c = Cluster::of(1).started();
    let freezer = [(0, "-18"), (10, "5"), (20, "-19"), (30, "-20")];
    let import = |flags: &[&str]| c.ok(&[&["import", &table(&c, "Kühlung (°F)", &freezer)], flags].concat());
    c.ok(&["import", &table(&c, "Kühlung (°C)", &[(0, "0.30000000000000004"), (10, "5"), (20, "6")])]);

    for _ in 0..2 {
        for flags in [&["--replace"][..], &[], &["--replace", "--kind", "Kühlung=amount"], &["--undo", "--dry-run"]] {
            import(flags);
        }
        assert_eq!(values(&c, "Kühlung"), [-18.0, 5.0, -19.0, -20.0]);

        import(&["--undo"]);
        assert_eq!(values(&c, "Kühlung"), [0.1 + 0.2, 5.0, 6.0]);
        let page = c.json(&["get", "Kühlung", "--since", "2024-01-01T00:00Z", "--until", "2024-01-01T00:21Z"]);
        assert!(page["rows"].as_array().unwrap().iter().all(|row| row["unit"] == "°C" && row["quality"] == "good"));
    }
}

#[test]
fn undo_is_refused_while_a_later_import_overlaps_it() {
    let c = Cluster::of(1).started();
    let file = |name: &str, header: &str, rows: &[(u32, &str)]| {
        let path = c.home.path().join(name);
        fs::rename(table(&c, header, rows), &path).unwrap();
        path.display().to_string()
    };
    let first = file("first.csv", "a", &[(0, "1"), (10, "2")]);
    let part = file("Teil-ü.csv", "a", &[(10, "2")]);
    let corrected = file("corrected.csv", "a", &[(10, "3"), (20, "4")]);
    let apart = file("apart.csv", "a,b", &[(0, ",9"), (30, "5,")]);
    for table in [&first, &part, &first, &corrected, &apart] {
        c.ok(&["import", "--replace", table]);
    }

    for later in [&corrected, &part] {
        let why = c.fails(1, &["import", "--undo", &first]);
        assert!(why.contains(later) && why.contains("history strike"), "{why}");
        c.ok(&["import", "--undo", later]);
        assert_eq!(values(&c, "a"), [1.0, 2.0, 5.0]);
    }
    c.ok(&["import", "--undo", &first]);
    assert_eq!((values(&c, "a"), values(&c, "b")), (vec![5.0], vec![9.0]));
}

#[test]
fn only_the_period_of_each_channel_is_compared() {
    let c = Cluster::of(1).started();
    c.ok(&["import", &table(&c, "b", &[(1, "1"), (9, "9")])]);
    c.ok(&["import", &table(&c, "a,b", &[(0, "0,"), (4, "4,4"), (5, "5,5"), (10, "10,")])]);
    assert_eq!(values(&c, "b"), [1.0, 4.0, 5.0, 9.0]);
}

#[test]
fn a_table_that_is_not_utf_8_needs_its_encoding_for_import_and_undo() {
    let c = Cluster::of(1).started();
    let file = write(&c, b"time,sensor,value\n1700000000,a,1\n1700000000,K\xFChl,2\n");
    assert!(c.fails(1, &["import", &file]).contains("line 3: it is not UTF-8"));
    assert_eq!(values(&c, "**"), [0.0; 0]);

    c.fails(1, &["import", "--skip-unreadable", "--prefix", "rest/", &file]);
    assert_eq!(values(&c, "**"), [1.0]);
    c.ok(&["import", "--undo", "--prefix", "rest/", &file]);

    c.ok(&["import", "--encoding", "windows-1252", &file]);
    assert!(c.fails(2, &["import", "--undo", &file]).contains("--encoding windows-1252"));
    assert_eq!((values(&c, "a"), values(&c, "Kühl")), (vec![1.0], vec![2.0]));
    c.ok(&["import", "--undo", "--encoding", "cp1252", &file]);
    assert_eq!(values(&c, "**"), [0.0; 0]);
}

#[test]
fn undo_takes_back_what_0_1_7_stored_of_tables_that_it_misread() {
    let c = Cluster::of(1).started();
    let undoes = |stored: &str, table: &[u8]| {
        c.ok(&["import", &write(&c, stored)]);
        assert_eq!(values(&c, "**").len(), 2);

        let file = write(&c, table);
        let output = c.command(&["import", "--undo", &file]).env("TZ", "Asia/Manila").output().unwrap();
        assert!(
            output.status.success() && !String::from_utf8_lossy(&output.stderr).contains("not on record"),
            "{output:?}"
        );
        assert_eq!(values(&c, "**"), [0.0; 0]);
    };

    undoes("time,b (K),c (K)\n1700000000,4,5\n", b"time,b (K),c (K)\n1700000000,4,5,\n");
    undoes("time,d,e\n2024-06-03T16:00Z,1,2\n", b"time,d,e\n2024-06-03 08:00 PST,1,2\n");
}

#[test]
fn undo_finds_the_import_that_has_split_a_label_at_its_no_break_space() {
    let c = Cluster::of(1).started();
    let import = |odd: &str, flags: &[&str]| {
        let file = table(&c, "sensor,value", &[(0, &format!("{odd},1")), (10, "Kühl raum,2"), (20, "Kühl raum,3")]);
        c.fails(0, &[&["import", &file], flags].concat())
    };

    // These readings and channels are those that 0.3.0 has made of the label with a no-break space.
    import("Kühl_raum", &[]);
    assert_eq!(values(&c, "Kühl_raum.2"), [2.0, 3.0]);
    assert!(!import("Kühl\u{A0}raum", &["--undo"]).contains("not on record"));
    assert!(values(&c, "Kühl*").is_empty());

    import("Kühl\u{A0}raum", &["--prefix", "new/"]);
    assert_eq!(values(&c, "new/Kühl_raum"), [1.0, 2.0, 3.0]);
    import("Kühl\u{A0}raum", &["--prefix", "new/", "--undo"]);
    assert!(values(&c, "new/*").is_empty());
}
