// A script for Svix does what it does there, or is refused: https://docs.svix.com/transformations

import { setOwn } from './freeze.js';
import { forgetRefusal, refuse } from './runtime.js';

const { stringify } = JSON;
const ADVICE =
  'write `export default (event, env) => ({ body: … })`, with event.body for `payload` and event.type for ' +
  '`eventType`, and return null in place of `cancel`';

/** The prototype of an event. @type {object & ThisType<{ body: unknown, type: string | null }>} */
export const ALIASES = {
  get payload() {
    return this.body;
  },
  set payload(value) {
    this.body = value;
  },
  get eventType() {
    return this.type ?? refuse(`the script reads Svix's \`eventType\`, but this event has no type: ${ADVICE}`);
  },
  set eventType(value) {
    setOwn(this, 'eventType', value);
  },
};
for (const name of Object.keys(ALIASES)) Object.defineProperty(ALIASES, name, { enumerable: false });

/** The prototype of an event for a function named `handler`, as all of Svix's are. */
export const FOR_HANDLER = Object.create(ALIASES);
for (const [name, get] of Object.entries({ cancel: () => false, url: null, env: null, transformationsParams: null })) {
  Object.defineProperty(FOR_HANDLER, name, {
    get: get ?? (() => refuse(`the script reads Svix's \`${name}\`, which an event does not have: ${ADVICE}`)),
    set(value) {
      setOwn(this, name, value);
    },
  });
}

/**
 * A copy of an event has no aliases, so a script that works on one would let everything through. This calls the
 * function as Svix does, and refuses it if it then holds back what it has just let through.
 * @param {(webhook: object) => any} handler
 * @param {import('./event.js').Received} received
 * @param {boolean | null} hasNewBody `null` if it has cancelled the event, which it must then do again.
 * @param {unknown} [newBody]
 */
export function compareWithSvix(handler, received, hasNewBody, newBody) {
  let differs = false;
  try {
    const payload = received.read('body');
    const before = stringify(payload);
    const result = handler({ payload, eventType: received.facts.type, method: 'POST', url: '', cancel: false });
    const after = stringify(result.payload);
    const isChangedOnlyThere = after !== before && (!hasNewBody || (!('body' in result) && after !== stringify(newBody)));
    const isOther = hasNewBody === null ? !result.cancel : result.cancel || result.url || isChangedOnlyThere;
    differs = 'eventType' in result && isOther;
  } catch {
    // It is not written for Svix.
  }
  forgetRefusal();
  if (differs) refuse(`this is a script for Svix, and would send something else here than there: ${ADVICE}`);
}
