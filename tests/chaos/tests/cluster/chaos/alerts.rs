//! Each shipped alert, against the failure that it names.
