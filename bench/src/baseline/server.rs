//! The echo server: one task per connection, and one write per read.

use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::{encode, head};

const BUFFER_BYTES: usize = 64 * 1024;

/// Serves until accepting fails.
pub(crate) async fn serve(listener: TcpListener) -> io::Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        // A failure affects only this connection, and its client reports it.
        tokio::spawn(echo(stream));
    }
}

async fn echo(mut stream: TcpStream) -> io::Result<()> {
    let mut input = Vec::with_capacity(BUFFER_BYTES);
    let mut output = Vec::with_capacity(BUFFER_BYTES);
    while stream.read_buf(&mut input).await? > 0 {
        let used = respond(&input, &mut output)?;
        input.drain(..used);
        stream.write_all(&output).await?;
        output.clear();
    }
    Ok(())
}

/// Responds to every complete frame, and returns the number of bytes consumed.
fn respond(input: &[u8], output: &mut Vec<u8>) -> io::Result<usize> {
    let mut rest = input;
    while let Some((exchange, id)) = head(rest)? {
        let Some((_, after)) = rest.split_at_checked(exchange.request_bytes) else { break };
        encode(exchange.op, id, exchange.response_bytes, output);
        rest = after;
    }
    Ok(input.len() - rest.len())
}
