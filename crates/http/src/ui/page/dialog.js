// Modal dialogs: confirmation of irreversible changes, and entry of a secret.

import { h } from './dom.js';

/** Shows a dialog with `field` and the button `yes`. Resolves to whether `yes` was chosen. Escape cancels. */
function shown(question, detail, field, yes) {
  return new Promise(done => {
    const choose = event => { event.preventDefault(); dialog.close('yes'); };
    const dialog = h('dialog', { 'aria-labelledby': 'question' },
      h('form', { onsubmit: choose },
        h('h2', { id: 'question' }, question),
        h('p', null, detail),
        field,
        h('div', { class: 'buttons' }, h('button', { type: 'button', onclick: () => dialog.close('') }, 'Cancel'), yes)));
    dialog.addEventListener('close', () => {
      dialog.remove();
      done(dialog.returnValue === 'yes');
    });
    document.body.append(dialog);
    dialog.showModal();
  });
}

/** Asks for confirmation. Resolves to whether `yes` was chosen. */
export const confirmed = (question, detail, yes) => shown(question, detail, null, h('button', { class: 'danger' }, yes));

/** Prompts for a secret. Resolves to it, or to `undefined` if cancelled. */
export async function secret(question, detail, yes) {
  const field = h('input', { type: 'password', autocomplete: 'off', 'aria-label': question });
  return await shown(question, detail, field, h('button', { class: 'primary' }, yes)) ? field.value : undefined;
}
