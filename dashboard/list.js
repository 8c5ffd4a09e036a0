// A table with virtual scrolling. It renders only the visible rows, loads more on scroll, and refreshes itself.
import { h, patch } from './dom.js';
import { many } from './format.js';

/** The height that is assumed for a row until it has been rendered. */
const ROW = 38;
const SPARE = 12;
const PAGE = 100;
/**
 * The size of each page after the first. These pages are larger, because a user who scrolls usually keeps scrolling.
 */
const LATER = 200;
/** The number of rendered rows that are cached for scrolling back. */
const MADE = 1000;
/**
 * The maximum number of rows to look up by id when they are missing from a refreshed page. If more are missing, the
 * whole list is reloaded.
 */
const CHECKS = 20;
/**
 * How long the list keeps requesting more pages while a search finds too few rows to fill a page. After that, the user
 * must ask for more.
 */
const TIME_LIMIT_MS = 4000;

/** The most rows that can be selected, which is the most that a replay takes by id. */
const SELECTED = 1000;

/** A click anywhere in a row follows the row's link, unless the user has selected text. */
function open({ target, currentTarget }) {
  if (!target.closest('a, .pick') && getSelection().isCollapsed) currentTarget.querySelector('a')?.click();
}

function checkbox(label, onclick) {
  return h('label', null, h('input', { type: 'checkbox', 'aria-label': label, onclick }));
}

function space() {
  return h('tbody', { 'aria-hidden': 'true', class: 'space' }, h('tr'));
}

export class LongList {
  #row;
  #kinds;
  #none;
  #read;
  #table;
  /** These spacers take up the height of the rows that are not rendered. */
  #above = space();
  #below = space();
  #body = h('tbody');
  #made = new Map();
  #rows = [];
  /** The cursor for older rows. It is `undefined` before the first page, and `null` after the last. */
  #next;
  /** The ids of the newest page. */
  #newest = [];
  /** When the search for more rows began. */
  #since = 0;
  #isReading = false;
  #scrolled = 0;
  /** The measured heights of rows, by id. */
  #heights = new Map();
  #onSelect;
  /** The id of the row that was ticked last, where a range begins. */
  #anchor;
  /** The ids of the ticked rows. */
  selected = new Set();

  /**
   * With `onSelect`, each row has a checkbox. `columns` has the heading of each column by its class.
   *
   * @param {{ label: string, columns: Record<string, string>, row: (item: object) => unknown[], onSelect?: () => void,
   *   none: () => unknown, read: (parameters: object, signal?: AbortSignal) => Promise<{ items: { id: string }[], next: string? }> }} options
   */
  constructor({ label, columns, row, none, read, onSelect }) {
    this.#onSelect = onSelect;
    this.#kinds = Object.keys(columns);
    this.#none = none;
    this.#row = row;
    this.#read = read;
    const head = h(
      'thead',
      null,
      h(
        'tr',
        null,
        onSelect && h('th', { scope: 'col', class: 'pick' }, checkbox('Select all loaded', (event) => this.#selectAll(event))),
        Object.entries(columns).map(([kind, name]) => h('th', { scope: 'col', class: kind }, name)),
      ),
    );
    this.#table = h('table', { 'aria-label': label }, head, this.#above, this.#body, this.#below);
    this.element = h(
      'div',
      { class: 'long', tabindex: 0, role: 'region', 'aria-label': label, onkeydown: (event) => this.#move(event) },
      this.#table,
      h('p'),
    );
    this.element.addEventListener('scroll', () => this.#scroll(), { passive: true });
  }

  /** Reloads the visible rows. If the list is scrolled to the top, this also loads new rows. */
  async update(signal) {
    if (this.#next === undefined || this.#first() === 0) await this.#restart(signal);
    else await this.#renew(signal);
    this.#draw();
    await this.#more(signal);
  }

  /** Restores the scroll position after the list is attached to the document again. */
  restore() {
    this.#draw();
    this.element.scrollTop = this.#scrolled;
  }

  #scroll() {
    const before = this.#first();
    this.#scrolled = this.element.scrollTop;
    if (this.#first() === before) return;
    this.#draw();
    this.#goOn();
  }

  /**
   * Loads more rows after the user scrolled or asked for more. Errors are ignored, because the next update reports
   * them.
   */
  #goOn() {
    this.#since = Date.now();
    this.#more().catch(() => {});
  }

  /** Reloads the newest page. Its rows replace the loaded rows in the same id range. */
  async #restart(signal) {
    const { items, next } = await this.#read({ limit: PAGE }, signal);
    const found = new Set(items.map(({ id }) => id));
    const isFirst = this.#next === undefined;
    const last = items.length > 0 ? items.at(-1).id : '~';
    // The API may end a search early and return a short page, without saying how far back it searched. So a row that
    // the table already shows may be missing from the new page only because the search did not reach it. Look up such
    // rows by id.
    const doubtful = next && items.length < PAGE ? this.#newest.filter((id) => id < last && !found.has(id)) : [];
    const isGap = items.length === PAGE && !this.#rows.some(({ id }) => found.has(id));
    if (isFirst || !next || isGap || doubtful.length > CHECKS) {
      this.#rows = items;
      this.#next = next;
      this.#since = Date.now();
    } else {
      const checks = await Promise.all(doubtful.map((id) => this.#read({ id, search: undefined }, signal)));
      const gone = new Set(doubtful.filter((_, n) => checks[n].items.length === 0));
      this.#rows = [...items, ...this.#rows.filter(({ id }) => id < last && !found.has(id) && !gone.has(id))];
    }
    this.#newest = [...found];
  }

  async #renew(signal) {
    const first = this.#first();
    const limit = Math.min(PAGE, this.#visible());
    const { items } = await this.#read({ before: this.#rows[first - 1].id, limit }, signal);
    const fresh = new Map(items.map((item) => [item.id, item]));
    this.#rows = this.#rows.map((row) => fresh.get(row.id) ?? row);
  }

  /** Loads older rows while the scroll position is near the end of the loaded rows. */
  async #more(signal) {
    const isNear = () => this.#first() + this.#visible() + LATER > this.#rows.length;
    if (this.#isReading) return;
    this.#isReading = true;
    try {
      while (this.#next && isNear() && Date.now() - this.#since < TIME_LIMIT_MS) {
        const { items, next } = await this.#read({ limit: LATER, cursor: this.#next }, signal);
        this.#next = next;
        this.#rows.push(...items);
        if (items.length === LATER) this.#since = Date.now();
        this.#draw();
      }
    } finally {
      this.#isReading = false;
      this.#draw();
    }
  }

  #first() {
    let above = 0;
    for (let top = 0; above < this.#rows.length && top < this.#scrolled; above += 1) top += this.#height([this.#rows[above]]);
    return Math.max(0, above - SPARE);
  }

  #height(rows) {
    return rows.reduce((sum, { id }) => sum + (this.#heights.get(id) ?? ROW), 0);
  }

  #visible() {
    return Math.ceil((this.element.clientHeight || 800) / ROW) + 2 * SPARE;
  }

  #draw() {
    const first = Math.min(this.#first(), Math.max(0, this.#rows.length - this.#visible()));
    const shown = this.#rows.slice(first, first + this.#visible());
    this.#above.firstChild.style.height = `${this.#height(this.#rows.slice(0, first))}px`;
    this.#below.firstChild.style.height = `${this.#height(this.#rows.slice(first + shown.length))}px`;
    const wanted = shown.map((item, n) => this.#element(item, first + n + 2));
    const kept = new Set(wanted);
    for (const row of [...this.#body.children]) if (!kept.has(row)) row.remove();
    // Don't move rows that are already in position, because a moved element loses the keyboard focus.
    let place = this.#body.firstChild;
    for (const row of wanted) {
      if (row === place) place = place.nextSibling;
      else this.#body.insertBefore(row, place);
    }
    for (const row of wanted) if (row.isConnected) this.#heights.set(row.dataset.key, row.getBoundingClientRect().height);
    this.#tick();
    this.#table.setAttribute('aria-rowcount', this.#next ? -1 : this.#rows.length + 1);
    patch(this.element.lastChild, h('p', { class: 'end faint' }, this.#end()));
  }

  /** Returns an item's `<tr>`. The element is cached, and patched when the item changes. */
  #element(item, place) {
    const known = this.#made.get(item.id);
    if (known?.item === item && known.place === place) return known.row;
    const row = h(
      'tr',
      { 'data-key': item.id, 'aria-rowindex': place, onclick: open },
      this.#onSelect && h('td', { class: 'pick' }, checkbox('Select', (event) => this.#select(item.id, event))),
      this.#row(item).map((cell, n) => h('td', { class: this.#kinds[n] }, cell)),
    );
    if (known) patch(known.row, row);
    if (this.#made.size > MADE) this.#made.clear();
    this.#made.set(item.id, { item, place, row: known?.row ?? row });
    return known?.row ?? row;
  }

  /** Ticks or unticks a row. With the shift key, it does so for all rows back to the one that was clicked before. */
  #select(id, { target, shiftKey }) {
    const ids = this.#rows.map((row) => row.id);
    const ends = [id, shiftKey && ids.includes(this.#anchor) ? this.#anchor : id].map((end) => ids.indexOf(end));
    this.#anchor = id;
    this.#mark(ids.slice(Math.min(...ends), Math.max(...ends) + 1), target.checked);
  }

  #selectAll({ target }) {
    if (target.checked) this.#mark(this.#rows.map((row) => row.id), true);
    else this.unselect();
  }

  unselect() {
    this.#mark([...this.selected], false);
  }

  #mark(ids, isSelected) {
    for (const id of ids) {
      if (!isSelected) this.selected.delete(id);
      else if (this.selected.size < SELECTED) this.selected.add(id);
    }
    this.#tick();
    this.#onSelect();
  }

  /** Makes the checkboxes show the selection. */
  #tick() {
    if (!this.#onSelect) return;
    for (const row of this.#body.children) row.querySelector('input').checked = this.selected.has(row.dataset.key);
    const all = this.#table.tHead.querySelector('input');
    all.checked = this.selected.size > 0;
    all.indeterminate = all.checked && this.#rows.some(({ id }) => !this.selected.has(id));
  }

  #end() {
    if (this.#next === null)
      return this.#rows.length > 0 ? `${many(this.#rows.length, 'delivery', 'deliveries')}, no more` : this.#none();
    if (this.#isReading || Date.now() - this.#since < TIME_LIMIT_MS) return 'Searching …';
    return [
      'Older deliveries were not searched yet. ',
      h('button', { type: 'button', onclick: () => this.#goOn() }, 'Search further back'),
    ];
  }

  /** The arrow keys move from row to row. */
  #move(event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step) return;
    const links = [...this.element.querySelectorAll('tbody a')];
    const place = links.findIndex((link) => link.closest('tr').contains(document.activeElement));
    const next = links[place < 0 ? 0 : place + step];
    if (!next) return;
    event.preventDefault();
    next.focus();
  }
}
