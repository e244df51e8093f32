// The KV views: a tree of keys, and a single key with its value.

import { ask, connection, follow, path } from './api.js';
import { confirmed } from './dialog.js';
import { draw, h } from './dom.js';
import { editor } from './editor.js';
import { list } from './list.js';
import { command, count, facts, hidden, link, name, number, place, plain, refusal } from './words.js';
import { bytesOf, holds, isText, textOf } from './values.js';

/** Breadcrumb links to the folders above a key or folder. */
function way(item) {
  const parts = item.split('/').slice(0, item.endsWith('/') ? -2 : -1);
  const steps = parts.map((part, at) => [' / ', link('keys', `${parts.slice(0, at + 1).join('/')}/`, part)]);
  return h('p', { class: 'path' }, h('a', { href: '#/keys' }, 'Keys'), steps);
}

export function keys(main, prefix = '') {
  const isFolder = key => key.endsWith('/') && key !== prefix;
  const cells = key => [
    isFolder(key) ? link('keys', key, key.slice(prefix.length)) : link('key', key, key.slice(prefix.length) || key),
    isFolder(key) ? 'folder' : 'key',
  ];
  const table = list('Keys', [['Name'], ['Kind', 'short']], cells, key => key);
  const said = h('p', { class: 'quiet', role: 'status' });
  const empty = h('div');
  main.append(
    prefix ? way(prefix) : '',
    h('div', { class: 'bar' },
      h('h1', null, prefix ? name(prefix) : 'Keys'),
      h('a', { class: 'button', href: place('new-key', prefix) }, 'New key')),
    said, empty, table.table);
  const stop = follow(wait => wait(`${path`/v1/kv/${prefix}`}?keys&separator=/`, { missing: [] }), found => {
    table.table.hidden = found.length === 0;
    draw(said, found.length > 0 && count(found.length, 'entry', 'entries'));
    draw(empty, found.length === 0 && (connection.hides ? hidden('keys') : h('section', { class: 'beginning' },
      h('h2', null, prefix ? 'This folder is empty' : 'There are no keys yet'),
      h('p', null, 'Keys hold settings and locks that all machines share. To create one from a terminal:'),
      command('corediscover kv put app/mode on'))));
    table.show(found);
  }, { failed: error => draw(empty, refusal(error)) });
  return () => { stop(); table.close(); };
}

/** Unsaved drafts of new keys, by folder. They survive the reload of the view after a token is entered. */
const begun = new Map();

export function newKey(main, prefix = '') {
  const draft = begun.get(prefix);
  let isSaved = false;
  const said = h('p', { role: 'alert', class: 'error' });
  const field = h('input', {
    id: 'name',
    value: draft?.name ?? prefix,
    required: true,
    autocomplete: 'off',
    autocapitalize: 'off',
    spellcheck: 'false',
  });
  const { form, text } = editor(new Uint8Array(), async bytes => {
    const key = field.value;
    try {
      const { data: isNew } = await ask(`${path`/v1/kv/${key}`}?cas=0`, { method: 'PUT', body: bytes });
      isSaved = isNew;
      if (isNew) location.hash = place('key', key);
      else draw(said, 'A key with this name already exists: ', link('key', key));
    } catch (error) {
      draw(said, error.message);
    }
  }, draft?.text);
  form.prepend(h('label', { for: 'name' }, 'Name'), field);
  main.append(way(prefix), h('h1', null, 'New key'), form, said);
  return () => { begun.set(prefix, isSaved ? undefined : { name: field.value, text: text() }); };
}

/** Unsaved drafts of existing keys, by key, kept when the user leaves the view. */
const drafts = new Map();

/**
 * The view of one key. `base` is the entry being edited. A save succeeds only if `base` is still the latest entry.
 */
export function key(main, item) {
  const head = h('div');
  const body = h('div');
  const said = h('div', { role: 'status' });
  const end = h('p');
  main.append(way(item), h('div', { class: 'bar' }, h('h1', null, name(item)), end), head, body, said);
  let base, latest, field;
  /** Set during a save, so that the change from that save is not reported as a conflict. */
  let isSending = false;
  const isEdited = () => field?.isEdited() ?? false;
  const failed = what => error => draw(said, refusal(error, what));

  function show(entry, text) {
    base = entry;
    draw(said);
    const bytes = bytesOf(entry);
    field = isText(bytes) ? editor(bytes, write, text) : undefined;
    // Download from a blob, because a link to the API would not carry the token.
    const save = event => { event.currentTarget.href = URL.createObjectURL(new Blob([bytes])); };
    body.replaceChildren(field?.form ?? h('p', null, `${count(bytes.length, 'byte')} of binary data. `,
      h('a', { href: '#', download: 'value', onclick: save }, 'Save as a file')));
  }

  /** Resolves to whether the value was written. */
  async function write(bytes) {
    const url = path`/v1/kv/${item}`;
    isSending = true;
    try {
      const { data: isWritten } = await ask(`${url}?cas=${base.ModifyIndex}&flags=${base.Flags}`, { method: 'PUT', body: bytes });
      [latest] = (await ask(url, { missing: [] })).data;
      // Another client may have written right after this save.
      const isThere = isWritten && latest !== undefined && holds(latest, bytes);
      if (isThere) {
        base = latest;
        // The user may have left the view in the meantime.
        if (drafts.has(item)) drafts.get(item).base = latest;
        draw(said, h('p', { class: 'done' }, 'Saved.'));
      } else conflict();
      return isThere;
    } catch (error) {
      failed('Not saved: ')(error);
      return false;
    } finally {
      isSending = false;
      showChange(latest);
    }
  }

  function conflict() {
    // The button disappears with the notice, so move the focus back to the text field.
    const done = take => () => { take(); draw(said); field?.focus(); };
    const choice = (label, take) => h('button', { type: 'button', onclick: done(take) }, label);
    const keep = (label, entry) => choice(label, () => { base = entry; });
    if (!latest) {
      draw(said, h('div', { class: 'conflict' }, h('p', null, 'This key was deleted while you were editing it.'),
        keep('Keep mine and recreate on save', { ...base, ModifyIndex: 0 })));
      return;
    }
    const bytes = bytesOf(latest);
    draw(said, h('div', { class: 'conflict' },
      h('p', null, 'This key was changed while you were editing it. The current value is:'),
      h('pre', { tabindex: '0', 'aria-label': 'Their value' },
        isText(bytes) ? textOf(bytes).text : `${count(bytes.length, 'byte')} of binary data`),
      h('div', { class: 'buttons' },
        choice('Take theirs', () => show(latest)),
        keep('Keep mine and overwrite on save', latest))));
  }

  async function remove() {
    if (!await confirmed(`Delete ${plain(item)}?`, 'Its value will be lost.', 'Delete')) return;
    try {
      const { data: isDone } = await ask(`${path`/v1/kv/${item}`}?cas=${latest.ModifyIndex}`, { method: 'DELETE' });
      if (isDone) location.hash = place('keys', item.slice(0, item.lastIndexOf('/') + 1));
      else draw(said, h('p', { class: 'error' }, 'Not deleted: the key has just been changed.'));
    } catch (error) {
      failed('Not deleted: ')(error);
    }
  }

  function showChange(entry) {
    // A lagging server may still return the value from before the last write.
    if (entry && base && entry.CreateIndex === base.CreateIndex && entry.ModifyIndex < base.ModifyIndex) return;
    latest = entry;
    if (isSending) return;
    if (!base && drafts.has(item)) {
      const draft = drafts.get(item);
      drafts.delete(item);
      show(draft.base, draft.text);
    }
    // No entry has index 0. `base` uses 0 when the next save should recreate the key.
    if ((entry?.ModifyIndex ?? 0) !== (base?.ModifyIndex ?? 0)) {
      // If the response to a save was lost, the new value is the user's own text and not a conflict.
      if (isEdited() && !(entry && holds(entry, field.bytes()))) conflict();
      else if (entry) show(entry);
      else base = undefined;
    }
    if (!base) draw(body, h('p', null, 'There is no such key. ', h('a', { href: place('new-key', item) }, 'Create it')));
    draw(head, entry && facts([
      ['Locked by', entry.Session && ['the session ', link('sessions', entry.Session)]],
      ['Flags', entry.Flags > 0 && String(entry.Flags)],
      ['Last change', `index ${number(entry.ModifyIndex)}`],
    ]));
    draw(end, entry && h('button', { type: 'button', class: 'danger', onclick: remove }, 'Delete…'));
  }

  const stop = follow(async wait => (await wait(path`/v1/kv/${item}`, { missing: [] }))[0], showChange,
    { failed: error => draw(head, refusal(error)) });
  return () => {
    stop();
    if (isEdited()) drafts.set(item, { base, text: field.text() });
  };
}
