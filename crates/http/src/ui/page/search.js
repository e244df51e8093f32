// The search field, and the filters of a list.

import { draw, h } from './dom.js';
import { number, place } from './words.js';

/** `label` is for screen readers. `changed` is called with the text on every keystroke. */
export const search = (label, placeholder, text, changed) =>
  h('label', { class: 'find' },
    h('span', { class: 'unseen' }, label),
    h('input', {
      type: 'search',
      value: text,
      placeholder,
      autocomplete: 'off',
      spellcheck: 'false',
      oninput: event => changed(event.target.value),
    }));

/** A form for search fields that is never submitted. */
export const searchBar = (...fields) =>
  h('form', { class: 'bar', role: 'search', onsubmit: event => event.preventDefault() }, fields);

/**
 * A search field and a row of choices for the list in `view`. Both are kept in the URL's `query`, the choice as `parameter`.
 * `fields` names what is searched, and `changed` is called after each change. `isPrivate` keeps the search text out of the URL.
 */
export function filters(view, query, parameter, fields, changed, { isPrivate = false } = {}) {
  const bar = searchBar();
  const value = key => query.get(key) ?? '';
  function set(key, text) {
    query.set(key, text);
    history.replaceState(null, '', place(view, undefined, { ...Object.fromEntries(query), ...isPrivate && { find: '' } }));
    changed();
  }
  const option = ([choice, label, amount]) => h('label', null,
    h('input', {
      type: 'radio', name: parameter, value: choice, checked: value(parameter) === choice, onchange: () => set(parameter, choice),
    }),
    h('span', null, label, ' ', h('b', null, number(amount))));
  return {
    bar,
    get choice() { return value(parameter); },
    /** Whether any of `texts` contains the search text. */
    matches(texts) {
      const wanted = value('find').trim().toLowerCase();
      return texts.some(text => text.toLowerCase().includes(wanted));
    },
    /** `choices` are `[value, label, amount]` triples. */
    show(choices) {
      draw(bar,
        search(`Find ${view} by ${fields}`, fields[0].toUpperCase() + fields.slice(1), value('find'), text => set('find', text)),
        h('fieldset', null, h('legend', { class: 'unseen' }, 'Show'), choices.map(option)));
    },
  };
}
