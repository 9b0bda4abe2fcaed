//! The predecessor of [`Settings`].

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgGroup, ArgMatches, Args, Command, FromArgMatches, Id};
use serde::{Deserialize, Serialize};

use crate::config::error::ConfigError;
use crate::config::file;
use crate::config::membership::PeerFiles;
use crate::config::settings::{LogFormat, LogLevel, Settings, ignoring_case};

/// Defines [`Options`] as a subset of [`Settings`], which supplies the flags, help texts and defaults.
macro_rules! options {
    ($($(#[$serde:meta])? $name:ident: $type:ty,)*) => {
        /// A frozen subset of [`Settings`], which new programs should use. `None` means not set.
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
        pub struct Options {
            $(
                #[doc = concat!("See [`Settings::", stringify!($name), "`].")]
                $(#[$serde])?
                pub $name: Option<$type>,
            )*
            /// See [`Settings::end_with_stdin`].
            #[serde(skip)]
            pub end_with_stdin: bool,
        }

        impl Options {
            const FIELDS: &[&str] = &[$(stringify!($name),)* "end_with_stdin"];

            pub(super) fn subset(settings: Settings) -> Self {
                Self { $($name: settings.$name,)* end_with_stdin: settings.end_with_stdin }
            }
        }

        impl From<Options> for Settings {
            fn from(options: Options) -> Self {
                Self { $($name: options.$name,)* end_with_stdin: options.end_with_stdin, ..Self::default() }
            }
        }

        impl FromArgMatches for Options {
            fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
                let end_with_stdin = matches.get_flag("end_with_stdin");
                Ok(Self { $($name: matches.get_one(stringify!($name)).cloned(),)* end_with_stdin })
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
                *self = Self::from_arg_matches(matches)?.or(Self { end_with_stdin: false, ..self.clone() });
                Ok(())
            }
        }
    };
}

options! {
    listen: SocketAddr, advertise: String,
    #[serde(rename = "client-secret-file", alias = "client-token-file")] client_token_file: PathBuf,
    insecure_no_auth: bool, tls_cert: PathBuf, tls_key: PathBuf, data_dir: PathBuf, restart_grace: u16,
    place_grace: u8, max_hold: u32, cluster: String, slot: String, peer_listen: SocketAddr,
    peer_secret_file: PathBuf, peer_tls_cert: PathBuf, peer_tls_key: PathBuf, peer_tls_ca: PathBuf,
    peer_round_trip: u16, state_dir: PathBuf, init: bool, token_floor: u64,
    #[serde(skip)] log_memory: usize,
    admin: SocketAddr, admin_allow_remote: bool, admin_secret_file: PathBuf,
    #[serde(deserialize_with = "ignoring_case")] log_format: LogFormat,
    #[serde(deserialize_with = "ignoring_case")] log_level: LogLevel,
    threads: u16, max_connections: u32, max_unauthenticated: u32, max_in_flight: u32,
    max_waiters_per_key: u32, max_waiters: u32, max_places: u32, max_held: u32, max_tombstones: u32,
    max_unread_output: u32,
}

impl Args for Options {
    fn group_id() -> Option<Id> {
        Some("Options".into())
    }

    fn augment_args(command: Command) -> Command {
        let all = Settings::augment_args(Command::default());
        let is_field = |arg: &&Arg| Self::FIELDS.contains(&arg.get_id().as_str());
        let group = ArgGroup::new("Options").multiple(true).args(Self::FIELDS);
        command.args(all.get_arguments().filter(is_field)).group(group)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl Options {
    /// The default values.
    #[must_use]
    pub fn defaults() -> Self {
        Self::subset(Settings::defaults())
    }

    /// Fills the unset settings from `lower`.
    #[must_use]
    pub fn or(self, lower: Self) -> Self {
        Self::subset(Settings::from(self).or(lower.into()))
    }

    /// Like [`Settings::read`], but rejects the keys that have no field here.
    ///
    /// # Errors
    /// [`ConfigError::File`] with the path and, for a parse error, the line.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        file::read(path)
    }
}

impl PeerFiles {
    /// Selects the sources from the settings and the environment.
    ///
    /// # Errors
    /// [`ConfigError`] if there is no secret, or more than one.
    pub fn new(options: &Options, secret: Option<Vec<u8>>) -> Result<Self, ConfigError> {
        Self::select(&options.clone().into(), secret)
    }
}
