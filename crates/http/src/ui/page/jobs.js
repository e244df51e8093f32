// The runs of a scheduled job, for the applications view.

import { h } from './dom.js';
import { clock, day, plain, state } from './words.js';

// The instance and the clauses are defined in the `jobs.rs` of the `catalog` crate.
export const SCHEDULED = 'cron-1';
const RUNNING = /^it has been running since (\S+)$/;
const OVERDUE = /^that delays its next run$/;
const NEXT = /^its next run is at (\S+)$/;
const LAST = /^its last run at (\S+) (?:succeeded|failed: (.*))$/;

/** Reads the detail of a job whose timer is set. A time is undefined if there is no such run. */
export function runsIn(detail) {
  const find = pattern => detail.split('; ').map(clause => pattern.exec(clause)).find(Boolean);
  const dateIn = match => (match && !Number.isNaN(Date.parse(match[1])) ? new Date(match[1]) : undefined);
  const last = find(LAST);
  return { current: dateIn(find(RUNNING)), isOverdue: Boolean(find(OVERDUE)), next: dateIn(find(NEXT)), last: dateIn(last), failure: last?.[2] };
}

/** The state of a job whose timer is set. As in the alarms, a failure lasts until a run succeeds. */
export function stateOfRuns({ current, isOverdue, failure }) {
  if (isOverdue) return ['critical', 'overdue'];
  if (failure) return ['critical', 'last run failed'];
  return ['passing', current ? 'running' : 'scheduled'];
}

// A schedule is in UTC, and all other times on the page are local, so these name their zone.
const ZONE = new Intl.DateTimeFormat('en-GB', { timeZoneName: 'short' });
const zone = date => ZONE.formatToParts(date).find(part => part.type === 'timeZoneName').value;
const time = date => date && h('time', { datetime: date.toISOString() }, `${day(date)}, ${clock(date)} ${zone(date)}`);

/** The name-value pairs of a job's card. */
export const factsOfRuns = ({ current, next, last, failure }) => [
  ['Running since', time(current)],
  ['Last run', time(last) ?? (!current && 'none on this machine')],
  ['Result', last && (failure ? state('critical', `failed: ${plain(failure)}`) : state('passing', 'succeeded'))],
  ['Next run', time(next)],
];
