// The links of the navigation: every place, the pages in use inside the current one, and any page that needs a person.
import { mayOpen } from './access.js';
import { h } from './dom.js';
import { pages } from './pages.js';
import { to } from './route.js';
import { isInUse, needsPerson } from './usage.js';

/**
 * The place that a page is in. A tenant has only one.
 *
 * @type {(name: string) => string}
 */
function placeOf(name) {
  const under = pages[name]?.under;
  if (under === undefined) return name;
  return mayOpen(under) ? placeOf(under) : 'deliveries';
}

/**
 * The pages that share a place with this one.
 *
 * @param {string} name
 */
export function neighbours(name) {
  return Object.keys(pages).filter((other) => pages[other].title && mayOpen(other) && placeOf(other) === placeOf(name));
}

/** @param {string} current */
export function links(current) {
  const here = pages[current]?.title ? current : pages[current]?.under;
  /** @type {(name: string) => boolean} */
  const isPlace = (name) => placeOf(name) === name;
  /** @type {(name: string) => boolean} */
  const isShown = (name) => isPlace(name) || name === here || needsPerson(name) || (placeOf(name) === placeOf(current) && isInUse(name));
  /** @type {(name: string) => Element} */
  const link = (name) =>
    h(
      'a',
      {
        href: to(name),
        class: isPlace(name) ? 'place' : 'inside',
        title: needsPerson(name) && 'Needs attention',
        'aria-current': name === here && 'page',
        'data-key': to(name),
      },
      pages[name].title,
    );
  return Object.keys(pages).filter(isPlace).flatMap(neighbours).filter(isShown).map(link);
}
