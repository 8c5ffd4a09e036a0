//! The integration tests of repair, against fakes of the providers.

#![allow(clippy::unwrap_used, reason = "a panic just fails the test")]

mod repair;

use hookgate_test_support as support;
