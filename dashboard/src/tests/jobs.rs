//! Searches, and groups of dead messages.

use super::{MARKUP, Viewer, full, run};
use plimsoll_broker::http::responses::SummaryResponse;
use plimsoll_broker_core::api::{DeadGroup, Found, FoundMessage};
use serde_json::{Value, json};

/// An admin of so many queues, in each of which a search gets this answer.
fn searcher(queues: usize, step: &Value) -> Viewer {
    let queue = |at| full::<SummaryResponse>(json!({ "name": format!("q{at:04}") }));
    let queues: Vec<_> = (0..queues).map(queue).collect();
    Viewer { answers: json!({ "queue": { "queues": queues }, "search": step }), ..Viewer::admin() }
}

#[test]
fn a_search_stops_at_a_full_page_and_goes_on_there() {
    run(async {
        let texts =
            json!({ "id": "1", "preview": MARKUP, "error": MARKUP, "correlation_id": MARKUP });
        let messages = vec![full::<FoundMessage>(texts); 25];
        let viewer = searcher(2, &full::<Found>(json!({ "messages": messages, "next": "c" })));
        let page = viewer.get("/ui/search?q=x").await;
        assert!(page.contains("50 messages found so far") && !page.contains("<img"));
        assert!(page.contains("/ui/search?q=x&amp;at=q0000&amp;after=c"), "{page}");
        assert_eq!(
            (viewer.calls("/search"), viewer.calls("limit=25&text=x&after=c&match=whole")),
            (2, 1)
        );
        viewer.get("/ui/search?q=x&at=p&after=d").await;
        assert_eq!(viewer.calls("/queue/p/search?limit=50&text=x&after=d"), 1);
        assert_eq!(viewer.calls("/queue?limit=1000&after=p"), 1);
    });
}

#[test]
fn a_search_that_has_not_seen_everything_says_so() {
    run(async {
        let viewer = searcher(1_000, &json!(Found::default()));
        assert!(viewer.get("/ui/search?q=x").await.contains("at=q0999\">Continue the search"));
        assert_eq!(viewer.calls("/search"), 999);
        let page = searcher(2, &json!("hangs")).get("/ui/search?q=x").await;
        for text in ["0 messages found so far", "cannot be searched", "at=q0001"] {
            assert!(page.contains(text), "{text} is not in {page}");
        }
    });
}

#[test]
fn the_group_without_an_error_is_not_all_groups() {
    run(async {
        let groups = [full::<DeadGroup>(json!({ "reason": "expired", "count": 1 }))];
        let answers = json!({ "groups": { "groups": groups, "total": 1, "more": false } });
        let viewer = Viewer { answers, ..Viewer::admin() };
        assert!(viewer.get("/ui/queue?name=a").await.contains("reason=expired&amp;group=#dead"));
        let page = viewer.get("/ui/queue?name=a&state=dead&reason=expired&group=").await;
        let actions =
            page.split(" action=\"/ui/queue/").skip(1).filter_map(|of| of.split('"').next());
        let in_group = actions.filter(|action| action.ends_with("&amp;group="));
        assert_eq!((viewer.calls("&group= "), in_group.count()), (1, 2));
        viewer.ask("POST", "/ui/queue/redrive?name=a&until_ms=5&group=", "").await;
        assert_eq!(viewer.calls(r#""group":"""#), 1);
    });
}

#[test]
fn no_suggested_name_has_a_hidden_character() {
    run(async {
        let messages =
            ["mail", MARKUP].map(|job| full::<FoundMessage>(json!({ "id": "1", "job": job })));
        let viewer = searcher(1, &full::<Found>(json!({ "messages": messages })));
        let page = viewer.get("/ui/search?q=x").await;
        assert!(page.contains("<option value=\"mail\">"), "{page}");
        assert!(!page.contains(['\u{202e}', '\u{1b}']), "{page}");
    });
}
