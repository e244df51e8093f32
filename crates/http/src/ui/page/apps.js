// The applications view: the services that `corediscover deploy` runs, their health, restarts and jobs, and the recent deployments.

import { connection, follow } from './api.js';
import { BACKUPS_PATH, BACKUPS_POLL_MS, factOfBackups } from './backups.js';
import { draw, h } from './dom.js';
import { byState } from './health.js';
import { SCHEDULED, factsOfRuns, runsIn, stateOfRuns } from './jobs.js';
import { shortened } from './list.js';
import { cause, rowsOf } from './units.js';
import { bytesOf } from './values.js';
import { clock, command, day, facts, hidden, link, name, number, share, state } from './words.js';

// The prefix and the format are defined in the `record.rs` of the `apps` crate, and the unit names in `application.rs`.
const PREFIX = 'corediscover/apps/';
const FORMAT = 2;
const UNIT = /^app\.([^.@]*)\.([^@]*)@(.*)\.service$/;
const REPLICA = /^(?!job-|run-)(?:(.*)-)?\d+$/;
// This string is defined in `detail.rs`.
const RESTARTED = /^it has restarted (\d+) times? /;
// This string is defined in `handover.rs`.
const RESPREAD = 'it has more replicas of the service than another machine';
const ANY_MACHINE = 'ANY-MACHINE';
const REPLICAS_SHOWN = 5;
const OUTCOMES = new Map([
  ['succeeded', ['passing', 'succeeded']],
  ['failed', ['critical', 'failed']],
  ['rolled-back', ['critical', 'rolled back']],
  ['unfinished', ['warning', 'unfinished']],
]);

// Anyone with write access to the KV store can change a record, so every field is converted to its expected type.
const textIn = value => (typeof value === 'string' ? value : '');
const listIn = value => (Array.isArray(value) ? value : []);
const numberIn = value => (Number.isSafeInteger(value) ? value : 0);

const serviceIn = service => ({
  version: textIn(service?.Version),
  image: textIn(service?.Image),
  replicas: numberIn(service?.Replicas),
  isJob: service?.IsJob === true,
  schedule: textIn(service?.Schedule),
  endpoints: listIn(service?.Endpoints).map(textIn).filter(Boolean),
});

const revisionIn = revision => ({
  number: numberIn(revision?.Number),
  time: numberIn(revision?.Time),
  action: textIn(revision?.Action),
  outcome: textIn(revision?.Outcome) || 'unfinished',
  reason: textIn(revision?.Reason),
  finishedJobs: listIn(revision?.FinishedJobs),
  services: new Map(Object.entries(revision?.Services ?? {}).map(([id, service]) => [id, serviceIn(service)])),
});

/** Decodes a KV entry to `{ revisions, problem }`. The newest revision comes first. */
function recordOf(entry) {
  try {
    const { format, Revisions } = JSON.parse(new TextDecoder().decode(bytesOf(entry)));
    if (format <= FORMAT) return { revisions: listIn(Revisions).map(revisionIn).reverse() };
    return { revisions: [], problem: 'has a format that this release cannot read' };
  } catch {
    return { revisions: [], problem: 'is not a valid deployment record' };
  }
}

/** Whether the old copy keeps serving while the replica spreads to another machine. Such a move is not a problem. */
function isSpreading(unit, machines) {
  const move = unit.Moves.at(-1);
  const copy = move?.Reason === RESPREAD ? unit.Copies[move.From] : undefined;
  return copy?.Role === 'outgoing' && copy.State.Health === 'ready' && machines[move.From].Presence === 'online';
}

/** One row for each copy of a replica or job that is meant to run. Inactive units only store versions. */
function copiesOf(overview) {
  return Object.entries(overview.Units).flatMap(([id, unit]) => {
    const [, app, service, instance = ''] = UNIT.exec(id) ?? [];
    const [replica, isJob] = [REPLICA.exec(instance), instance.startsWith('job-')];
    if (unit.Desired !== 'launched' || !(replica || isJob)) return [];
    const excluded = Object.entries(unit.Excluded ?? {}).map(([node, reason]) => `${node}: ${reason}`).join('; ');
    const role = isSpreading(unit, overview.Machines) ? 'outgoing' : 'current';
    const current = rowsOf(id, overview).filter(row => unit.Copies[row.node]?.Role === role);
    // As in the scheduler's own count, a replica without a current copy is one replica that is not ready.
    const unplaced = { id, state: ['critical', 'not placed'], detail: excluded && `no machine can run it: ${excluded}` };
    return (current.length > 0 ? current : [unplaced]).map(row => {
      const isReady = unit.Copies[row.node]?.State.Health === 'ready' && overview.Machines[row.node].Presence === 'online';
      const [detail, isScheduled] = [textIn(row.detail), instance === SCHEDULED];
      const word = isReady && ((isJob && 'finished') || (isScheduled && 'timer set'));
      const shown = word ? ['passing', word] : row.state ?? ['warning', 'unknown'];
      // Only a ready copy reports its runs or its restarts. Any other one reports its problem.
      const runs = isScheduled && isReady ? runsIn(detail) : undefined;
      const restarts = isReady ? Number(RESTARTED.exec(detail)?.[1] ?? 0) : undefined;
      return { ...row, state: shown, detail, app, service, instance, version: replica?.[1], isJob, isScheduled, isReady, runs, restarts };
    });
  });
}

/** Summarizes a service's replicas. `copies` is undefined if the scheduler's state could not be read. */
function healthOf(service, copies) {
  if (service?.isJob || copies?.some(copy => copy.isJob)) return ['quiet', 'job'];
  if (!copies) return ['quiet', 'unknown'];
  if (copies.length === 1 && copies[0].runs) return stateOfRuns(copies[0].runs);
  if (copies.length === 0) return service.replicas === 0 ? ['quiet', 'no replicas'] : ['warning', 'not running'];
  const ready = copies.filter(copy => copy.isReady).length;
  if (ready === 0) return ['critical', 'down'];
  return ready < copies.length ? ['warning', 'degraded'] : ['passing', 'healthy'];
}

const joined = texts => texts.length > 0 && texts.map((text, at) => [at > 0 && ', ', name(text)]);

const copyItem = copy => h('li', null, state(...copy.state), ' ', link('unit', copy.id, `${copy.service}@${copy.instance}`),
  copy.node && [' on ', link('machine', copy.node)], (copy.state[0] !== 'passing' || copy.restarts > 0) && copy.detail && cause(copy.detail));

/** The restarts of the ready replicas since their machines booted. */
function restartsOf(replicas) {
  const counts = replicas.map(copy => copy.restarts).filter(count => count !== undefined);
  const total = number(counts.reduce((sum, count) => sum + count, 0));
  return counts.length > 0 && (counts.length < replicas.length ? `${total} among the ready replicas` : total);
}

/** The name-value pairs of a scheduled job, or of one that runs in each deployment. */
function factsOfJob(id, service, revisions, copies = []) {
  const runs = copies.find(copy => copy.runs)?.runs;
  const finished = service?.isJob && revisions.find(revision => revision.finishedJobs.includes(id));
  return [
    ['Schedule', service?.schedule && [name(service.schedule), ' in UTC']],
    ...(runs ? factsOfRuns(runs) : []),
    ['Last success', finished && `Revision ${finished.number}`],
  ];
}

function deployment({ number, time, action, outcome, reason }) {
  const date = new Date(time * 1000);
  return h('li', null, state(...OUTCOMES.get(outcome) ?? ['warning', 'unknown']), ` Revision ${number} `, action && name(action),
    time > 0 && !Number.isNaN(date.getTime()) && h('span', { class: 'quiet' }, ` ${day(date)}, ${clock(date)}`),
    reason && cause(reason),
    outcome === 'unfinished' && h('p', { class: 'quiet said' }, 'The command is still running, or was interrupted.'));
}

const unreadable = (what, permission, error) => error && h('p', { class: error.status === 403 ? 'quiet' : 'error' },
  `${what} could not be read: `,
  error.status === 403 && !error.message.includes('ACL not found') ? ['this needs a token with ', permission, '.'] : error.message);

export function applications(main) {
  // Each source is undefined until its first response, and then `{ data }` or `{ error }`.
  let scheduler, records, backups;
  const body = h('div');
  const shorteners = new Map();
  main.append(h('h1', null, 'Applications'), body);

  function card(app, id, described, revisions, copies) {
    const key = `${app}.${id}`;
    if (!shorteners.has(key)) shorteners.set(key, shortened(render, REPLICAS_SHOWN));
    const versions = revisions.map(revision => revision.services.get(id)).filter(Boolean);
    const service = described ?? versions[0];
    // During an update or after a failed one, replicas may run another image than the last successful deployment.
    const images = (copies?.length > 0 ? copies : [{}])
      .map(copy => (versions.find(({ version }) => version === copy.version) ?? service)?.image);
    const replicas = copies?.filter(copy => !copy.isJob && !copy.isScheduled) ?? [];
    const tally = replicas.length > 0 ? `${share(replicas.filter(copy => copy.isReady).length, replicas.length)} ready`
      : service && !service.isJob && !service.schedule && `${service.replicas} configured`;
    return h('li', { 'data-key': id, class: 'card' },
      h('h3', null, name(id), ' ', state(...healthOf(service, copies))),
      facts([['Image', joined([...new Set(images.filter(Boolean))])], ['Replicas', tally], ['Restarts', restartsOf(replicas)],
        ...factsOfJob(id, service, revisions, copies), factOfBackups(backups?.data, app, id),
        ['Routes', joined(service?.endpoints ?? [])]]),
      copies?.length > 0 && h('div', null,
        shorteners.get(key)('checks', copies.toSorted((a, b) => byState(a.state[0], b.state[0]) || (b.restarts ?? 0) - (a.restarts ?? 0)), copyItem)));
  }

  function section(app) {
    const { revisions = [], problem } = records.data?.get(app) ?? {};
    const copies = scheduler.data && Map.groupBy(scheduler.data.get(app) ?? [], copy => copy.service);
    const services = (revisions.find(({ outcome }) => outcome === 'succeeded') ?? revisions[0])?.services ?? new Map();
    const ids = [...new Set([...services.keys(), ...copies?.keys() ?? []])].sort();
    const isOnAnyMachine = [...services.values()].some(({ endpoints }) => endpoints.some(text => text.includes(ANY_MACHINE)));
    return h('section', { 'data-key': app }, h('h2', null, name(app)),
      problem && h('p', { class: 'error' }, 'The KV entry ', link('key', PREFIX + app), ` ${problem}.`),
      h('ul', { class: 'cards' }, ids.map(id => card(app, id, services.get(id), revisions, copies && (copies.get(id) ?? [])))),
      isOnAnyMachine && h('p', { class: 'quiet' }, name(ANY_MACHINE), ' stands for the address of any machine.'),
      revisions.length > 0 && [h('h3', null, 'Recent deployments'), h('ul', { class: 'checks ruled' }, revisions.map(deployment))]);
  }

  function render() {
    if (!scheduler || !records) return;
    const apps = [...new Set([...records.data?.keys() ?? [], ...scheduler.data?.keys() ?? []])].sort();
    const isDenied = [scheduler, records].some(({ error }) => error?.status === 403);
    const empty = () => {
      if (isDenied || connection.hides) return hidden('applications');
      return !records.error && h('section', { class: 'beginning' }, h('h2', null, 'There are no applications'),
        h('p', null, 'To run the services of a Compose file on the cluster, run this in the file’s directory:'),
        command('corediscover deploy'));
    };
    draw(body,
      unreadable('The health of replicas', h('code', null, 'operator:read'), scheduler.error),
      unreadable('Images, routes and deployments', [h('code', null, 'key:read'), ' on ', name(PREFIX)], records.error),
      !scheduler.error && unreadable('The backups', h('code', null, 'operator:read'), backups?.error),
      // ACLs filter a recursive read instead of denying it, so a missing record is the only sign of them.
      connection.hides && records.data && apps.some(app => !records.data.has(app)) && h('p', { class: 'quiet' },
        'Images, routes and deployments need a token with ', h('code', null, 'key:read'), ' on ', name(PREFIX), '.'),
      apps.length > 0 ? apps.map(section) : empty());
  }

  // The sources have separate indexes and permissions, so each has its own load, and any of them may fail alone.
  const stops = [
    follow(async wait => Map.groupBy(copiesOf(await wait('/v1/scheduler/state')), copy => copy.app),
      data => { scheduler = { data }; render(); }, { failed: error => { scheduler = { error }; render(); } }),
    follow(wait => wait(`/v1/kv/${PREFIX}?recurse`, { missing: [] }), entries => {
      const named = entries.map(entry => [entry.Key.slice(PREFIX.length), recordOf(entry)]);
      records = { data: new Map(named.filter(([app]) => app && !app.includes('/'))) };
      render();
    }, { failed: error => { records = { error }; render(); } }),
    follow((_, get) => get(BACKUPS_PATH), data => { backups = { data }; render(); },
      { every: BACKUPS_POLL_MS, failed: error => { backups = { error }; render(); } }),
  ];
  return () => stops.forEach(stop => stop());
}
