// Freezes all that a script can reach without creating it, so that one context can serve many events.

const frozen = new Set();

/** @param {object[]} ours What an event leads to. */
export function freezeAll(...ours) {
  // These are setters with a state inside the engine, which freezing would not stop.
  Object.defineProperty(Error, 'stackTraceLimit', { value: Error.stackTraceLimit });
  Object.defineProperty(Error, 'prepareStackTrace', { value: undefined });
  const open = [globalThis, ...ours, ...unnamed()];
  for (const { prototype } of [Object, Function, Error, TypeError, RangeError, SyntaxError]) {
    open.push(...allowOverriding(prototype));
  }
  freezeFrom(open);
}

/** @param {any[]} open These are frozen, with all that they lead to. */
export function freezeFrom(open) {
  while (open.length > 0) {
    const object = open.pop();
    if (Object(object) !== object || frozen.has(object)) continue;
    frozen.add(Object.freeze(object));
    open.push(Object.getPrototypeOf(object));
    for (const key of Reflect.ownKeys(object)) {
      const property = Object.getOwnPropertyDescriptor(object, key);
      open.push(property?.value, property?.get, property?.set);
    }
  }
}

/**
 * A value of each kind whose prototype no global leads to.
 * @returns {any[]}
 */
function unnamed() {
  const { Iterator } = /** @type {any} */ (globalThis);
  const iterators = [[], '', new Map(), new Set()].map(iterable => iterable[Symbol.iterator]());
  const helpers = [Iterator.from([]).drop(0), Iterator.from({ next() {} })];
  const combined = ['concat', 'zip', 'zipKeyed'].map(name => Iterator[name]?.([]));
  const functions = [function* () {}, async function* () {}, async () => {}];
  return [...iterators, ...helpers, ...combined, ...functions, ''.matchAll(/./g)];
}

/**
 * If a prototype is frozen, `copy.constructor = …` or `error.name = …` fails in all that inherits from it. With a
 * setter in the property's place, it works as usual. Returns the properties' values.
 * @param {object} prototype
 */
function allowOverriding(prototype) {
  const properties = Object.entries(Object.getOwnPropertyDescriptors(prototype)).filter(([, it]) => it.writable);
  return properties.map(([name, { value }]) => {
    Object.defineProperty(prototype, name, {
      get: () => value,
      set(own) {
        if (this === prototype) throw new TypeError(`'${name}' is read-only`);
        setOwn(this, name, own);
      },
    });
    return value;
  });
}

/**
 * Assigns a property, whatever the object inherits under that name.
 * @type {(object: object, name: string, value: unknown) => void}
 */
export function setOwn(object, name, value) {
  Object.defineProperty(object, name, { value, writable: true, enumerable: true, configurable: true });
}
