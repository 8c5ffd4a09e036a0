//! Tests endpoints, which are made at run time from a template.

mod attention;
mod changing;
mod commands;
mod credentials;
mod fairness;
mod routing;
mod routing_archived;
mod routing_to_handlers;
mod serving;
