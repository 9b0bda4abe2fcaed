//! Planned operations cause no client errors.
