//! How commands print and ask.

pub mod advice;
pub mod confirm;
pub mod out;
pub mod progress;
pub mod table;
