use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use super::*;

/// Responds to a request by writing `pieces` in order, then closes the connection.
async fn respond_with(pieces: Vec<Vec<u8>>) -> io::Result<(Head, BodyStream)> {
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
    get(PolledSocket::Unix(ours).into_connection()?, "/x").await
}

async fn read_all(pieces: &[&str]) -> io::Result<(u16, String)> {
    let (head, mut stream) =
        respond_with(pieces.iter().map(|piece| piece.as_bytes().to_vec()).collect()).await?;
    let mut text = Vec::new();
    while stream.read(&mut text).await? {}
    Ok((head.status, String::from_utf8(text).unwrap()))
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
async fn truncated_body_is_an_error() {
    for (pieces, kind) in [
        (&["HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nab"][..], ErrorKind::UnexpectedEof),
        (&["HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n"], ErrorKind::UnexpectedEof),
        (&["HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nab!\r\n"], ErrorKind::InvalidData),
        (&["HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n"], ErrorKind::InvalidData),
        (&["HTTP/1.1 200"], ErrorKind::UnexpectedEof),
        (&["SSH-2.0-x\r\n"], ErrorKind::InvalidData),
    ] {
        assert_eq!(read_all(pieces).await.unwrap_err().kind(), kind, "{pieces:?}");
    }
}

#[tokio::test]
async fn high_volume_body_is_complete_and_ordered() {
    let lines: Vec<String> = (0..40_000).map(|number| format!("line {number}\n")).collect();
    let mut pieces = vec![b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec()];
    pieces.extend(lines.iter().map(|line| format!("{:x}\r\n{line}\r\n", line.len()).into_bytes()));
    pieces.push(b"0\r\n\r\n".to_vec());
    let (_, mut stream) = respond_with(pieces).await.unwrap();
    let mut text = Vec::new();
    while stream.read(&mut text).await.unwrap() {
        stream.is_high_volume = true;
        let limit = text.len() + (100 << 10);
        if !stream.read_coalesced(&mut text, limit, Duration::from_millis(8)).await.unwrap() {
            break;
        }
    }
    assert!(text == lines.concat().into_bytes(), "{} bytes", text.len());
}
