// Creates DOM elements and updates them in place.
//
// User-supplied strings only become text nodes and attributes. Nothing in the page parses HTML, and the
// Content-Security-Policy forbids it.

/** Marks a placeholder for an element that is already in the page and has not changed. */
export const SAME = 'data-same';
/** The attributes of a field whose text the browser must not complete or correct. */
export const VERBATIM = { autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' };
const HANDLERS = ['onclick', 'oninput', 'onchange', 'onsubmit', 'onkeydown', 'ontoggle'];

/** Creates an element. Attributes that are undefined, null or false are omitted, as are such children. */
export function h(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (HANDLERS.includes(name)) element[name] = value ?? null;
    else if (value !== undefined && value !== null && value !== false) {
      element.setAttribute(name, value === true ? '' : value);
    }
  }
  const shown = children.flat(Infinity).filter(child => child !== undefined && child !== null && child !== false);
  element.append(...shown);
  return element;
}

/**
 * Replaces the children of `parent`. Elements that stay keep their focus, selection and scroll position, and `details` stay
 * open. A `data-key` identifies an element across updates.
 */
export function draw(parent, ...children) {
  patchChildren(parent, h('div', null, ...children));
}

function patch(old, next) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  if (next.hasAttribute(SAME)) return;
  for (const name of HANDLERS) if (old[name] !== next[name]) old[name] = next[name];
  for (const { name } of [...old.attributes]) {
    const isReaders = name === 'open' && old.nodeName === 'DETAILS';
    if (!next.hasAttribute(name) && !isReaders) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  patchChildren(old, next);
}

const keyOf = node => node.dataset?.key;

function patchChildren(old, next) {
  const wanted = new Set([...next.children].map(keyOf));
  const known = new Map();
  for (const child of [...old.children]) {
    const key = keyOf(child);
    if (key === undefined) continue;
    // Remove stale elements first, so that the others need not move: a moved element loses the focus.
    if (wanted.has(key)) known.set(key, child);
    else child.remove();
  }
  let at = old.firstChild;
  for (const child of [...next.childNodes]) {
    const key = keyOf(child);
    const match = key === undefined ? at : known.get(key);
    if (!match || match.nodeName !== child.nodeName || keyOf(match) !== key) {
      old.insertBefore(child, at);
      continue;
    }
    known.delete(key);
    if (match === at) at = at.nextSibling;
    else old.insertBefore(match, at);
    patch(match, child);
  }
  while (at) {
    const rest = at.nextSibling;
    at.remove();
    at = rest;
  }
}
