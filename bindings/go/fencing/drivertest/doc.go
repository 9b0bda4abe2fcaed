// Package drivertest tests package fencing against real databases. It is a separate module, so that the SDK does not
// depend on any driver.
//
// The tests need TICKETING_DATABASES, the output of tests/support/databases.py. `cargo xtask test fencing` sets it.
package drivertest
