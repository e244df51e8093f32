// The views that create, clone and edit a token, policy or role.

import { GRANT_FIELDS, TOKEN, breadcrumb, grant, grantsOf, guarded, idOf, noSuch, readRow, titleOf, urlOf } from './acl.js';
import { fields, pointAtRule, readChoices } from './acl-fields.js';
import { ask, follow } from './api.js';
import { draw, h } from './dom.js';
import { facts, place, plain, refusal } from './words.js';

/** The fields that a form can change or that a clone inherits. */
const CONTENT = ['Name', 'Description', 'Rules', 'Datacenters', 'Local', 'ExpirationTime', 'ExpirationTTL', ...GRANT_FIELDS];

/** Unsaved drafts by their view. They survive a visit to another view, and the entry of a token after the last one has expired. */
const drafts = new Map();

const pick = (row, names) => Object.fromEntries(names.map(field => [field, row[field]]));
const differences = (a, b) => CONTENT.filter(field => JSON.stringify(a[field]) !== JSON.stringify(b[field]));

const cloneOf = (kind, row) => ({
  ...pick(row, CONTENT),
  ...kind === TOKEN ? { Description: `Copy of ${titleOf(row)}` } : { Name: `${row.Name.replace('builtin/', '')}-copy` },
});

/** Renders the fields of `latest` that differ from `base`. */
function theirChanges(base, latest) {
  const changed = differences(base, latest);
  const grants = grantsOf(latest).map((found, at) => [at > 0 && ', ', grant(found)]);
  return [
    facts([
      ...['Name', 'Description', 'Datacenters'].map(field => changed.includes(field) && [field, plain(latest[field] ?? 'all')]),
      changed.some(field => GRANT_FIELDS.includes(field)) && ['Permissions', grants.length > 0 ? grants : 'none'],
    ]),
    changed.includes('Rules') && h('pre', { tabindex: '0', 'aria-label': 'Their rules' }, latest.Rules),
  ];
}

/**
 * Edits the row `id`, or with `isNew` creates a row, which starts as a copy of `id` if that is given. `base` is the row that the
 * user started from. The API replaces whole rows, so `draft` also has the fields that the form does not show.
 */
function form(main, kind, id, isNew, title) {
  const key = `${title} ${id}`;
  const body = h('div', { class: 'sheet' });
  const problem = h('div');
  const said = h('div', { role: 'alert', tabindex: '-1', 'aria-label': 'Problems' });
  let base, draft, choices;
  let isSending = false;
  let isFinished = false;
  let isClosed = false;
  main.append(breadcrumb(kind), h('h1', null, title), problem, body);

  function edit(row, values = row) {
    base = row;
    draft = { ...values };
    const { elements, flush } = fields(kind, draft, choices);
    const onsubmit = event => { event.preventDefault(); flush(); save(); };
    draw(said);
    body.replaceChildren(h('form', { onsubmit }, elements, said,
      h('div', { class: 'buttons' },
        h('button', { class: 'primary' }, isNew ? `Create ${kind.one}` : 'Save'),
        h('a', { class: 'button', href: id ? place(kind.one, id) : place(kind.all), onclick: () => { isFinished = true; } }, 'Cancel'))));
  }

  function conflict(latest) {
    const choice = (label, values) =>
      h('button', { type: 'button', onclick: () => { edit(latest, values()); body.querySelector('input').focus(); } }, label);
    draw(said, h('div', { class: 'conflict' }, latest ? [
      h('p', null, `This ${kind.one} was changed while you were editing it. Choose a version before you save. The new values are:`),
      theirChanges(base, latest),
      h('div', { class: 'buttons' },
        choice('Take theirs', () => latest),
        choice('Keep the fields that I changed', () => ({ ...latest, ...pick(draft, differences(base, draft)) }))),
    ] : h('p', null, `This ${kind.one} no longer exists, so it cannot be saved.`)));
  }

  /** ACL writes have no check-and-set, so the row is read from the leader immediately before the write. */
  async function isUnchanged() {
    const latest = await readRow(async (url, options) => (await ask(url, options)).data, kind, id);
    if (latest?.ModifyIndex === base.ModifyIndex) return true;
    conflict(latest);
    said.focus();
    return false;
  }

  async function save() {
    if (isSending) return;
    isSending = true;
    try {
      if (!isNew && !await isUnchanged()) return;
      const { data } = await ask(isNew ? `/v1/acl/${kind.one}` : urlOf(kind, id), { method: 'PUT', body: JSON.stringify(draft) });
      isFinished = true;
      drafts.delete(key);
      if (!isClosed) location.hash = place(kind.one, idOf(data));
    } catch (error) {
      const outcome = error.status ? 'Not saved: ' : `The agent did not respond, so the ${kind.one} may not have been saved: `;
      draw(said, refusal(error, outcome), pointAtRule(body, error));
      said.scrollIntoView({ block: 'nearest' });
    } finally {
      isSending = isFinished;
    }
  }

  function show(row) {
    draw(problem);
    if (!draft) {
      if (drafts.has(key)) edit(...drafts.get(key));
      else if (row) edit(isNew && id ? cloneOf(kind, row) : row);
      else draw(body, noSuch(kind));
    }
    if (draft && isNew) stop();
    // A lagging server may return an older row, which is not a conflict.
    else if (draft && !isSending && (!row || row.ModifyIndex > base.ModifyIndex)) conflict(row);
  }

  const stop = follow(async (wait, get) => {
    choices ??= await readChoices(get);
    return id ? readRow(wait, kind, id) : {};
  }, show, { failed: error => draw(problem, refusal(error)) });
  return () => {
    stop();
    isClosed = true;
    if (!draft) return;
    if (isFinished || differences(base, draft).length === 0) drafts.delete(key);
    else drafts.set(key, [base, draft]);
  };
}

/**
 * Returns the view that creates or edits a row of one kind.
 * @param {import('./acl.js').Kind} kind
 * @param {'new' | 'edit'} action
 */
export const aclForm = (kind, action) => (main, id) => {
  const isNew = action === 'new' || !id;
  const title = `${isNew ? 'New' : 'Edit'} ${kind.one}`;
  return guarded(main, title, 'write', () => form(main, kind, id, isNew, title));
};
