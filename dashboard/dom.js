// Creates DOM elements and patches the page to match them. Strings are always inserted as text, never parsed as HTML.

const SVG = 'http://www.w3.org/2000/svg';
const SVG_TAGS = new Set(['svg', 'g', 'rect', 'line', 'circle', 'text']);

/**
 * Creates an element. `properties` holds attributes and event handlers such as `onclick`. Children are nodes, text,
 * numbers, or lists of them. A property or child that is `null`, `undefined` or `false` is left out.
 *
 * @param {string} tag
 * @param {Record<string, unknown>?} properties
 * @param {...unknown} children
 */
export function h(tag, properties, ...children) {
  const node = SVG_TAGS.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith('on')) node[name] = value;
    else if (name === 'value') node.value = value;
    else node.setAttribute(name, value === true ? '' : String(value));
  }
  append(node, children);
  return node;
}

function append(node, children) {
  for (const child of children) {
    if (Array.isArray(child)) append(node, child);
    else if (child instanceof Node) node.append(child);
    else if (child !== undefined && child !== null && child !== false) node.append(String(child));
  }
}

/** Patching keeps this attribute, so that `<details>` elements stay open or closed as the user left them. */
const KEPT = 'open';
const HANDLERS = ['click', 'submit', 'input', 'change', 'keydown', 'blur', 'pointerdown', 'pointermove', 'pointerleave'].map(
  (event) => `on${event}`,
);

/**
 * Changes `old` into `next` with as few changes as possible, so that focus, selection and scroll positions survive an
 * update. An old and a new element with the same `data-key` count as the same element, even if their positions differ.
 * The children of an element with `data-own` are not patched.
 */
export function patch(old, next) {
  if (old.nodeType !== next.nodeType || old.nodeName !== next.nodeName || key(old) !== key(next)) {
    old.replaceWith(next);
    return;
  }
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (!next.hasAttribute(name) && name !== KEPT) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value && name !== KEPT) old.setAttribute(name, value);
  }
  for (const name of HANDLERS) old[name] = next[name];
  if (old.hasAttribute('data-own')) return;
  patchChildren(old, next);
  if ('value' in next && old !== document.activeElement && old.value !== next.value) old.value = next.value;
}

function patchChildren(old, next) {
  const keyed = new Map([...old.children].filter(key).map((child) => [key(child), child]));
  let place = old.firstChild;
  for (const wanted of [...next.childNodes]) {
    const known = key(wanted) && keyed.get(key(wanted));
    if (known && known !== place) old.insertBefore(known, place);
    const current = known ?? place;
    if (!current || (!known && key(current))) {
      old.insertBefore(wanted, place);
      continue;
    }
    place = current.nextSibling;
    patch(current, wanted);
  }
  while (place) {
    const after = place.nextSibling;
    place.remove();
    place = after;
  }
}

function key(node) {
  return node.dataset?.key;
}
