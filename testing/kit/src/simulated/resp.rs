//! Requests and replies as bytes.
//!
//! Replies have the types of RESP2, which RESP3 has, too. Only subscriptions use a type of RESP3.

use std::fmt::Write as _;

/// The name of a command, and its arguments.
pub type Request = Vec<String>;

/// The reply of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "these are the types of the protocol")]
pub enum Answer {
    Status(String),
    Nil,
    Int(i64),
    Text(String),
    All(Vec<Answer>),
    Push(Vec<Answer>),
    Error(String),
}

impl Answer {
    pub(super) fn ok() -> Self {
        Self::Status("OK".to_owned())
    }

    pub(super) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    pub(super) fn count(count: usize) -> Self {
        Self::Int(count.try_into().unwrap())
    }

    pub(super) fn texts(texts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self::All(texts.into_iter().map(Self::text).collect())
    }

    /// The only page of a scan.
    pub(super) fn page(found: Self) -> Self {
        Self::All(vec![Self::text("0"), found])
    }

    /// Appends the reply to the bytes that are sent.
    pub(super) fn write(&self, to: &mut String) {
        match self {
            Self::Status(status) => write!(to, "+{status}\r\n").unwrap(),
            Self::Nil => to.push_str("$-1\r\n"),
            Self::Int(number) => write!(to, ":{number}\r\n").unwrap(),
            Self::Text(text) => write!(to, "${}\r\n{text}\r\n", text.len()).unwrap(),
            Self::Error(error) => write!(to, "-{error}\r\n").unwrap(),
            Self::All(answers) | Self::Push(answers) => {
                let sign = if matches!(self, Self::Push(_)) { '>' } else { '*' };
                write!(to, "{sign}{}\r\n", answers.len()).unwrap();
                for answer in answers {
                    answer.write(to);
                }
            }
        }
    }
}

/// Removes the complete requests from these bytes.
pub(super) fn take_requests(unread: &mut Vec<u8>) -> Vec<Request> {
    let (mut requests, mut taken) = (Vec::new(), 0);
    while let Some((request, length)) = parse(&unread[taken..]) {
        requests.push(request);
        taken += length;
    }
    unread.drain(..taken);
    requests
}

/// The first request in these bytes, and its length. Requests are arrays of strings.
fn parse(read: &[u8]) -> Option<(Request, usize)> {
    let mut at = 0;
    let count = header(read, &mut at, b'*')?;
    let mut words = Vec::new();
    for _ in 0..count {
        let length = header(read, &mut at, b'$')?;
        let word = read.get(at..at + length)?;
        read.get(at + length + 1)?;
        words.push(String::from_utf8(word.to_vec()).unwrap());
        at += length + 2;
    }
    Some((words, at))
}

/// The number on a line that begins with this sign.
fn header(read: &[u8], at: &mut usize, sign: u8) -> Option<usize> {
    let line = read.get(*at..)?;
    let end = line.iter().position(|byte| *byte == b'\n')?;
    assert_eq!(line[0], sign, "{:?}", String::from_utf8_lossy(line));
    *at += end + 1;
    std::str::from_utf8(&line[1..end]).unwrap().trim_end().parse().ok()
}
