// The editor for a KV value.

import { draw, h } from './dom.js';
import { isJson, textOf, toBytes } from './values.js';

const ROWS_MIN = 6;
const ROWS_MAX = 24;

/**
 * Creates a form for a value. `write(bytes)` sends it and resolves to whether it was written. `text` is an optional
 * unsaved draft.
 */
export function editor(value, write, text) {
  const { text: read, end } = textOf(value);
  let saved = read;
  const rows = Math.min(ROWS_MAX, Math.max(ROWS_MIN, read.split('\n').length + 1));
  const hint = h('p', { class: 'hint', id: 'hint', role: 'status' });
  const field = h('textarea', {
    id: 'value',
    rows,
    spellcheck: 'false',
    autocomplete: 'off',
    autocapitalize: 'off',
    'aria-describedby': 'hint',
    oninput: check,
  });
  field.value = text ?? read;

  function check() {
    draw(hint, isJson(saved) && !isJson(field.value) && 'The value is no longer valid JSON.');
  }

  const form = h('form', {
    onsubmit: async event => {
      event.preventDefault();
      const written = field.value;
      if (await write(toBytes(written, end))) saved = written;
      check();
    },
  },
  h('label', { for: 'value' }, 'Value'), field, hint,
  h('div', { class: 'buttons' }, h('button', { class: 'primary' }, 'Save')));
  check();
  return {
    form,
    focus: () => field.focus(),
    text: () => field.value,
    bytes: () => toBytes(field.value, end),
    isEdited: () => field.value !== saved,
  };
}
