//! The schema of a scenario file.
//!
//! Unknown fields are errors, so a misspelled expectation cannot pass unnoticed.

mod client;
mod outcome;
mod server;
mod values;

use std::collections::BTreeMap;

use serde::Deserialize;

pub(crate) use client::*;
pub(crate) use outcome::*;
pub(crate) use server::*;
pub(crate) use values::*;

/// The fencing domain of the default greeting.
pub(crate) const DOMAIN: &str = "000102030405060708090a0b0c0d0e0f";

/// A test of one guarantee.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scenario {
    /// `snake_case`, unique across all files.
    pub(crate) name: String,
    /// The guarantee, in one sentence.
    pub(crate) protects: String,
    pub(crate) nodes: BTreeMap<String, Node>,
    pub(crate) client: Vec<ClientStep>,
    /// The case fails if it has not completed after this many seconds.
    #[serde(default = "default_limit_s")]
    pub(crate) limit_s: u64,
}

/// Equal to the default wait, so that a case cannot pass by waiting for that to expire.
const fn default_limit_s() -> u64 {
    30
}

/// The value of a campaign.
fn default_value() -> String {
    "v".into()
}

/// One scripted server and the scripts for its connections.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Node {
    /// The n-th connection runs the n-th script. Every script must complete.
    #[serde(default)]
    pub(crate) connections: Vec<Vec<Step>>,
    /// How connections beyond the listed scripts are handled.
    #[serde(default)]
    pub(crate) then: Then,
    #[serde(default)]
    pub(crate) listen: Listen,
    /// The address to listen on. A machine that lacks it skips the scenario.
    #[serde(default = "default_host")]
    pub(crate) host: std::net::IpAddr,
    pub(crate) tls: Option<NodeTls>,
    /// The case fails if the client opens more connections than this.
    pub(crate) max_connections: Option<usize>,
    /// The client uses one connection at a time, so an attempt that races a slow `open` is reset and not counted.
    #[serde(default)]
    pub(crate) resets_hedges: bool,
}

const fn default_host() -> std::net::IpAddr {
    std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST)
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Then {
    /// Acts as a healthy leader with extension 1. The client must not send any request.
    #[default]
    Idle,
    /// Runs the last script again. It does not have to complete.
    RepeatLast,
    /// Resets the connection immediately.
    Reset,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Listen {
    #[default]
    AtStart,
    /// Connections are refused until the signal.
    After(String),
    /// Connections are refused.
    Never,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NodeTls {
    #[serde(default)]
    pub(crate) issuer: Ca,
    /// The host names and IP addresses in the certificate.
    #[serde(default = "default_names")]
    pub(crate) names: Vec<String>,
    #[serde(default)]
    pub(crate) expired: bool,
    /// Requires a client certificate from this issuer.
    pub(crate) client_ca: Option<Ca>,
}

fn default_names() -> Vec<String> {
    vec!["127.0.0.1".into(), "localhost".into()]
}

/// The certificate authorities, which are generated for each run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ca {
    #[default]
    Known,
    Other,
}

/// Checks the time since a signal was raised.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Since {
    pub(crate) signal: String,
    pub(crate) not_before_ms: NotBefore,
}
