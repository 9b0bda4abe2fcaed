//! The options of a call, which `lib/params.js` validates and encodes from the core's tables.

use std::convert::Infallible;
use std::slice;

use ticketing::bridge::{AcquireArgs, CampaignArgs, OptionSource, OptionType, camel_case};

/// Returns the JavaScript name and the type of each option.
pub(crate) fn table(options: &[(&str, OptionType)]) -> Vec<(String, &'static str)> {
    options.iter().map(|(name, kind)| (camel_case(name), kind.as_str())).collect()
}

pub(crate) fn acquire_args(values: &[f64]) -> AcquireArgs {
    let Ok(args) = AcquireArgs::read(&mut Values(values.iter()));
    args
}

pub(crate) fn campaign_args(values: &[f64]) -> CampaignArgs {
    let Ok(args) = CampaignArgs::read(&mut Values(values.iter()));
    args
}

/// One number per option, in table order. An unset option is NaN, and a flag is 0 or 1.
struct Values<'a>(slice::Iter<'a, f64>);

impl Values<'_> {
    fn take(&mut self) -> Option<f64> {
        self.0.next().copied().filter(|value| !value.is_nan())
    }
}

impl OptionSource for Values<'_> {
    type Error = Infallible;

    fn seconds(&mut self, _: &'static str) -> Result<Option<f64>, Infallible> {
        Ok(self.take())
    }

    #[allow(clippy::cast_possible_truncation, reason = "JavaScript has checked that it is a safe integer")]
    fn integer(&mut self, _: &'static str) -> Result<Option<i64>, Infallible> {
        Ok(self.take().map(|value| value as i64))
    }

    fn flag(&mut self, _: &'static str) -> Result<Option<bool>, Infallible> {
        Ok(self.take().map(|value| value > 0.0))
    }
}
