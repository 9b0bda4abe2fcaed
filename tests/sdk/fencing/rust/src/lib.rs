//! The tests of the sqlx guards are in `tests`.
