//! Pages are clients of the API, and can do no more than their viewers.

use broker_tests::served::Served;
use plimsoll_broker::http::{HttpOptions, Listener};
use serde_json::json;
use testkit::http::Conn;
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread")]
async fn a_page_acts_with_its_viewers_rights_and_only_for_a_form_of_this_server() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let admin = served.admin().await;
    let (watcher, _) = served.token(&admin, json!({ "rights": ["watch"] })).await;
    // A careless page, which pauses the queue whatever it is asked.
    let listener = Listener::bind(HttpOptions::new(([127, 0, 0, 1], 0).into())).unwrap();
    let pause = || hyper::Request::post("/api/v1/queue/jobs/pause").body("".into()).unwrap();
    let server = listener.with_pages(move |_, api| api(pause())).serve(served.broker.clone());
    let ask = async |method: &str, path: &str, headers: &str| {
        let mut conn = Conn::new(TcpStream::connect(server.address()).await.unwrap());
        conn.ask_with(method, path, headers, "").await
    };
    ask("POST", "/ui/x", "").await.is(401, "UNAUTHORIZED");
    ask("POST", "/ui/x", &watcher).await.is(403, "FORBIDDEN");
    ask("GET", "/ui/x", &admin).await.is(403, "FOREIGN_ORIGIN");
    ask("POST", "/ui/x", &format!("{admin}Origin: http://other.example\r\n"))
        .await
        .is(403, "FOREIGN_ORIGIN");
    ask("POST", "/uix", &admin).await.is(404, "NOT_FOUND");
    let done = ask("POST", "/ui/x", &admin).await;
    assert_eq!(done.json(), json!({ "paused": true, "changed": true }));
    assert!(done.header("content-security-policy").is_some());
    let browser = "Accept: text/html,*/*\r\nUser-Agent: Mozilla/5.0\r\n";
    assert_eq!(ask("GET", "/", browser).await.header("location"), Some("/ui/"));
    assert_eq!(ask("GET", "/", "Accept: text/html\r\n").await.status, 200);
    assert_eq!(served.connect().await.ask_with("GET", "/", browser, "").await.status, 200);
    server.stop().await;
}
