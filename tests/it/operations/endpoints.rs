//! Tests endpoints, which are made at run time from a template.

mod attention;
mod changing;
mod fairness;
mod programs;
mod routing;
mod routing_archived;
mod routing_to_handlers;
mod secrecy;
mod serving;
