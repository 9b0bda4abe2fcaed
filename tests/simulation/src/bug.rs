//! The bugs that a run can inject, by name.

use std::fmt;
use std::str::FromStr;

use crate::mutant::Mutant;

/// A bug that the checkers must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// In the simulation's own code, around the client and the engine.
    Mutant(Mutant),
    /// In the engine.
    #[cfg(feature = "seeded-faults")]
    Engine(ticketing_engine::fault::Fault),
    /// In replication or storage.
    #[cfg(feature = "seeded-faults")]
    Cluster(ticketing_cluster::fault::Fault),
}

impl Bug {
    /// Every bug of this build.
    pub fn all() -> impl Iterator<Item = Self> {
        let all = Mutant::ALL.iter().copied().map(Self::Mutant);
        #[cfg(feature = "seeded-faults")]
        let all = all
            .chain(ticketing_engine::fault::Fault::ALL.iter().copied().map(Self::Engine))
            .chain(ticketing_cluster::fault::Fault::ALL.iter().copied().map(Self::Cluster));
        all
    }

    /// Activates a fault in the server, or returns the mutant.
    pub(crate) fn inject(self) -> Option<Mutant> {
        match self {
            Self::Mutant(mutant) => Some(mutant),
            #[cfg(feature = "seeded-faults")]
            Self::Engine(fault) => {
                ticketing_engine::fault::Fault::seed(Some(fault));
                None
            }
            #[cfg(feature = "seeded-faults")]
            Self::Cluster(fault) => {
                ticketing_cluster::fault::Fault::seed(Some(fault));
                None
            }
        }
    }
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mutant(mutant) => write!(f, "{mutant:?}"),
            #[cfg(feature = "seeded-faults")]
            Self::Engine(fault) => write!(f, "{fault:?}"),
            #[cfg(feature = "seeded-faults")]
            Self::Cluster(fault) => write!(f, "{fault:?}"),
        }
    }
}

impl FromStr for Bug {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Self::all().find(|bug| bug.to_string() == name).ok_or_else(|| {
            let known: Vec<_> = Self::all().map(|bug| bug.to_string()).collect();
            format!(
                "expected one of {} (bugs in the server need the feature seeded-faults)",
                known.join(", ")
            )
        })
    }
}
