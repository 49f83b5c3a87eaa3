//! Proxies and metrics.

use super::{Forwarding, fill};
use crate::support::Dir;
use crate::support::scripted::{response, verbatim};
use crate::support::served::{Running, line};
use std::io::BufReader;
use std::sync::mpsc::channel;
use testkit::http::ask;

#[test]
fn it_posts_through_the_proxy_that_the_variables_name() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let (asked, heads) = channel();
    let proxy = verbatim(move |head, _| {
        asked.send(head.to_owned()).unwrap();
        response(if head.starts_with("CONNECT") { 407 } else { 202 }, "", "")
    });
    let (proxy, api) =
        (proxy.replace("//", "//me:s3cret@"), verbatim(|_, _| response(200, "", "")));
    let start = |queue: &str, url: &str, variables: &[(&str, &str)]| {
        fill(&broker, queue, 1, &[""]);
        Forwarding::with(&broker, &format!("{queue} {url}/in"), &dir, variables)
    };
    assert_eq!(
        start("a", &api, &[("http_proxy", ""), ("HTTP_PROXY", &proxy)]).next()["status"],
        202
    );
    let (head, login) = (heads.recv().unwrap(), "uthorization: Basic bWU6czNjcmV0");
    for part in [&format!("POST {api}/in "), login, "content-length: 0"] {
        assert!(head.contains(part), "{head}");
    }
    for (queue, except) in [("b", "other, 127.0.0.0/8"), ("c", "*")] {
        assert_eq!(
            start(queue, &api, &[("all_proxy", &proxy), ("NO_PROXY", except)]).next()["status"],
            200
        );
    }
    let told = start("d", &api.replace("http", "https"), &[("https_proxy", &proxy)]).next();
    assert!(told["result"] == "held" && told.to_string().contains("proxy authorization"), "{told}");
    let head = heads.recv().unwrap();
    assert!(
        head.starts_with(&api.replace("http://", "CONNECT ")) && head.contains(login),
        "{head}"
    );
    let ended = start("e", &api, &[("http_proxy", &proxy.replace("http", "socks5"))]).finish();
    assert!(!ended.exits(2).says(&["http_proxy: expected"]).stderr.contains("s3cret"));
}

#[test]
fn the_targets_budget_is_a_metric() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    fill(&broker, "jobs", 1, &["x"]);
    let api = verbatim(|_, _| {
        response(200, "X-RateLimit-Remaining: 41\r\nX-RateLimit-Reset: 3600\r\n", "")
    });
    let mut forward =
        Forwarding::start(&broker, &format!("{api} --metrics-listen 127.0.0.1:0"), &dir);
    forward.next();
    let note = line(&mut BufReader::new(forward.0.as_mut().unwrap().stderr.as_mut().unwrap()));
    let url = note.split_whitespace().next_back().unwrap().trim_end_matches("/metrics");
    let metrics = ask(url, "GET", "/metrics", "").has(200);
    for sample in [r#"target_remaining{queue="jobs"} 41"#, r#"result="done"} 1"#] {
        assert!(metrics.text().contains(sample), "{}", metrics.text());
    }
}
