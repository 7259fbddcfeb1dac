//! Tests of the agent with a fake machine and a small API server.

mod admission;
mod crashes;
mod directories;
mod ephemeral;
mod eviction;
mod golden;
mod heartbeat;
mod identities;
mod image_update;
mod images;
mod lifecycle;
mod memory;
mod probes;
mod reboot;
mod resize;
mod restart_rules;
mod retired;
mod shutdown;
mod volumes;
mod world;
