//! Runners that are missing or wrong. `.ci/checks/check-scripts.py` tests the real one.

use super::{Pool, QueueScript};
use crate::api::{Attributes, Fault, NewMessage};
use std::process::Command;
use std::sync::Arc;

fn script(runner: Option<fn() -> Command>) -> QueueScript {
    QueueScript::new(Arc::new(Pool::new(runner)), String::new())
}

fn shell(line: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line]);
    command
}

#[tokio::test]
async fn t16_without_a_runner_a_new_script_is_refused_and_a_stored_one_fails() {
    let refused = Pool::new(None).check("").await.unwrap_err();
    assert!(matches!(refused, Fault::Invalid(why) if why.contains("feature `scripts`")));
    let (script, mut messages) = (script(None), vec![NewMessage::default(); 2]);
    script.classify(&mut messages, 5).await.unwrap();
    script.classify(&mut messages, 9).await.unwrap();
    assert!(messages.iter().all(|message| message.attributes.is_unclassified()));
    let failing = script.failing(3_600_009).unwrap();
    assert_eq!((failing.since_ms, failing.count), (5, 4));
    assert!(script.failing(3_600_010).is_none());
}

#[tokio::test]
async fn t16_a_wrong_answer_of_a_runner_is_a_failure() {
    let right = Attributes::Computed(vec![("a".into(), "0".into())]);
    let runners: [(fn() -> Command, _); 4] = [
        (|| shell(r#"printf '{"Ok":{"a":"%d"}}\n' 0 0; read -r line"#), right),
        (
            || shell(r#"printf '{"Ok":{"a":"%0*d"}}\n' 1 0 2000 0; read -r line"#),
            Attributes::Unclassified,
        ),
        (|| shell("while printf %0999d 0; do :; done"), Attributes::Unclassified),
        (|| shell("exit 3"), Attributes::Unclassified),
    ];
    for (runner, expected) in runners {
        let mut messages = [NewMessage::default()];
        script(Some(runner)).classify(&mut messages, 0).await.unwrap();
        assert_eq!(messages[0].attributes, expected);
    }
}

#[tokio::test]
async fn a_publish_is_refused_while_no_process_can_start() {
    let script = script(Some(|| Command::new("/nonexistent")));
    let refused = script.classify(&mut [NewMessage::default()], 0).await;
    assert!(matches!(refused, Err(Fault::Unavailable(_))), "{refused:?}");
}
