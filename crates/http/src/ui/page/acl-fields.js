// The fields of the forms for tokens, policies and roles. Each field writes to a draft, and only when the user changes it.

import { POLICY, TOKEN, grant, grantsOf, idOf, isBuiltIn } from './acl.js';
import { datacenter as displayed } from './api.js';
import { VERBATIM, draw, h } from './dom.js';
import { plain } from './words.js';

/**
 * The things that a token or role can refer to.
 * @typedef {object} Choices
 * @property {import('./acl.js').Row[]} policies
 * @property {import('./acl.js').Row[]} roles
 * @property {{ TemplateName: string, Schema: string }[]} templates
 * @property {string} datacenter
 */

const LIFETIMES = [['', 'never'], ['15m', 'in 15 minutes'], ['1h', 'in 1 hour'], ['8h', 'in 8 hours'], ['24h', 'in 24 hours']];
const EXAMPLE = 'key_prefix "app/" {\n  policy = "write"\n}';

/** @returns {Promise<Choices>} */
export async function readChoices(get) {
  const [policies, roles, templates, [own]] = await Promise.all(
    ['/v1/acl/policies', '/v1/acl/roles', '/v1/acl/templated-policies', '/v1/catalog/datacenters'].map(url => get(url)));
  return { policies, roles, templates: Object.values(templates), datacenter: displayed.selected || own };
}

function labelled(label, control, help) {
  if (help) control.setAttribute('aria-describedby', `${control.id}-help`);
  return [h('label', { for: control.id }, label), control, help && h('p', { class: 'quiet help', id: `${control.id}-help` }, help)];
}

const textInput = (draft, field, attributes) => h('input',
  { id: field.toLowerCase(), value: draft[field], oninput: event => { draft[field] = event.target.value; }, ...attributes });

function policyFields(draft) {
  const readonly = isBuiltIn(draft);
  const rules = h('textarea',
    { id: 'rules', rows: 14, placeholder: EXAMPLE, readonly, ...VERBATIM, oninput: () => { draft.Rules = rules.value; } });
  rules.value = draft.Rules ?? '';
  const datacenters = h('input', {
    id: 'datacenters', value: draft.Datacenters?.join(', '), placeholder: 'all', readonly, ...VERBATIM,
    oninput: () => { draft.Datacenters = datacenters.value.split(/[\s,]+/).filter(Boolean); },
  });
  return [
    labelled('Datacenters', datacenters),
    labelled('Rules', rules, readonly ? 'The rules of a built-in policy cannot be changed.' : 'Write the rules in HCL or JSON.'),
  ];
}

function lifetimeField(draft) {
  // By default, a clone does not outlive its original.
  const inherited = draft.ExpirationTime;
  const choices = inherited ? [[inherited, 'with the original token'], ...LIFETIMES] : LIFETIMES;
  const oninput = ({ target: { value } }) => {
    draft.ExpirationTime = value === inherited ? value : undefined;
    draft.ExpirationTTL = value && value !== inherited ? value : undefined;
  };
  const options = choices.map(([value, label]) => h('option', { value, selected: value === draft.ExpirationTTL }, label));
  return labelled('Expires', h('select', { id: 'lifetime', oninput }, options), 'This cannot be changed later.');
}

/** Lists the kinds of entries that can be added. `make(name)` builds an entry for `field`. */
function additions(kind, { policies, roles, templates, datacenter }) {
  // The agent resolves a name that is not in the list, or rejects it.
  const linkTo = known => ({ known, make: Name => ({ ID: known.find(row => row.Name === Name)?.ID, Name }) });
  return [
    { label: 'Policy', field: 'Policies', ...linkTo(policies) },
    kind === TOKEN && { label: 'Role', field: 'Roles', ...linkTo(roles) },
    { label: 'Service identity', field: 'ServiceIdentities', make: ServiceName => ({ ServiceName }) },
    { label: 'Node identity', field: 'NodeIdentities', make: NodeName => ({ NodeName, Datacenter: datacenter }) },
    ...templates.map(({ TemplateName, Schema }) => ({
      label: TemplateName,
      field: 'TemplatedPolicies',
      isNameless: !Schema,
      make: name => ({ TemplateName, TemplateVariables: Schema ? { name } : undefined }),
    })),
  ].filter(Boolean);
}

function grantsField(kind, draft, choices) {
  const kinds = additions(kind, choices);
  const entries = h('ul', { class: 'entries' });
  const suggestions = h('datalist', { id: 'suggestions' });
  const choice = h('select', { id: 'grant-kind', 'aria-label': 'Kind of permission', oninput: suggest },
    kinds.map(({ label }) => h('option', null, label)));
  const input = h('input', {
    id: 'grant', list: 'suggestions', placeholder: 'name', ...VERBATIM,
    onkeydown: event => {
      if (event.key !== 'Enter') return;
      event.preventDefault();
      add();
    },
  });

  function suggest() {
    const { known = [], isNameless = false } = kinds[choice.selectedIndex];
    input.disabled = isNameless;
    draw(suggestions, known.map(row => row.Name).sort().map(value => h('option', { value })));
  }

  function add() {
    const { field, make, isNameless } = kinds[choice.selectedIndex];
    if (!isNameless && !input.value.trim()) return;
    const entry = make(input.value.trim());
    const present = draft[field] ?? [];
    if (!present.some(other => JSON.stringify(other) === JSON.stringify(entry))) draft[field] = [...present, entry];
    input.value = '';
    // Otherwise saving would add the entry again after the user has removed it.
    if (isNameless) choice.selectedIndex = 0;
    suggest();
    render();
  }

  function remove({ field, entry }) {
    draft[field] = draft[field].filter(other => other !== entry);
    render();
    choice.focus();
  }

  function render() {
    draw(entries, grantsOf(draft).map(found => h('li', null, grant(found),
      h('button', { type: 'button', 'aria-label': `Remove ${found.label} ${plain(found.text)}`, onclick: () => remove(found) }, 'Remove'))));
  }

  suggest();
  render();
  const adder = h('div', { class: 'bar fields' }, choice, input, suggestions, h('button', { type: 'button', onclick: add }, 'Add'));
  return { elements: [h('label', { for: 'grant' }, 'Permissions'), entries, adder], add };
}

/**
 * Creates the fields for `draft`. `flush` adds an entry that the user has typed without pressing “Add”.
 * @param {import('./acl.js').Kind} kind
 * @param {import('./acl.js').Row} draft
 * @param {Choices} choices
 */
export function fields(kind, draft, choices) {
  const grants = kind === POLICY ? undefined : grantsField(kind, draft, choices);
  return {
    elements: [
      kind !== TOKEN
        && labelled('Name', textInput(draft, 'Name', { required: true, ...VERBATIM }), 'Use letters, digits, hyphens and underscores.'),
      labelled('Description', textInput(draft, 'Description', { autocomplete: 'off' })),
      kind === TOKEN && !idOf(draft) && lifetimeField(draft),
      grants?.elements ?? policyFields(draft),
    ],
    flush: () => grants?.add(),
  };
}

/** If `error` names a line of the rules in `form`, selects that line and returns a quotation of it. */
export function pointAtRule(form, error) {
  const rules = form.querySelector('#rules');
  const line = Number(/^Failed to parse ACL rules: .*?line (\d+)/.exec(error.message)?.[1]);
  const lines = rules?.value.split('\n');
  const text = lines?.[line - 1];
  if (text === undefined) return undefined;
  const start = lines.slice(0, line - 1).reduce((sum, before) => sum + before.length + 1, 0);
  rules.focus();
  rules.setSelectionRange(start, start + text.length);
  rules.scrollTop = rules.scrollHeight * (line - 1) / lines.length - rules.clientHeight / 2;
  return h('pre', null, h('span', { class: 'quiet' }, `${line}  `), text);
}
