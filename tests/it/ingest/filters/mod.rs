//! `when`: an event that does not meet a handler's conditions is recorded as filtered and makes no job.

mod events;
mod forms;
mod invalid_conditions;
mod names;
mod reasons;
mod recorded;
