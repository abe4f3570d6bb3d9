use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use super::*;
use crate::containers::ClientError;

const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

/// Responds to a request by writing `pieces` in order, then closes the connection.
async fn respond_with(pieces: Vec<Vec<u8>>) -> hyper::Result<(Parts, BodyStream)> {
    let (ours, mut theirs) = UnixStream::pair().unwrap();
    ours.set_nonblocking(true).unwrap();
    std::thread::spawn(move || {
        let _question = theirs.read(&mut [0; 1000]).unwrap();
        for piece in pieces {
            // The client may have disconnected.
            if theirs.write_all(&piece).is_err() {
                return;
            }
        }
    });
    get(Box::new(tokio::net::UnixStream::from_std(ours).unwrap()), Uri::from_static("/x")).await
}

async fn read_all(pieces: &[&str]) -> Result<(u16, String), Arc<hyper::Error>> {
    let (head, mut stream) =
        respond_with(pieces.iter().map(|piece| piece.as_bytes().to_vec()).collect()).await?;
    let mut text = Vec::new();
    while stream.read(&mut text).await? {}
    Ok((head.status.as_u16(), String::from_utf8(text).unwrap()))
}

#[tokio::test]
async fn framing_determines_end_of_body() {
    for (pieces, status, text) in [
        (&["HTTP/1.1 200 OK\r\nContent-Le", "ngth: 4\r\n\r\nab", "cd"][..], 200, "abcd"),
        (
            &["HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n2\r\nab\r\n", "1\r\nc\r\n0\r\n\r\n"],
            200,
            "abc",
        ),
        (&["HTTP/1.0 404 Not Found\r\n\r\nno such", " thing"], 404, "no such thing"),
        (&["HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n"], 204, ""),
        (&["HTTP/1.1 304 Not Modified\r\ncontent-length: 5\r\n\r\n"], 304, ""),
        (&["HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"], 200, ""),
    ] {
        assert_eq!(read_all(pieces).await.unwrap(), (status, text.to_owned()), "{pieces:?}");
    }
}

#[tokio::test]
async fn truncated_and_invalid_responses_are_told_apart() {
    for (pieces, message) in [
        (&["HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nab"][..], "closed the connection"),
        (&[CHUNKED, "2\r\nab\r\n"], "closed the connection"),
        (&["HTTP/1.1 200"], "closed the connection"),
        (&[], "closed the connection"),
        (&[CHUNKED, "ab!\r\n"], "not valid HTTP"),
        (&["HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n"], "not valid HTTP"),
        (&["SSH-2.0-x\r\n"], "not valid HTTP"),
    ] {
        let error = ClientError::from_http("engine", "/x", read_all(pieces).await.unwrap_err());
        assert!(error.to_string().contains(message), "{pieces:?}: {error}");
    }
}

#[tokio::test]
async fn body_that_is_cut_anywhere_yields_its_data_and_then_only_errors() {
    let body = "2\r\nab\r\n3\r\nxyz\r\n0\r\n\r\n";
    for length in 0..body.len() {
        let sent = &body[..length];
        let (_, mut stream) = respond_with(vec![format!("{CHUNKED}{sent}").into_bytes()]).await.unwrap();

        let mut text = Vec::new();
        while let Ok(has_more) = stream.read(&mut text).await {
            assert!(has_more, "{sent:?}");
        }
        assert_eq!(text, Vec::from_iter(sent.bytes().filter(u8::is_ascii_lowercase)), "{sent:?}");

        assert!(stream.read(&mut text).await.is_err(), "{sent:?}");
        assert!(stream.read_coalesced(&mut text, 100, Duration::ZERO).await.is_err(), "{sent:?}");
    }
}

#[tokio::test]
async fn one_read_returns_all_chunks_that_have_arrived() {
    let response = format!("{CHUNKED}{}0\r\n\r\n", "2\r\nab\r\n".repeat(500));
    let (_, mut stream) = respond_with(vec![response.into_bytes()]).await.unwrap();

    let mut text = Vec::new();
    assert!(stream.read(&mut text).await.unwrap());
    assert_eq!(text.len(), 1000);
}

#[tokio::test]
async fn high_volume_body_is_complete_and_ordered() {
    let lines: Vec<String> = (0..40_000).map(|number| format!("line {number}\n")).collect();
    let mut pieces = vec![CHUNKED.as_bytes().to_vec()];
    pieces.extend(lines.iter().map(|line| format!("{:x}\r\n{line}\r\n", line.len()).into_bytes()));
    pieces.push(b"0\r\n\r\n".to_vec());
    let (_, mut stream) = respond_with(pieces).await.unwrap();
    let mut text = Vec::new();
    while stream.read(&mut text).await.unwrap() {
        let limit = text.len() + (100 << 10);
        if !stream.read_coalesced(&mut text, limit, Duration::from_millis(8)).await.unwrap() {
            break;
        }
    }
    assert!(text == lines.concat().into_bytes(), "{} bytes", text.len());
}
