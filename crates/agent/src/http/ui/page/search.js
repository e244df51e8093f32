// The search field.

import { h } from './dom.js';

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
