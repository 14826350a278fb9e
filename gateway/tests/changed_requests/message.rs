//! Requests as they are written to a socket, and a connection that sends them.

use std::io::{BufRead, BufReader, Error, ErrorKind, Read, Result, Write};
use std::net::TcpStream;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    pub method: String,
    /// Path and query.
    pub target: String,
    /// Excludes `content-length`, which is computed when the message is sent.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Message {
    fn bytes(&self) -> Vec<u8> {
        let mut out = format!("{} {} HTTP/1.1\r\n", self.method, self.target).into_bytes();
        for (name, value) in &self.headers {
            out.extend_from_slice(format!("{name}: {value}\r\n").as_bytes());
        }
        out.extend_from_slice(format!("content-length: {}\r\n\r\n", self.body.len()).as_bytes());
        out.extend_from_slice(&self.body);
        out
    }
}

#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub body: String,
}

impl Answer {
    /// The error code, from XML on the S3 port or JSON on the HTTP port. Responses to HEAD have
    /// none.
    pub fn code(&self) -> &str {
        let between = |open: &str, close: &str| {
            let (_, rest) = self.body.split_once(open)?;
            rest.split_once(close).map(|(code, _)| code)
        };
        let code = between("<Code>", "</Code>").or_else(|| between("\"code\":\"", "\""));
        code.unwrap_or_default()
    }
}

/// Sends requests sequentially, and reconnects if the server has closed the connection.
pub struct Connection {
    address: String,
    socket: Option<BufReader<TcpStream>>,
}

impl Connection {
    pub fn to(address: &str) -> Connection {
        Connection {
            address: address.to_owned(),
            socket: None,
        }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn send(&mut self, message: &Message) -> Answer {
        let mut failed = None;
        // A connection that has since been closed accepts a request but returns no response.
        for _ in 0..3 {
            match self.attempt(message) {
                Ok(answer) => return answer,
                Err(error) => failed = Some(error),
            }
            self.socket = None;
        }
        panic!("no response ({failed:?}) to {message:?}");
    }

    fn attempt(&mut self, message: &Message) -> Result<Answer> {
        let mut socket = match self.socket.take() {
            Some(socket) => socket,
            None => {
                let socket = TcpStream::connect(&self.address)?;
                socket.set_nodelay(true)?;
                socket.set_read_timeout(Some(Duration::from_secs(60)))?;
                BufReader::new(socket)
            }
        };
        // The server may respond and close before it has read the body.
        let sent = socket.get_mut().write_all(&message.bytes());
        let (answer, stays) = read(&mut socket, message.method == "HEAD")?;
        if sent.is_ok() && stays {
            self.socket = Some(socket);
        }
        Ok(answer)
    }
}

/// Reads a response, and returns whether the connection stays open.
fn read(socket: &mut BufReader<TcpStream>, to_head: bool) -> Result<(Answer, bool)> {
    let mut line = || -> Result<String> {
        let mut line = String::new();
        match socket.read_line(&mut line)? {
            0 => Err(Error::from(ErrorKind::UnexpectedEof)),
            _ => Ok(line.trim_end().to_owned()),
        }
    };
    let first = line()?;
    let status = first.split(' ').nth(1).and_then(|code| code.parse().ok());
    let status = status.ok_or_else(|| Error::other(first))?;
    let (mut length, mut chunked, mut stays) = (0, false, true);
    loop {
        let header = line()?.to_ascii_lowercase();
        match header
            .split_once(':')
            .map(|(name, value)| (name, value.trim()))
        {
            None => break,
            Some(("content-length", value)) => length = value.parse().map_err(Error::other)?,
            Some(("transfer-encoding", _)) => chunked = true,
            Some(("connection", "close")) => stays = false,
            Some(_) => {}
        }
    }
    let mut body = Vec::new();
    if !to_head && status != 204 && status != 304 {
        while chunked {
            let mut size = String::new();
            socket.read_line(&mut size)?;
            let size = u64::from_str_radix(size.trim(), 16).map_err(Error::other)?;
            let before = body.len();
            socket.by_ref().take(size + 2).read_to_end(&mut body)?;
            body.truncate(before + size as usize);
            chunked = size > 0;
        }
        socket.by_ref().take(length).read_to_end(&mut body)?;
    }
    let body = String::from_utf8_lossy(&body).into_owned();
    Ok((Answer { status, body }, stays))
}
