//! PostgreSQL's simple query protocol. A driver would add dozens of crates to every workspace build.

use std::io::{BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};

pub(crate) type Row = Vec<Option<String>>;

pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(port: u16) -> Self {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("connect to PostgreSQL");
        let mut connection = Self(BufReader::new(stream));
        connection.request(b"", "\0\x03\0\0user\0test\0database\0postgres\0");
        connection
    }

    /// Panics if the statement fails.
    pub(crate) fn query(&mut self, sql: &str) -> Vec<Row> {
        self.request(b"Q", sql)
    }

    fn request(&mut self, tag: &[u8], text: &str) -> Vec<Row> {
        let length = u32::try_from(text.len() + 5).unwrap().to_be_bytes();
        self.0
            .get_mut()
            .write_all(&[tag, &length, text.as_bytes(), b"\0"].concat())
            .expect("send to PostgreSQL");
        let mut rows = Vec::new();
        loop {
            let mut header = [0; 5];
            self.0.read_exact(&mut header).expect("a response from PostgreSQL");
            let [tag, length @ ..] = header;
            let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
            self.0.read_exact(&mut body).expect("a response from PostgreSQL");
            match tag {
                b'D' => rows.push(parse_row(&body[2..])),
                b'E' => panic!("{text}: {}", String::from_utf8_lossy(&body).replace('\0', " ")),
                b'Z' => return rows,
                _ => {}
            }
        }
    }
}

fn parse_row(mut columns: &[u8]) -> Row {
    let mut row = Row::new();
    while let Some((length, rest)) = columns.split_first_chunk() {
        // NULL has the length -1.
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        row.push(length.map(|length| String::from_utf8_lossy(&rest[..length]).into_owned()));
        columns = &rest[length.unwrap_or(0)..];
    }
    row
}
