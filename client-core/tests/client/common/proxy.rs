//! A proxy on the simulated network that injects connection faults.

use std::time::Duration;

use tokio::io::copy_bidirectional;
use tokio::sync::watch;
use tokio::time::sleep;

use super::simulated;

/// What the proxy does with data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Forward,
    /// Closes every connection.
    Reset,
    /// Connections stay open, but never carry data again.
    Blackhole,
    /// Delays all data until the next mode, like a paused server.
    Pause,
    /// `Blackhole` for the existing connections, and `Pause` for new ones, whose handshakes are retransmitted.
    Partition,
    /// Like `Pause`, but existing connections resume only with the next retransmission, whose delay doubles.
    Loss,
}

pub(crate) struct Proxy {
    pub(crate) address: String,
    mode: watch::Sender<Mode>,
}

impl Proxy {
    pub(crate) fn to(server: &str) -> Self {
        let (address, server) = (simulated::new_address(), server.to_owned());
        let (mut listener, (mode, modes)) = (simulated::listen(&address), watch::channel(Mode::Forward));
        tokio::spawn(async move {
            while let Some(mut near) = listener.recv().await {
                let Ok(mut far) = simulated::dial(&server).await else { continue };
                let mut modes = modes.clone();
                tokio::spawn(async move {
                    let mut copy = std::pin::pin!(copy_bidirectional(&mut near, &mut far));
                    let is_new = matches!(*modes.borrow(), Mode::Partition | Mode::Loss);
                    loop {
                        let mode = *modes.borrow_and_update();
                        match mode {
                            Mode::Reset => return,
                            Mode::Blackhole => std::future::pending().await,
                            Mode::Partition if !is_new => std::future::pending().await,
                            Mode::Loss if !is_new => {
                                let mut timeout = Duration::from_millis(200);
                                while *modes.borrow() == Mode::Loss {
                                    sleep(timeout).await;
                                    timeout *= 2;
                                }
                            }
                            Mode::Forward | Mode::Pause | Mode::Partition | Mode::Loss => tokio::select! {
                                biased;
                                changed = modes.changed() => if changed.is_err() { return },
                                _ = &mut copy, if mode == Mode::Forward => return,
                            },
                        }
                    }
                });
            }
        });
        Self { address, mode }
    }

    /// Applies a fault for `time`, which must not be zero.
    pub(crate) async fn inject(&self, fault: Mode, time: Duration) {
        self.mode.send_replace(fault);
        sleep(time).await;
        self.mode.send_replace(Mode::Forward);
    }
}
