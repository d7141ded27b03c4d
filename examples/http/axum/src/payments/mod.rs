//! The payment recipe, which docs/payments.md explains. recover.rs is a separate binary.

pub mod handler;
pub mod provider;
