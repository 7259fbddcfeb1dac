//! The flags of all commands: their declarations (`flags.rs`), their parser (`args.rs`) and their help.

pub mod args;
pub mod flags;
mod help;
pub mod url_template;

pub use flags::Command;
