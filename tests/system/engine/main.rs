//! Tests of the engine that need its inner parts: the model, and the benchmark with large backlogs.

mod backlog_benchmark;
mod model;
