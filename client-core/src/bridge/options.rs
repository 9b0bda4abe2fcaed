//! Option tables, through which a binding reads options without naming any.

/// The type of an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OptionType {
    /// A duration in seconds.
    Seconds,
    /// A 64-bit integer.
    Integer,
    /// A boolean.
    Flag,
}

impl OptionType {
    /// Returns the name of the type, which is that of its method of [`OptionSource`].
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Seconds => "seconds",
            Self::Integer => "integer",
            Self::Flag => "flag",
        }
    }
}

/// The options of a call, as a binding received them.
///
/// Each method returns the option `name` (in snake case), or `None` for its default. It checks only the type:
/// the request validates the value.
#[allow(clippy::missing_errors_doc, reason = "the binding defines them")]
pub trait OptionSource {
    /// The binding's error for a value of the wrong type.
    type Error;

    /// Reads a duration in seconds.
    fn seconds(&mut self, name: &'static str) -> Result<Option<f64>, Self::Error>;

    /// Reads an integer.
    fn integer(&mut self, name: &'static str) -> Result<Option<i64>, Self::Error>;

    /// Reads a boolean.
    fn flag(&mut self, name: &'static str) -> Result<Option<bool>, Self::Error>;
}

/// Declares a struct of options with its defaults, its table and its reader. A default can depend on an earlier option.
macro_rules! options {
    (
        $(#[$about:meta])*
        pub struct $args:ident {
            $($(#[$doc:meta])* $name:ident: $field:ty = $default:expr, $kind:ident;)*
        }
    ) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug)]
        #[non_exhaustive]
        pub struct $args {
            $($(#[$doc])* pub $name: $field,)*
        }

        impl $args {
            const DEFAULT: Self = {
                $(let $name: $field = $default;)*
                Self { $($name,)* }
            };

            /// The name and the type of each option.
            pub const OPTIONS: &'static [(&'static str, OptionType)] =
                &[$((stringify!($name), OptionType::$kind)),*];

            /// Reads each option once, in the order of [`OPTIONS`](Self::OPTIONS).
            ///
            /// # Errors
            /// The first error of the source.
            pub fn read<S: OptionSource>(source: &mut S) -> Result<Self, S::Error> {
                $(let $name: $field = options!(@$kind source, stringify!($name))?.map_or($default, Into::into);)*
                Ok(Self { $($name,)* })
            }
        }

        impl Default for $args {
            fn default() -> Self {
                Self::DEFAULT
            }
        }
    };
    (@Seconds $source:ident, $name:expr) => { $source.seconds($name) };
    (@Integer $source:ident, $name:expr) => { $source.integer($name) };
    (@Flag $source:ident, $name:expr) => { $source.flag($name) };
}

pub(super) use options;
