// What ../realm.rs calls. For each event: `reset`, `call`, perhaps `call` again for the twin, `finish`, and `end`.

import { allowMoreRounding, installArithmetic, resetArithmetic } from './arithmetic.js';
import { PARTS, Received } from './event.js';
import { freezeAll } from './freeze.js';
import { installGlobals } from './globals.js';
import { hasOddNumbers, installNumbers, resetNumbers, startMarking } from './numbers.js';
import { Misfit, refuseOpaqueObjects, written } from './result.js';
import { forgetRefusal, installRuntime, noteError, repeatRefusal } from './runtime.js';
import { ALIASES, FOR_HANDLER, compareWithSvix } from './svix.js';

/**
 * @param {import('./host').Host} host
 * @param {(module: object, exports: object) => unknown} topLevel Runs the script's top level: see ../program.rs.
 * @param {boolean} isShared Whether more than one event runs here.
 */
export default function install(host, topLevel, isShared) {
  installRuntime(host, isShared);
  installGlobals();
  installArithmetic(String(topLevel));
  refuseOpaqueObjects();
  const readJson = installNumbers();
  const setStackHook = Object.getOwnPropertyDescriptor(Error, 'prepareStackTrace')?.set?.bind(Error);
  if (/catch|finally|then|Promise/.test(String(topLevel))) setStackHook?.(noteError);
  if (isShared) freezeAll(PARTS, Received, FOR_HANDLER);
  /** @type {Received | undefined} */
  let received;
  let mayBeForSvix = false;
  let lastThrow = '';

  function reset() {
    resetArithmetic();
    forgetRun();
  }

  function forgetRun() {
    received = undefined;
    resetNumbers();
    forgetRefusal();
  }

  /** The script's function, with new variables around it. */
  function load() {
    /** @type {{ exports: any }} */
    const module = { exports: {} };
    const declared = topLevel(module, module.exports);
    const { exports } = module;
    const found = typeof exports === 'function' ? exports : (exports?.default ?? exports?.transform ?? declared);
    return typeof found === 'function' ? found : undefined;
  }

  return {
    hasFunction: () => load() !== undefined,

    reset,
    repeatRefusal,

    /** Returns whether to call the script again after it has mixed a BigInt with a number. */
    prepareRounding() {
      forgetRun();
      return allowMoreRounding();
    },

    /** @param {string} json The event's small fields, and `env`. */
    call(json) {
      if (received) startMarking();
      const now = new Received(readJson, json);
      received ??= now;
      const [event, env] = now.arguments();
      const transform = load();
      mayBeForSvix = transform.name === 'handler' && transform[Symbol.toStringTag] !== 'AsyncFunction';
      return transform(Object.setPrototypeOf(event, mayBeForSvix ? FOR_HANDLER : ALIASES), env);
    },

    // Without freezing, a second run could change the first one's result through a global.
    needsTwin: () => isShared && hasOddNumbers(),

    /**
     * Returns the parts of the result, `null` to skip the event, or else a sentence about what is wrong with it.
     * @param {unknown} result
     * @param {unknown} twin
     */
    finish(result, twin) {
      mayBeForSvix &&= 'receivedAt' in Object(result);
      try {
        const event = /** @type {Received} */ (received);
        const parts = written(result, twin, event);
        if (parts === null && mayBeForSvix) compareWithSvix(load(), event, null);
        return parts;
      } catch (error) {
        if (error instanceof Misfit) return error.message.toWellFormed();
        throw error;
      }
    },

    /**
     * Ends a run that has a result. An idle realm holds no payload.
     * @param {boolean} hasNewBody
     * @param {any} result
     */
    end(hasNewBody, result) {
      resetNumbers();
      if (mayBeForSvix && received) compareWithSvix(load(), received, hasNewBody, hasNewBody && result.body);
      reset();
    },

    /** A thrown value that is no `Error` has no stack, but the engine shows one to this hook. */
    watchThrows() {
      /** @type {(error: unknown, frames: NodeJS.CallSite[]) => string} */
      const hook = (_, frames) =>
        (lastThrow = frames.map(it => `(${it.getFileName()}:${it.getLineNumber()}:`).join('\n'));
      setStackHook?.(hook);
    },

    lastThrow: () => lastThrow,
  };
}
