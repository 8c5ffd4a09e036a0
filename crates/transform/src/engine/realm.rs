//! One instance of the engine, with one script in it. It never leaves its thread.

use std::rc::Rc;

use rquickjs::context::EvalOptions;
use rquickjs::function::IntoArgs;
use rquickjs::promise::MaybePromise;
use rquickjs::{Context, Ctx, FromJs, Function, Object, Persistent, Runtime, Value};

use super::clock::Clock;
use super::failure::{self, Failure};
use super::host::{self, Current, Host};
use super::{modules, output, program};
use crate::{Input, Limits, Output};

/// How much of its thread's stack the engine may use.
pub(super) const MAX_STACK_BYTES: usize = 4 << 20;

pub(super) struct Realm {
    /// What `js/main.js` returned. It must be dropped before the context.
    main: Persistent<Object<'static>>,
    context: Context,
    host: Host,
    clock: Rc<Clock>,
    limits: Limits,
}

impl Realm {
    /// If the realm `is_shared` by many events, all its built-in objects are frozen.
    pub(super) fn new(program: &str, limits: Limits, is_shared: bool) -> Result<Self, Failure> {
        let no_memory = |_| Failure::Memory { line: None };
        let runtime = Runtime::new().map_err(no_memory)?;
        runtime.set_max_stack_size(MAX_STACK_BYTES);
        let context = Context::full(&runtime).map_err(no_memory)?;
        let host = Host::default();
        let main = context.with(|ctx| {
            let mut options = EvalOptions::default();
            options.filename = Some(program::FILE.to_owned());
            let top_level = ctx
                .eval_with_options(program, options)
                .map_err(|error| Failure::from_parse_error(&ctx, &error))?;
            let main = install(&ctx, &host, top_level, is_shared)
                .map_err(|error| Failure::caught(&ctx, &error))?;
            Ok::<_, Failure>(Persistent::save(&ctx, main))
        })?;

        let clock = Rc::new(Clock::new(limits.time));
        let ticking = clock.clone();
        runtime.set_interrupt_handler(Some(Box::new(move || ticking.tick())));
        runtime.set_memory_limit(limits.memory);
        Ok(Self {
            main,
            context,
            host,
            clock,
            limits,
        })
    }

    /// Runs the script's top level, and checks that it has a function.
    pub(super) fn find_function(&self) -> Result<(), Failure> {
        self.timed(|main| {
            if call(main, "hasFunction", ())? {
                Ok(())
            } else {
                Err(Failure::NoFunction)
            }
        })
    }

    /// Transforms one event. If `lines` is there, it is replaced by what the script logs.
    pub(super) fn run(
        &self,
        input: &Rc<Input>,
        lines: &mut Option<Vec<String>>,
    ) -> Result<Option<Output>, Failure> {
        let facts = host::facts(input);
        let begin = |lines| {
            self.host.0.replace(Current {
                input: Some(input.clone()),
                drawn: 0,
                lines,
            })
        };
        let output = self.timed(|main| {
            call::<()>(main, "reset", ())?;

            // Large integers reach the script as `BigInt`. If it fails on one, it may run again with rounded numbers.
            let result = loop {
                begin(lines.as_ref().map(|_| Vec::new()));
                let result = settled(main, &facts);
                *lines = begin(None).lines;
                match result.and_then(|value| call::<()>(main, "repeatRefusal", ()).map(|()| value))
                {
                    Err(failure)
                        if failure.is_about_bigint()
                            && call::<bool>(main, "prepareRounding", ())? => {}
                    result => break result?,
                }
            };
            if result.is_null() {
                return Ok(None);
            }

            // The *twin* is the result of a second run, with markers in place of the numbers that JavaScript would
            // write differently. It shows where to restore their original text (see `js/numbers.js`). Markers can make
            // a script that calculates with them fail or loop, and then there is no twin.
            let needs_twin: bool = call(main, "needsTwin", ())?;
            let twin =
                match needs_twin.then(|| self.clock.with_step_limit(|| settled(main, &facts))) {
                    // How soon these happen can differ between attempts, so they must not decide the bytes.
                    Some(Err(failure))
                        if self.clock.is_over() || matches!(failure, Failure::Memory { .. }) =>
                    {
                        return Err(failure);
                    }
                    twin => twin.and_then(Result::ok),
                };

            // `finish` returns an object with the output, `null` to skip the event, or a string with an error message.
            let written: Value<'_> = call(main, "finish", (result.clone(), twin))?;
            let output = match written.as_object() {
                Some(written) => output::read(written, input, self.limits.output)?,
                None if written.is_null() => return Ok(None),
                None => return Err(Failure::Misfit(written.get().unwrap_or_default())),
            };
            begin(None);
            call::<()>(main, "end", (output.body.is_some(), result))?;
            Ok(Some(output))
        });
        self.host.0.take();
        output
    }

    /// Runs `again`, and returns the line of the last `throw`. That changes the realm for good.
    pub(super) fn line_of_throw(self, again: impl FnOnce(&Self)) -> Option<usize> {
        self.timed(|main| call::<()>(main, "watchThrows", ()))
            .ok()?;
        again(&self);
        let stack: String = self.timed(|main| call(main, "lastThrow", ())).ok()?;
        failure::place(&stack).map(|(line, _)| line)
    }

    /// Whether the last run left nothing that would run during the next.
    pub(super) fn is_reusable(&self) -> bool {
        !self.context.runtime().is_job_pending()
    }

    fn timed<T>(&self, work: impl FnOnce(&Object<'_>) -> Result<T, Failure>) -> Result<T, Failure> {
        self.clock.start();
        let result = self.context.with(|ctx| {
            work(
                &self
                    .main
                    .clone()
                    .restore(&ctx)
                    .map_err(|error| Failure::caught(&ctx, &error))?,
            )
        });
        match result {
            Err(Failure::Time { .. }) => result,
            // A promise has swallowed the interruption.
            _ if self.clock.is_over() => Err(Failure::Time {
                line: None,
                is_exact: false,
            }),
            _ => result,
        }
    }
}

fn install<'js>(
    ctx: &Ctx<'js>,
    host: &Host,
    top_level: Value<'js>,
    is_shared: bool,
) -> rquickjs::Result<Object<'js>> {
    modules::main(ctx)?
        .get::<_, Function<'js>>("default")?
        .call((host.functions(ctx)?, top_level, is_shared))
}

fn call<'js, T: FromJs<'js>>(
    main: &Object<'js>,
    name: &str,
    arguments: impl IntoArgs<'js>,
) -> Result<T, Failure> {
    let result = main
        .get::<_, Function<'js>>(name)
        .and_then(|function| function.call(arguments));
    result.map_err(|error| Failure::caught(main.ctx(), &error))
}

/// Calls the script's function, and runs every promise to its end.
fn settled<'js>(main: &Object<'js>, facts: &str) -> Result<Value<'js>, Failure> {
    let ctx = main.ctx();
    let result: MaybePromise<'js> = call(main, "call", (facts,))?;
    let drained = ctx.drain_jobs().map_err(|error| {
        error
            .into_value(ctx)
            .map_or_else(|it| it, |it| ctx.throw(it))
    });
    drained
        .and_then(|()| result.finish())
        .map_err(|error| Failure::caught(ctx, &error))
}
