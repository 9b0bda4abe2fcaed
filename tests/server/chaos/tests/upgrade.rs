//! Upgrades from earlier releases: the stored data of all of them, and a running cluster of the latest one.

mod acknowledged;
mod archives;
mod data_directories;
mod operator_files;
mod releases;
mod rolling;
mod secrets;
