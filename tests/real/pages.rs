//! Protection against cross-site requests and DNS rebinding.

use crate::single_gateway::SingleGateway;

const FORM: (&str, &str) = ("Content-Type", "text/plain");

#[test]
fn a_web_page_elsewhere_neither_stops_a_gateway_nor_writes_nor_reads() {
    let gateway = SingleGateway::start("");
    let api = gateway.api.as_str();
    let reading = r#"{"channel":"hall/temp","value":99}"#;

    // A form posted by another site, with the headers of browsers since 2023 and with those of older ones.
    let new = [("Host", api), ("Origin", "https://evil.example"), ("Sec-Fetch-Site", "cross-site"), FORM];
    let old = [("Host", api), ("Origin", "https://evil.example"), FORM];
    for headers in [&new[..], &old[..]] {
        for path in ["/v1/leave", "/v1/readings", "/v1/readings/stream", "/v1/forget/gw-2", "/v1/nowhere"] {
            let (status, reply) = gateway.ask("POST", path, headers, reading);
            assert_eq!(status, 403, "{path}: {reply}");
            assert!(reply.contains("evil.example") || reply.contains("cross-site"), "{reply}");
            assert!(reply.contains("node.api_hosts"), "the way out: {reply}");
        }
    }
    // DNS rebinding: the page's host name resolves to the gateway's address.
    let rebound = [("Host", "evil.example:7501"), ("Accept-Language", "en")];
    for path in ["/v1/readings", "/v1/status", "/v1/watch", "/metrics", "/livez"] {
        let (status, reply) = gateway.ask("GET", path, &rebound, "");
        assert_eq!(status, 403, "{path}: {reply}");
        assert!(reply.contains("evil.example:7501") && reply.contains("node.api_hosts"), "{reply}");
    }

    let (status, readings) = gateway.ask("GET", "/v1/readings", &[("Host", api)], "");
    assert_eq!(status, 200, "it still runs");
    assert!(readings.contains(r#""readings":[]"#), "nothing was written: {readings}");
}

#[test]
fn programs_proxies_and_names_of_the_machine_go_on_working() {
    let gateway = SingleGateway::start("api_hosts = [\"sensors.example.org\"]\n");
    let port = gateway.api.rsplit_once(':').unwrap().1;
    let reading = r#"{"channel":"hall/temp","value":21}"#;
    let host = |name: &str| format!("{name}:{port}");
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_else(|_| "localhost".into());
    let names =
        [host("127.0.0.1"), host("localhost"), host("[::1]"), host(machine.trim()), "gw".into(), "gw.local".into()];
    for name in &names {
        let headers = [("Host", name.as_str())];
        assert_eq!(gateway.ask("POST", "/v1/readings", &headers, reading).0, 200, "{name}");
        // A URL typed into a browser, and one opened from a link on another site.
        let typed = [headers[0], ("Accept-Language", "en"), ("Sec-Fetch-Site", "none"), ("Sec-Fetch-Mode", "navigate")];
        assert_eq!(gateway.ask("GET", "/v1/status", &typed, "").0, 200, "{name}");
        let link = [headers[0], ("Sec-Fetch-Site", "cross-site"), ("Sec-Fetch-Mode", "navigate")];
        assert_eq!(gateway.ask("GET", "/metrics", &link, "").0, 200, "{name}");
    }
    // A proxy that forwards the original host name, for a program and for a browser on HTTPS.
    let proxied = [("Host", "gw.plant.example.com"), ("X-Forwarded-For", "192.0.2.7")];
    assert_eq!(gateway.ask("GET", "/metrics", &proxied, "").0, 200);
    let browser = [
        proxied[0],
        proxied[1],
        ("Accept-Language", "en"),
        ("Sec-Fetch-Site", "same-origin"),
        ("Sec-Fetch-Mode", "cors"),
    ];
    assert_eq!(gateway.ask("POST", "/v1/readings", &browser, reading).0, 200);
    // A host name that the configuration lists is accepted, also in requests from a browser.
    let listed = [("Host", "sensors.example.org"), ("Accept-Language", "en"), ("Origin", "http://sensors.example.org")];
    assert_eq!(gateway.ask("POST", "/v1/readings", &listed, reading).0, 200);
}
