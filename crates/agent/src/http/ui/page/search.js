// A field in which people type what they look for.

import { h } from './dom.js';

/** `label` is for screen readers; `changed` gets the text with every letter. */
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

/** A bar for such fields, which sends nothing. */
export const searchBar = (...fields) =>
  h('form', { class: 'bar', role: 'search', onsubmit: event => event.preventDefault() }, fields);
