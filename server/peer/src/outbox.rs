//! The write buffer. All pending frames are coalesced into one write as soon as the previous write completes.

use std::collections::VecDeque;
use std::io::{self, IoSlice};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use crate::frame::put_header;

/// Smaller bodies are copied behind their header. Larger ones are written without copying.
const COPY_THRESHOLD: usize = 4 * 1024;

/// The buffer capacity that is retained between writes.
const RETAINED_CAPACITY: usize = 256 * 1024;

/// The unsent frames, in order.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Frozen chunks that precede `tail`.
    pieces: VecDeque<Bytes>,
    tail: BytesMut,
    bytes: usize,
    /// Whether written bytes may still be in the stream's own buffer.
    unflushed: bool,
}

impl Outbox {
    /// Appends a frame. The caller must have checked the body size.
    pub(crate) fn push(&mut self, kind: u8, id: u64, body: Bytes) {
        let before = self.tail.len();
        put_header(kind, id, u32::try_from(body.len()).unwrap_or(u32::MAX), &mut self.tail);
        if body.len() < COPY_THRESHOLD {
            self.tail.extend_from_slice(&body);
            self.bytes += self.tail.len() - before;
        } else {
            self.bytes += self.tail.len() - before + body.len();
            self.pieces.push_back(self.tail.split().freeze());
            self.pieces.push_back(body);
        }
    }

    /// The number of unsent bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether there is anything to do for [`Outbox::write_to`].
    pub(crate) const fn pending(&self) -> bool {
        self.bytes > 0 || self.unflushed
    }

    /// Performs one write of as many pending bytes as the stream accepts. Cancellation safe.
    pub(crate) async fn write_to<W: AsyncWrite + Unpin>(&mut self, stream: &mut W) -> io::Result<()> {
        if self.bytes > 0 {
            if stream.write_buf(self).await? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.unflushed = true;
        }
        if self.bytes == 0 {
            stream.flush().await?;
            self.unflushed = false;
            if self.tail.capacity() > RETAINED_CAPACITY {
                self.tail = BytesMut::new();
            }
        }
        Ok(())
    }
}

impl Buf for Outbox {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&self.tail, |piece| piece)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let tail: &'a [u8] = &self.tail;
        let pieces = self.pieces.iter().map(|piece| &**piece).chain((!tail.is_empty()).then_some(tail));
        let mut filled = 0;
        for (slice, piece) in slices.iter_mut().zip(pieces) {
            *slice = IoSlice::new(piece);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, count: usize) {
        let mut left = count;
        self.bytes -= count;
        while let Some(piece) = self.pieces.front_mut() {
            if left < piece.len() {
                return piece.advance(left);
            }
            left -= piece.len();
            self.pieces.pop_front();
        }
        self.tail.advance(left);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::frame::HEADER;

    fn plain(frames: &[(u8, Vec<u8>)]) -> Vec<u8> {
        let mut out = BytesMut::new();
        for (id, (kind, body)) in frames.iter().enumerate() {
            put_header(*kind, id as u64, u32::try_from(body.len()).unwrap(), &mut out);
            out.extend_from_slice(body);
        }
        out.to_vec()
    }

    fn frames() -> impl Strategy<Value = Vec<(u8, Vec<u8>)>> {
        let body =
            prop_oneof![0..20_usize, COPY_THRESHOLD - 2..COPY_THRESHOLD + 2].prop_map(|len| vec![b'x'; len]);
        prop::collection::vec((any::<u8>(), body), 0..12)
    }

    proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// Holds for any write sizes and any interleaving of pushes and writes.
        #[test]
        fn the_output_is_the_concatenated_frames(frames in frames(), steps in prop::collection::vec(1..9000_usize, 1..20)) {
            let mut outbox = Outbox::default();
            let mut written = Vec::new();
            let mut steps = steps.into_iter().cycle();
            let mut write = |outbox: &mut Outbox| {
                let mut slices = [IoSlice::new(&[]); 8];
                let used = outbox.chunks_vectored(&mut slices);
                let ahead = slices.iter().take(used).flat_map(|slice| slice.to_vec()).collect::<Vec<_>>();
                prop_assert!(ahead.starts_with(outbox.chunk()));
                prop_assert_eq!(ahead.is_empty(), !outbox.pending());
                let step = steps.next().unwrap().min(ahead.len());
                written.extend_from_slice(&ahead[..step]);
                outbox.advance(step);
                Ok(())
            };
            for (id, (kind, body)) in frames.iter().enumerate() {
                outbox.push(*kind, id as u64, body.clone().into());
                write(&mut outbox)?;
            }
            while outbox.pending() {
                write(&mut outbox)?;
            }
            prop_assert_eq!(written, plain(&frames));
        }
    }

    #[tokio::test]
    async fn pending_frames_are_coalesced_into_one_write() {
        let mut outbox = Outbox::default();
        for id in 0..100 {
            outbox.push(0, id, Bytes::from_static(b"small"));
        }
        outbox.push(0, 100, vec![1; COPY_THRESHOLD].into());
        outbox.push(0, 101, Bytes::from_static(b"behind"));
        assert_eq!(outbox.bytes(), 102 * HEADER + 100 * 5 + COPY_THRESHOLD + 6);
        let mut stream = counting::Counting::default();
        outbox.write_to(&mut stream).await.unwrap();
        assert_eq!((outbox.pending(), stream.writes), (false, 1));
        assert_eq!(stream.bytes, 102 * HEADER + 100 * 5 + COPY_THRESHOLD + 6);
    }

    #[tokio::test]
    async fn the_buffer_shrinks_after_a_burst() {
        let mut outbox = Outbox::default();
        for id in 0..1000 {
            outbox.push(0, id, vec![0; 1000].into());
        }
        outbox.write_to(&mut tokio::io::sink()).await.unwrap();
        assert!(!outbox.pending() && outbox.tail.capacity() <= RETAINED_CAPACITY);
    }

    /// A stream that counts its writes.
    mod counting {
        use std::pin::Pin;
        use std::task::{Context, Poll};

        use super::*;

        #[derive(Default)]
        pub(super) struct Counting {
            pub(super) writes: usize,
            pub(super) bytes: usize,
        }

        impl AsyncWrite for Counting {
            fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
                self.poll_write_vectored(cx, &[IoSlice::new(buf)])
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                _: &mut Context<'_>,
                slices: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                let bytes = slices.iter().map(|slice| slice.len()).sum();
                self.writes += 1;
                self.bytes += bytes;
                Poll::Ready(Ok(bytes))
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
                Poll::Ready(Ok(()))
            }

            fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
                Poll::Ready(Ok(()))
            }
        }
    }
}
