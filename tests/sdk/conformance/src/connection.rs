//! Runs one script on one connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ticketing_protocol::handshake;
use tokio::time::{sleep, timeout};

use crate::case_state::{CaseState, ConnectionId};
use crate::frames::{self, Pattern, escaped};
use crate::scenario::{
    CloseMode, Cut, DOMAIN, ExpectResponse, Greet, Open, Request, Response, SendPieces, Step,
};
use crate::stream::Stream;

/// The silence after which a client sends a probe before its next acquire.
const PROBE_AFTER: Duration = Duration::from_secs(10);

/// Why a script did not complete.
pub(crate) enum Stop {
    /// The client deviated from the script.
    Mismatch(String),
    /// The client closed the connection while the script expected more.
    Ended,
}

impl From<String> for Stop {
    fn from(why: String) -> Self {
        Self::Mismatch(why)
    }
}

pub(crate) struct Connection<'a> {
    id: ConnectionId,
    case_state: &'a CaseState,
    /// `None` once the script has reset it.
    stream: Option<Stream>,
    /// Bytes that have been received but not consumed.
    pending: Vec<u8>,
    own_address: &'a str,
    nonce: String,
    /// The handshake fields with which the client must accept the offered extensions.
    offered: String,
    /// Whether the script expects a `P`. Otherwise probes are ignored, because any stall can cause one.
    expects_place: bool,
    /// See [`Open::confirms`].
    confirms: bool,
    last_write_at: Instant,
}

impl<'a> Connection<'a> {
    pub(crate) fn new(
        id: ConnectionId,
        case_state: &'a CaseState,
        own_address: &'a str,
        stream: Stream,
    ) -> Self {
        Self {
            id,
            case_state,
            stream: Some(stream),
            pending: Vec::new(),
            own_address,
            nonce: String::new(),
            offered: String::new(),
            expects_place: false,
            confirms: false,
            last_write_at: Instant::now(),
        }
    }

    /// Runs the script, then checks that the client sends nothing more before it closes the connection.
    /// Drops `opening` once an `open` step has completed.
    pub(crate) async fn play(&mut self, script: &[Step], mut opening: Option<Arc<()>>) -> Result<(), Stop> {
        self.expects_place = script.iter().any(|step| matches!(step, Step::Expect(Request::Place { .. })));
        for (index, step) in script.iter().enumerate() {
            self.case_state.at_step(&self.id, Some(format!("step {}, {step:?}", index + 1)));
            self.step(step).await.map_err(|stop| match stop {
                Stop::Mismatch(why) => Stop::Mismatch(format!("{}, step {}: {why}", self.id, index + 1)),
                Stop::Ended => Stop::Ended,
            })?;
            opening.take_if(|_| matches!(step, Step::Open(_)));
        }
        self.case_state.at_step(&self.id, None);
        self.expect_eof().await.map_err(|why| format!("{}: {why}", self.id).into())
    }

    async fn step(&mut self, step: &Step) -> Result<(), Stop> {
        match step {
            Step::Open(open) => self.open(open).await,
            Step::Greet(greet) => self.greet(greet).await,
            Step::ExpectResponse(expected) => self.expect_response(expected).await,
            Step::ExpectLine(expected) => self.expect_line(expected).await,
            Step::Expect(request) => self.expect_all(std::slice::from_ref(request)).await,
            Step::ExpectAll(requests) => self.expect_all(requests).await,
            Step::Send(responses) => {
                let bytes = self.encoded(responses)?;
                self.write(&bytes).await
            }
            Step::SendPieces(pieces) => self.send_pieces(pieces).await,
            Step::Cut(cut) => self.cut(cut).await,
            Step::Close(how) => self.close(*how).await,
            Step::Signal(name) => {
                self.case_state.signal(name);
                Ok(())
            }
            Step::Await(name) => {
                self.case_state.signalled(name).await;
                Ok(())
            }
            Step::Since(since) => Ok(self.case_state.since(since)?),
            Step::ExpectSilenceMs(ms) => self.expect_silence(Duration::from_millis(*ms)).await,
            Step::ExpectKeepAlive(expected) => {
                let start = Instant::now();
                while self.pending.is_empty() {
                    self.read().await?;
                }
                if self.pending.remove(0) != b'\n' {
                    return Err(self.unexpected("a keep-alive"));
                }
                let ms = start.elapsed().as_secs_f64() * 1000.0;
                Ok(expected.not_before_ms.check("time until the keep-alive", ms)?)
            }
            Step::ExpectEnd(_) => Ok(self.expect_eof().await?),
            Step::DiscardUntilEnd(_) => {
                while self.read().await.is_ok() {
                    self.pending.clear();
                }
                Ok(())
            }
            Step::TlsFails(_) => {
                Err("`tls_fails` must be the first step, on a node with TLS".to_owned().into())
            }
        }
    }

    async fn open(&mut self, open: &Open) -> Result<(), Stop> {
        self.confirms = open.confirms;
        let (line, domain, nonce) = (open.line.clone(), open.domain.clone(), open.nonce.clone());
        let Open {
            ext,
            places,
            renewals,
            shares,
            elections,
            revocations,
            members,
            deferrals,
            adoptions,
            chains,
            holders,
            ..
        } = *open;
        self.greet(&Greet {
            line,
            ext,
            places,
            renewals,
            shares,
            elections,
            revocations,
            members,
            deferrals,
            adoptions,
            chains,
            holders,
            domain,
            nonce,
        })
        .await?;
        let secret = open.secret.clone();
        self.expect_response(&ExpectResponse { secret, ..ExpectResponse::default() }).await?;
        let leader = open.leader.clone().unwrap_or_else(|| self.own_address.to_owned());
        let bytes = self.encoded(&[Response::Leader(leader)])?;
        self.write(&bytes).await
    }

    async fn greet(&mut self, greet: &Greet) -> Result<(), Stop> {
        let line = match &greet.line {
            Some(line) => line.clone(),
            None => {
                let mut line = String::from("TICKETING/1");
                match greet.domain.as_deref() {
                    Some("none") => {}
                    Some(domain) => line += &format!(";domain={domain}"),
                    None => line += &format!(";domain={DOMAIN}"),
                }
                line += &format!(";node=1;self={}", self.own_address);
                let Greet {
                    ext,
                    places,
                    renewals,
                    shares,
                    elections,
                    revocations,
                    members,
                    deferrals,
                    adoptions,
                    chains,
                    holders,
                    ..
                } = *greet;
                let (renewals, shares) = (
                    renewals || elections || adoptions,
                    shares || elections || deferrals || adoptions || chains,
                );
                line += &extensions([
                    ext.unwrap_or(true),
                    places,
                    renewals,
                    shares,
                    elections,
                    revocations,
                    members,
                    deferrals,
                    adoptions,
                    chains,
                    holders,
                ]);
                let nonce = greet.nonce.clone();
                line + " " + &nonce.unwrap_or_else(|| handshake::nonce(rand::random()))
            }
        };
        let (head, nonce) = line.rsplit_once(' ').unwrap_or((&line, ""));
        self.nonce = nonce.to_owned();
        let is_offered = |index: usize| head.split(';').any(|field| field == format!("ext={}", index + 1));
        self.offered = extensions(std::array::from_fn(is_offered));
        self.write(format!("{line}\n").as_bytes()).await
    }

    async fn expect_response(&mut self, expected: &ExpectResponse) -> Result<(), Stop> {
        let nonce = expected.nonce.as_deref().unwrap_or(&self.nonce);
        let tail = match expected.ext {
            Some(true) => ";ext=1",
            Some(false) => "",
            None => &self.offered,
        };
        let line = handshake::digest(expected.secret.as_bytes(), nonce) + tail;
        self.expect_line(&line).await
    }

    async fn expect_line(&mut self, expected: &str) -> Result<(), Stop> {
        loop {
            if let Some(at) = self.pending.iter().position(|&byte| byte == b'\n') {
                let line: Vec<u8> = self.pending.drain(..=at).collect();
                if line[..at] == *expected.as_bytes() {
                    return Ok(());
                }
                return Err(format!("expected the line {expected:?}, got {:?}", escaped(&line)).into());
            }
            self.read().await?;
        }
    }

    /// Reads one frame for each expected request, in any order.
    async fn expect_all(&mut self, requests: &[Request]) -> Result<(), Stop> {
        let mut missing: Vec<&Request> = requests.iter().collect();
        while !missing.is_empty() {
            let frame = self.frame().await?;
            let known = self.case_state.with_owners(|owners| {
                let fits = |request: &&Request| Pattern::new(request, owners).is(&frame);
                let at = missing.iter().position(fits)?;
                Some(Pattern::new(missing.remove(at), owners).bind(&frame, owners))
            });
            if let Some(bound) = known {
                bound?;
            } else if let Some(response) = self.probe_response(&frame) {
                self.write(&response).await?;
            } else {
                return Err(format!("expected {}, got {:?}", any_of(&missing), escaped(&frame)).into());
            }
        }
        Ok(())
    }

    /// The response to `frame`, if it is a probe that is due. A script sends no keep-alives, so a slow runner
    /// causes one in any scenario.
    fn probe_response(&self, frame: &[u8]) -> Option<Vec<u8>> {
        const ZERO: &[u8] = &[0; 8];
        let (operation, fields) =
            frame.split_first().filter(|_| self.last_write_at.elapsed() >= PROBE_AFTER)?;
        let key = fields.strip_prefix(ZERO)?;
        match (operation, self.offered.is_empty()) {
            (b'R', true) => Some([b"N", ZERO, key].concat()),
            (b'P', false) => Some([b"P", ZERO, ZERO, key].concat()),
            _ => None,
        }
    }

    /// Reads the next frame, skipping keep-alives.
    async fn frame(&mut self) -> Result<Vec<u8>, Stop> {
        loop {
            self.skip_keep_alives();
            let length = frames::length(&self.pending);
            match length.map_err(|why| format!("{why}: {:?}", escaped(&self.pending)))? {
                Some(length) if self.confirms && matches!(self.pending[..], [b'K', 1 | 2, ..]) => {
                    let frame: Vec<u8> = self.pending.drain(..length).skip(2).collect();
                    let (token, key) = frame.split_at(size_of::<u64>());
                    // An expiry of 0: the lock is held, and its lease is not extended.
                    self.write(&[b"K", token, &0u32.to_be_bytes(), key].concat()).await?;
                }
                Some(length) => return Ok(self.pending.drain(..length).collect()),
                None => self.read().await?,
            }
        }
    }

    fn skip_keep_alives(&mut self) {
        const PROBE: &[u8] = b"P\0\0\0\0\0\0\0\0?\n";
        let skips_probes = !self.expects_place && self.offered.contains(";ext=6");
        let mut rest = self.pending.as_slice();
        while let Some(next) = rest.strip_prefix(b"\n").or(rest.strip_prefix(PROBE).filter(|_| skips_probes))
        {
            rest = next;
        }
        self.pending.drain(..self.pending.len() - rest.len());
    }

    async fn expect_silence(&mut self, pause: Duration) -> Result<(), Stop> {
        let silence = async {
            loop {
                self.skip_keep_alives();
                if !self.pending.is_empty() {
                    return self.unexpected("silence");
                }
                if let Err(stop) = self.read().await {
                    return stop;
                }
            }
        };
        timeout(pause, silence).await.map_or(Ok(()), Err)
    }

    fn unexpected(&self, expected: &str) -> Stop {
        format!("expected {expected}, got {:?}", escaped(&self.pending)).into()
    }

    fn encoded(&self, responses: &[Response]) -> Result<Vec<u8>, String> {
        self.case_state.with_owners(|owners| {
            let all: Result<Vec<_>, _> =
                responses.iter().map(|response| frames::response(response, owners)).collect();
            all.map(|frames| frames.concat())
        })
    }

    async fn send_pieces(&mut self, pieces: &SendPieces) -> Result<(), Stop> {
        let mut bytes = self.encoded(&pieces.frames)?;
        bytes.truncate(pieces.only_first.unwrap_or(usize::MAX));
        for piece in bytes.chunks(pieces.bytes.unwrap_or(usize::MAX).max(1)) {
            self.write(piece).await?;
            sleep(Duration::from_millis(pieces.pause_ms)).await;
        }
        Ok(())
    }

    /// Reads the first `after` bytes of the frame and closes the connection. After a FIN, the rest
    /// of that frame may still arrive, but nothing beyond it.
    async fn cut(&mut self, cut: &Cut) -> Result<(), Stop> {
        let pattern = self.case_state.with_owners(|owners| Pattern::new(&cut.frame, owners));
        loop {
            self.skip_keep_alives();
            if self.pending.len() >= cut.after {
                break;
            }
            self.read().await?;
        }
        if !pattern.begins_with(&self.pending[..cut.after]) {
            return Err(self.unexpected(&format!("{:?}", cut.frame)));
        }
        self.close(cut.how).await?;
        while self.stream.is_some() && self.read().await.is_ok() {}
        let length = frames::length(&self.pending)?.unwrap_or(self.pending.len());
        if !pattern.begins_with(&self.pending[..length]) {
            return Err(self.unexpected(&format!("{:?}", cut.frame)));
        }
        let frame: Vec<u8> = self.pending.drain(..length).collect();
        Ok(self.case_state.with_owners(|owners| pattern.bind(&frame, owners))?)
    }

    async fn close(&mut self, how: CloseMode) -> Result<(), Stop> {
        self.case_state.record(format_args!("{} closes: {how:?}", self.id));
        let closed = match (how, self.stream.as_mut()) {
            (_, None) => return Err("the connection is already closed".to_owned().into()),
            (CloseMode::Fin, Some(stream)) => stream.end(),
            (CloseMode::CloseNotify, Some(stream)) => stream.close_notify().await,
            (CloseMode::Rst, Some(_)) => self.stream.take().map_or(Ok(()), Stream::reset),
        };
        // An error means that the client closed first, which has the same effect.
        drop(closed);
        Ok(())
    }

    async fn expect_eof(&mut self) -> Result<(), String> {
        loop {
            self.skip_keep_alives();
            if !self.pending.is_empty() {
                // Collect any further bytes in flight for the error message.
                let _ =
                    timeout(Duration::from_millis(50), async { while self.read().await.is_ok() {} }).await;
                return Err(format!("expected no more data, got {:?}", escaped(&self.pending)));
            }
            if self.read().await.is_err() {
                return Ok(());
            }
        }
    }

    async fn read(&mut self) -> Result<(), Stop> {
        let had = self.pending.len();
        let read = match &mut self.stream {
            Some(stream) => stream.read(&mut self.pending).await,
            None => 0,
        };
        if read == 0 {
            return Err(Stop::Ended);
        }
        self.case_state.received(&self.id, &self.pending[had..]);
        Ok(())
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        self.case_state.record(format_args!("{} -> {}", self.id, escaped(bytes)));
        self.last_write_at = Instant::now();
        match &mut self.stream {
            Some(stream) => stream.write(bytes).await.map_err(|_| Stop::Ended),
            None => Err("the connection is already closed".to_owned().into()),
        }
    }
}

fn any_of(requests: &[&Request]) -> String {
    let mut text: Vec<String> = requests.iter().take(3).map(|request| format!("{request:?}")).collect();
    if requests.len() > text.len() {
        text.push(format!("{} more", requests.len() - text.len()));
    }
    text.join(" or ")
}

/// The handshake fields that offer or accept the extensions, from 1. All require extension 1, and extension 5 also
/// requires 3 and 4.
fn extensions(mut included: [bool; 11]) -> String {
    let [first, _, renewals, shares, elections, ..] = &mut included;
    *elections &= *renewals && *shares;
    if !*first {
        return String::new();
    }
    (1..)
        .zip(included)
        .filter(|&(_, is_included)| is_included)
        .map(|(number, _)| format!(";ext={number}"))
        .collect()
}
