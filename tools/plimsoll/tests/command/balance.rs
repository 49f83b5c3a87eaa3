//! A queue's balance in `queue show` and `verify`, and `queue reconcile`.

use crate::support::served::Running;
use crate::support::{Dir, feed, run, segments};
use std::os::unix::fs::FileExt;
use testkit::until;

#[test]
fn a_message_that_is_cut_off_is_missing_until_an_operator_has_it_delivered_again() {
    let dir = Dir::new();
    let data = dir.data();
    let line = |broker: &Running, rest: &str| format!("queue --url {} {rest}", broker.url());
    let queue = |broker: &Running, rest: &str| run(&line(broker, rest), &data);
    let broker = Running::over(&data);
    for rest in ["declare jobs", "publish jobs done", "receive jobs"] {
        queue(&broker, rest).exits(0);
    }
    // The broker reads the first ones as soon as they are due.
    let lines = "early\n".repeat(200) + "fragile\n";
    feed(&line(&broker, "publish jobs - --lines --delay 1ms"), &data, lines.as_bytes()).exits(0);
    let right = "202 confirmed = 201 held + 1 acknowledged";
    assert!(queue(&broker, "show jobs").text().contains(right));
    assert!(run("verify {}", &data).exits(0).text().contains(&format!("queue \"jobs\": {right}")));
    broker.stop();
    let verified = run("verify {} --json", &data).exits(0).json();
    assert_eq!(verified["balances"][0]["balance"]["acknowledged"], 1);

    let broker = Running::over(&data);
    let drain = || {
        let mut received = String::new();
        until("the queue is empty", || {
            received += queue(&broker, "receive jobs --count 32").text();
            queue(&broker, "show jobs").text().contains(" = 0 held")
        });
        received
    };
    let path = segments(&data, "broker/queue/0000000000000001/14").pop().unwrap();
    let bytes = std::fs::read(&path).unwrap();
    let at = bytes.windows(7).position(|window| window == b"fragile").unwrap() as u64;
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.set_len(at).unwrap();
    drain();
    let wrong = "202 confirmed = 0 held + 201 acknowledged + 1 missing";
    assert!(queue(&broker, "show jobs").text().contains(wrong));
    until("the queue is not shown as well", || {
        queue(&broker, "explain jobs").text().contains("also: balance")
    });
    queue(&broker, "reconcile jobs --redeliver --yes").exits(2).says(&["nothing was changed"]);

    file.write_all_at(&bytes[at as usize..], at).unwrap();
    until("the files say so too", || run("verify {}", &data).text().contains(wrong));
    run("verify {}", &data).exits(1).says(&["lacks 1 confirmed message"]);
    queue(&broker, "reconcile jobs --yes").exits(2);
    queue(&broker, "reconcile jobs --release").exits(2).says(&["needs --yes"]);
    let told = queue(&broker, "reconcile jobs --redeliver --yes").exits(0);
    assert!(
        told.text().starts_with(
            "delivering again what the files still have for 1 missing message of jobs: "
        ),
        "{}",
        told.text()
    );
    let received = drain();
    assert!(received.contains("fragile") && !received.contains("done"), "{received}");
    let again = queue(&broker, "reconcile jobs --redeliver --yes --json").exits(0).json();
    assert_eq!((&again["held"], &again["acknowledged"]), (&0.into(), &again["confirmed"]));
    broker.stop();
}
