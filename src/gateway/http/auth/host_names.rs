//! This machine's names, read from local files so that outsiders cannot add any.

use sysinfo::System;

use sensorctl_values::vec_map::VecSet;

/// The host name, alone and with each search domain, and its aliases in `/etc/hosts`.
pub(crate) fn names() -> Vec<String> {
    let name = System::host_name().unwrap_or_default();
    let [hosts, resolv] =
        ["/etc/hosts", "/etc/resolv.conf"].map(|path| std::fs::read_to_string(path).unwrap_or_default());
    names_of(&name, &hosts, &resolv)
}

fn names_of(name: &str, hosts: &str, resolv: &str) -> Vec<String> {
    if name.is_empty() {
        return Vec::new();
    }
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let short = name.split('.').next().unwrap_or_default().to_owned();

    let searched = resolv
        .lines()
        .map(words)
        .filter(|words| ["search", "domain"].iter().any(|key| words.first().is_some_and(|word| word == key)));
    let in_domains = searched.flat_map(|words| words.into_iter().skip(1)).map(|domain| format!("{short}.{domain}"));

    // Blocklist entries have their own lines; use only lines that contain this machine's name.
    let lines =
        hosts.lines().map(words).filter(|words| words.iter().skip(1).any(|word| *word == name || *word == short));
    let aliases = lines.flat_map(|words| words.into_iter().skip(1));

    let all: VecSet<String> = in_domains.chain(aliases).chain([name.clone()]).collect();
    all.into_iter().collect()
}

/// The words of a line before its comment, in lower case.
fn words(line: &str) -> Vec<String> {
    let line = line.split(['#', ';']).next().unwrap_or_default();
    line.split_whitespace().map(str::to_ascii_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_known_by_its_name_in_its_domains_and_by_its_line_of_the_hosts_file() {
        let hosts = "127.0.0.1 localhost\n127.0.1.1 gw-1.plant.example GW-1 # this one\n127.0.0.1 ads.example\n";
        let resolv = "nameserver 192.0.2.1\nsearch lab.example site.example\n";
        let expected = ["gw-1", "gw-1.lab.example", "gw-1.plant.example", "gw-1.site.example"];
        assert_eq!(names_of("gw-1", hosts, resolv), expected);
        assert_eq!(names_of("Gw-1.plant.example", "", ""), ["gw-1.plant.example"]);
    }
}
