// The health of checks, instances and services. All views use these rules, so that their counts agree.

import { h } from './dom.js';
import { count, link, name, number, output, plain, state } from './words.js';

const RANK = ['critical', 'maintenance', 'warning', 'passing', 'quiet'];
/** The length of a check's output in a table cell, which shows one line. */
const BRIEF_LENGTH = 300;
/** The target with which a network check's output begins. In a table cell, it would leave no room for the result. */
const TARGET = /^(HTTP [A-Z]+ \S+: |[A-Z][a-z]+ "http\S+": )?(dial tcp \S+: (connect: )?)?/;

/** Compares two states, for sorting with the worst first. */
export const byState = (a, b) => RANK.indexOf(a) - RANK.indexOf(b);

/** The catalog ignores the case of node and service names. */
export const keyOf = text => text.toLowerCase();

/** Whether a check belongs to the machine itself. Such a check also counts for each instance on the machine. */
export const ofMachine = check => !check.ServiceID;

const isMaintenance = ({ CheckID }) => CheckID === '_node_maintenance' || CheckID.startsWith('_service_maintenance:');

/** The worst state of some checks. Maintenance is a critical check, but is reported by name. */
export function worst(list) {
  if (list.some(isMaintenance)) return 'maintenance';
  return ['critical', 'warning'].find(status => list.some(check => check.Status === status)) ?? 'passing';
}

/** Sorts a list with the worst state first. `checksOf` returns the checks of an item. */
export function worstFirst(list, checksOf) {
  const groups = Map.groupBy(list, item => worst(checksOf(item)));
  return RANK.flatMap(kind => groups.get(kind) ?? []);
}

/** A service is down if all its instances are critical, and degraded if some are not passing. */
export function healthOf({ InstanceCount, InstancesPassing, InstancesWarning }) {
  if (InstancesPassing === InstanceCount) return 'passing';
  return InstancesPassing + InstancesWarning === 0 ? 'critical' : 'warning';
}

/** Reads all failing checks, worst first. Machines' own checks lead, because they often cause the other failures. */
export async function failingChecks(get) {
  const lists = await Promise.all([get('/v1/health/state/critical'), get('/v1/health/state/warning')]);
  return worstFirst(lists.flat().sort((a, b) => ofMachine(b) - ofMachine(a)), check => [check]);
}

/** Explains why a failing check has no output. */
const silence = check => (check.Type === 'ttl' ? 'No program has sent output for this check.' : 'This check has no output yet.');

/** Renders a check with its notes and output. `withPlace` adds links to its service and machine. */
export function checkItem(check, withPlace) {
  const kind = worst([check]);
  const isSilent = !check.Output && (kind === 'critical' || kind === 'warning');
  return h('li', { 'data-key': `${check.Node} ${check.CheckID}` },
    state(kind), ' ',
    withPlace && [!ofMachine(check) && [link('service', check.ServiceName), ' on '], link('machine', check.Node), ': '],
    name(check.Name || check.CheckID),
    check.Type && kind !== 'maintenance'
      && h('span', { class: 'quiet' }, ` ${check.Type}${check.Interval ? ` every ${check.Interval}` : ''}`),
    check.Notes && h('p', { class: 'quiet said' }, check.Notes),
    check.Output && output(check.Output),
    isSilent && h('p', { class: 'quiet said' }, silence(check)));
}

/** Renders failing checks, and passing checks in a collapsed section. */
export function checks(list) {
  const failing = worstFirst(list.filter(({ Status }) => Status !== 'passing'), check => [check]);
  const passing = list.filter(({ Status }) => Status === 'passing');
  return [
    failing.length > 0 && h('ul', { class: 'checks' }, failing.map(check => checkItem(check))),
    passing.length > 0 && h('details', { class: 'checks' },
      h('summary', null, state('passing', `${count(passing.length, 'check')} ${passing.length === 1 ? 'passes' : 'pass'}`)),
      h('ul', null, passing.map(check => checkItem(check)))),
  ];
}

/** Renders the first of some failing checks with its output, for a table cell. `label` may return a name to put before it. */
export function brief(failing, label) {
  const [check] = failing;
  if (!check) return null;
  const text = plain((check.Output.trim() || check.Notes || silence(check)).slice(0, BRIEF_LENGTH).replace(/\s+/g, ' ').trim());
  const result = text.replace(TARGET, '').replace(/ Output:$/, '');
  return h('span', { class: 'brief', title: text },
    h('span', null, label(check) && [name(label(check)), ': '],
      h('span', { class: 'quiet' }, isMaintenance(check) ? `maintenance: ${text}` : result)),
    failing.length > 1 && h('span', { class: 'tag' }, `+${number(failing.length - 1)}`));
}
