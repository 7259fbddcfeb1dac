//! The whole system: the real binary, driven by the real kubectl, running real containers. Needs root.
//!
//! Each module is a story on a cluster of its own, so that stories can run side by side; [`cluster::Cluster`] takes everything
//! away at the end, also after a failure. Waiting is always for something, with a deadline; nothing sleeps and hopes.

mod access;
mod adversity;
mod aggregation;
mod audit;
mod backup;
mod balancers;
mod certificates;
mod cluster;
mod conversion;
mod counter;
mod crashes;
mod daemons;
mod dual_stack;
mod encryption;
mod examples;
mod extension;
mod fairness;
mod forms;
mod garbage;
mod gateway;
mod health;
mod hook;
mod hostport;
mod images;
mod ingress;
mod isolation;
mod jobs;
mod kubectl;
mod lessons;
mod lifecycle;
mod losses;
mod manifests;
mod minikube;
mod moved;
mod neighbourhood;
mod noderights;
mod nodes;
mod place;
mod pods;
mod policies;
mod proxies;
mod pulls;
mod reboot;
mod registry;
mod shrinking;
mod statefulset;
mod stopping;
mod text;
mod tokens;
mod volumes;
mod webhooks;
