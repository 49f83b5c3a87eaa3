//! A server that answers as a test says.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

/// A server of HTTP/1.1 and nothing else, one request for each connection: the script gets its first line and its body, and
/// says status and body; with status 0 the connection is cut without an answer. The URL.
pub(crate) fn scripted(
    mut script: impl FnMut(&str, &[u8]) -> (u16, String) + Send + 'static,
) -> String {
    verbatim(move |head, body| {
        let (status, body) = match head.lines().next().and_then(|of| of.strip_suffix(" HTTP/1.1")) {
            Some(what) => script(what, body),
            None => (400, "<html>400 Bad Request</html>".to_owned()),
        };
        if status == 0 { String::new() } else { response(status, "", &body) }
    })
}

/// Each of the `headers` ends with CRLF.
pub(crate) fn response(status: u16, headers: &str, body: &str) -> String {
    let len = body.len();
    format!(
        "HTTP/1.1 {status} It\r\nConnection: close\r\nContent-Length: {len}\r\n{headers}\r\n{body}"
    )
}

/// The same server with a script that gets the whole head, and says the whole response.
pub(crate) fn verbatim(script: impl FnMut(&str, &[u8]) -> String + Send + 'static) -> String {
    verbatim_at("127.0.0.1:0", script)
}

pub(crate) fn verbatim_at(
    address: &str,
    mut script: impl FnMut(&str, &[u8]) -> String + Send + 'static,
) -> String {
    let listener = TcpListener::bind(address).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            // The client may leave before it is answered.
            let _ = answer(stream.unwrap(), &mut script);
        }
    });
    url
}

pub(crate) fn answer(
    mut stream: TcpStream,
    script: &mut impl FnMut(&str, &[u8]) -> String,
) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let (mut head, mut len) = (String::new(), 0);
    reader.read_line(&mut head)?;
    loop {
        let mut line = String::new();
        // A client that was killed has made no request.
        if reader.read_line(&mut line)? == 0 {
            return Ok(());
        }
        head += &line;
        match line.to_lowercase().trim().split_once(": ") {
            Some(("content-length", value)) => len = value.parse().unwrap(),
            Some(_) => {}
            None => break,
        }
    }
    let mut body = vec![0; len];
    reader.read_exact(&mut body)?;
    stream.write_all(script(&head, &body).as_bytes())
}
