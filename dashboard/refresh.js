// Lets a button ask for fresh data without importing `main.js`, which imports the pages and their buttons.

/** @type {() => Promise<void>} */
let reload = async () => {};

/**
 * Sets what `refresh` does.
 *
 * @param {() => Promise<void>} action
 */
export function onRefresh(action) {
  reload = action;
}

/** Reads the page's data again now, for example after a change. */
export function refresh() {
  return reload();
}
