// Long lists: a virtualized table, of which only the visible rows are in the DOM, and a list that starts short.

import { SAME, draw, h } from './dom.js';
import { number } from './words.js';

/** Extra rows rendered above and below the viewport, for fast scrolling and the Tab key. */
const SPARE = 20;
/** The assumed row height until the first row is measured. */
const HEIGHT = 32;

/**
 * `columns` are `[title, class]` pairs. `cells(item)` returns a row's content; the arrow keys focus its first link.
 * `key(item)` identifies an item. All rows have the same height.
 */
export function list(label, columns, cells, key) {
  let items = [];
  let height = HEIGHT;
  /** The range of rendered rows, and their items by position. */
  let first = 0;
  let end = 0;
  let drawn = new Map();
  const body = h('tbody', { onkeydown: move });
  const head = columns.map(([title, kind]) => h('th', { scope: 'col', class: kind }, title));
  const table = h('table', { class: 'list', 'aria-label': label, tabindex: '-1' },
    h('thead', null, h('tr', { 'aria-rowindex': '1' }, head)), body);

  function row(item, at) {
    const id = `=${key(item)}`;
    if (drawn.get(at) === item) return h('tr', { 'data-key': id, [SAME]: true });
    const content = cells(item);
    return h('tr', { 'data-key': id, 'aria-rowindex': at + 2 },
      columns.map(([, kind], at) => (at === 0
        ? h('th', { class: kind, scope: 'row' }, content[at])
        : h('td', { class: kind }, content[at]))));
  }

  /** The range of visible rows, with `spare` more on each side. */
  function sight(spare) {
    const top = Math.floor(-body.getBoundingClientRect().top / height);
    const from = Math.max(0, Math.min(top, items.length) - spare);
    return [from, Math.min(items.length, Math.max(top, 0) + Math.ceil(innerHeight / height) + spare)];
  }

  function render() {
    if (!table.isConnected) return;
    [first, end] = sight(SPARE);
    const shown = items.slice(first, end);
    const focused = body.contains(document.activeElement);
    // Spacer rows take the place of the rows that are not rendered.
    const space = name => h('tr', { 'data-key': name, 'aria-hidden': 'true' }, h('td'));
    draw(body, space('above'), shown.map((item, at) => row(item, first + at)), space('below'));
    drawn = new Map(shown.map((item, at) => [first + at, item]));
    body.firstChild.firstChild.style.height = `${first * height}px`;
    body.lastChild.firstChild.style.height = `${(items.length - end) * height}px`;
    if (focused && !body.contains(document.activeElement)) table.focus({ preventScroll: true });
    const measured = body.children[1]?.getBoundingClientRect().height;
    if (shown.length > 0 && measured > 0 && Math.abs(measured - height) > 0.01) {
      height = measured;
      render();
    }
  }

  function move(event) {
    const from = event.target.closest('tr');
    if (!from || event.altKey || event.ctrlKey || event.metaKey) return;
    const at = Number(from.getAttribute('aria-rowindex')) - 2;
    const to = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: items.length - 1 }[event.key];
    if (to === undefined || to < 0 || to >= items.length) return;
    event.preventDefault();
    const find = () => body.querySelector(`tr[aria-rowindex="${to + 2}"] a`);
    if (!find()) {
      scrollTo({ top: scrollY + body.getBoundingClientRect().top + to * height - innerHeight / 2 });
      render();
    }
    find()?.focus();
  }

  let asked = false;
  const soon = () => {
    if (asked) return;
    asked = true;
    requestAnimationFrame(() => {
      asked = false;
      const [from, to] = sight(SPARE / 2);
      if (from < first || to > end) render();
    });
  };
  addEventListener('scroll', soon, { passive: true });
  addEventListener('resize', soon);

  return {
    table,
    show(next) {
      items = next;
      table.setAttribute('aria-rowcount', items.length + 1);
      render();
    },
    close() {
      removeEventListener('scroll', soon);
      removeEventListener('resize', soon);
    },
  };
}

/**
 * Returns a function that renders a list of class `kind` with its first `limit` items, and a button for the rest. It is for
 * items of different heights, which cannot be virtualized. `redraw` is called when the button is pressed.
 */
export function shortened(redraw, limit = 100) {
  let isWhole = false;
  const onclick = () => { isWhole = !isWhole; redraw(); };
  return (kind, items, render) => [
    h('ul', { class: kind }, (isWhole ? items : items.slice(0, limit)).map(item => render(item))),
    items.length > limit && h('p', null,
      h('button', { type: 'button', onclick }, isWhole ? `Show the first ${limit}` : `Show all ${number(items.length)}`)),
  ];
}
