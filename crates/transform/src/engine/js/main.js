// What ../realm.rs calls. For each event: `reset`, `call`, perhaps `call` again for the twin, and `finish`.

import { PARTS, Received } from './event.js';
import { freezeAll } from './freeze.js';
import { installGlobals } from './globals.js';
import { hasOddNumbers, installNumbers, resetNumbers, startMarking } from './numbers.js';
import { Misfit, refuseOpaqueObjects, written } from './result.js';

/**
 * @param {import('./host').Host} host
 * @param {(module: object, exports: object) => unknown} topLevel Runs the script's top level: see ../program.rs.
 * @param {boolean} isShared Whether more than one event runs here.
 */
export default function install(host, topLevel, isShared) {
  installGlobals(host);
  refuseOpaqueObjects();
  const readJson = installNumbers(host);
  const setStackHook = Object.getOwnPropertyDescriptor(Error, 'prepareStackTrace')?.set?.bind(Error);
  if (isShared) freezeAll(PARTS, Received);
  /** @type {Received | undefined} */
  let received;
  let lastThrow = '';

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

    /** @param {boolean} isRounding */
    reset(isRounding) {
      received = undefined;
      resetNumbers(isRounding);
    },

    /** @param {string} json The event's small fields, and `env`. */
    call(json) {
      if (received) startMarking();
      const now = new Received(host, readJson, json);
      received ??= now;
      const [event, env] = now.arguments();
      return load()(event, env);
    },

    // Without freezing, a second run could change the first one's result through a global.
    needsTwin: () => isShared && hasOddNumbers(),

    /**
     * Returns the parts of the result, or else a sentence about what is wrong with it.
     * @param {unknown} result
     * @param {unknown} twin
     */
    finish(result, twin) {
      try {
        return written(result, twin, /** @type {Received} */ (received));
      } catch (error) {
        if (error instanceof Misfit) return error.message.toWellFormed();
        throw error;
      }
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
