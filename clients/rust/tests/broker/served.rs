//! What these tests do to a broker.

use broker_tests::served::Served;
use plimsoll_client::Client;
use serde_json::json;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

pub(crate) fn client_of(served: &Served) -> Client {
    Client::new(served.url()).unwrap()
}

/// Whether its disk is at hard, whatever is free.
pub(crate) fn hard(served: &Served, hard: bool) {
    let limits = match hard {
        true => json!({"disk": {
            "soft": {"share": "99.99%"}, "hard": {"share": "99.98%"}, "clear": "0.0001%",
        }}),
        false => json!({}),
    };
    served.broker.nodes()[0].set_limits(serde_json::from_value(limits).unwrap()).unwrap();
}

/// The URL of a proxy for TCP, and what clients have sent over each of its connections.
pub(crate) async fn recording(served: &Served) -> (String, Arc<Mutex<Vec<Vec<u8>>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, broker) = (format!("http://{}", listener.local_addr().unwrap()), served.address);
    let sent = Arc::new(Mutex::new(Vec::new()));
    let all = Arc::clone(&sent);
    tokio::spawn(async move {
        for nth in 0.. {
            let (mut asked, mut answered) = listener.accept().await.unwrap().0.into_split();
            let (mut answers, mut asks) = TcpStream::connect(broker).await.unwrap().into_split();
            let all = Arc::clone(&all);
            all.lock().unwrap().push(Vec::new());
            tokio::spawn(async move { copy(&mut answers, &mut answered).await });
            tokio::spawn(async move {
                let mut bytes = vec![0; 1 << 16];
                while let Ok(len @ 1..) = asked.read(&mut bytes).await {
                    all.lock().unwrap()[nth].extend(&bytes[..len]);
                    let _ = asks.write_all(&bytes[..len]).await;
                }
            });
        }
    });
    (url, sent)
}

/// The URL of a proxy that lets its first request through, and cuts the connection when the answer comes.
pub(crate) async fn losing_the_first_answer(served: &Served) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, broker) =
        (format!("http://{}", listener.local_addr().unwrap()), served.server.address());
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut server = TcpStream::connect(broker).await.unwrap();
        let (mut asked, _answered) = client.split();
        let (mut answers, mut asks) = server.split();
        let mut first = [0];
        tokio::select! {
            _ = copy(&mut asked, &mut asks) => panic!("the client left before the answer"),
            _ = answers.read(&mut first) => {}
        }
        drop(client);
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut server = TcpStream::connect(broker).await.unwrap();
                copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    url
}
