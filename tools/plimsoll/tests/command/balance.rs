//! A queue's balance in `queue show` and `verify`, and `queue reconcile`.

use crate::support::served::Running;
use crate::support::{Dir, run, segments};
use std::os::unix::fs::FileExt;
use testkit::until;

#[test]
fn a_damaged_message_is_missing_until_an_operator_has_it_delivered_again() {
    let dir = Dir::new();
    let data = dir.data();
    let queue =
        |broker: &Running, line: &str| run(&format!("queue --url {} {line}", broker.url()), &data);
    let broker = Running::over(&data);
    for line in [
        "declare jobs",
        "publish jobs done",
        "receive jobs",
        "pause jobs",
        "publish jobs fragile --delay 1ms",
    ] {
        queue(&broker, line).exits(0);
    }
    let right = "2 confirmed = 1 held + 1 acknowledged";
    assert!(queue(&broker, "show jobs").text().contains(right));
    assert!(run("verify {}", &data).exits(0).text().contains(&format!("queue \"jobs\": {right}")));
    broker.stop();
    let verified = run("verify {} --json", &data).exits(0).json();
    assert_eq!(verified["balances"][0]["balance"]["acknowledged"], 1);

    let broker = Running::over(&data);
    let file = segments(&data, "broker/queue/0000000000000001/14").pop().unwrap();
    let at =
        std::fs::read(&file).unwrap().windows(7).position(|bytes| bytes == b"fragile").unwrap();
    let file = std::fs::File::options().write(true).open(file).unwrap();
    file.write_all_at(b"F", at as u64).unwrap();
    queue(&broker, "resume jobs").exits(0);
    until("it is missing", || {
        queue(&broker, "receive jobs");
        queue(&broker, "show jobs")
            .text()
            .contains("2 confirmed = 0 held + 1 acknowledged + 1 missing")
    });
    file.write_all_at(b"f", at as u64).unwrap();
    queue(&broker, "reconcile jobs --yes").exits(2);
    queue(&broker, "reconcile jobs --release").exits(2).says(&["needs --yes"]);
    let told = queue(&broker, "reconcile jobs --redeliver --yes").exits(0);
    assert_eq!(told.text(), format!("redelivered 1 missing message of jobs: {right}\n"));
    assert!(queue(&broker, "receive jobs --wait 20s").exits(0).text().contains("fragile"));
    let again = queue(&broker, "reconcile jobs --redeliver --yes --json").exits(0).json();
    assert_eq!((&again["held"], &again["acknowledged"]), (&0.into(), &2.into()));
    broker.stop();
}
