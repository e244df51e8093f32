// Combines what the catalog, gossip and Raft report into one list of machines.

import { Refusal, connection, datacenter, follow } from './api.js';
import { byState, failingChecks, keyOf, ofMachine, worst } from './health.js';
import { socket } from './words.js';

/** The poll interval for gossip and Raft, which do not support blocking queries. */
const POLL_MS = 2000;
/** Minimum interval between two reads of the catalog, which take several requests each. */
const CATALOG_MS = 500;
/** A server counts as not responding after this long without contact. Heartbeats come several times a second. */
const CONTACT_MS_MAX = 10_000;
const GOSSIP = { 1: 'alive', 2: 'leaving', 3: 'left', 4: 'failed' };
/** Sorts `web-2` before `web-10`. */
const NAMES = new Intl.Collator('en', { numeric: true });

/** Whether the leader has lost contact with a server in its report. */
export const isSilent = ({ Leader, LastContactMs }) => !Leader && (LastContactMs ?? Infinity) > CONTACT_MS_MAX;

/** Estimates the round-trip time between two network coordinates. */
function roundTrip(a, b) {
  const far = Math.hypot(...a.Vec.map((value, at) => value - b.Vec[at])) + a.Height + b.Height;
  const adjusted = far + a.Adjustment + b.Adjustment;
  return `${((adjusted > 0 ? adjusted : far) * 1000).toFixed(1)} ms`;
}

/**
 * Reads the servers. `report` and `health` come from the leader and need `operator:read`. Without them, `error` has the
 * reason, and `servers` are those that this agent knows.
 */
async function readRaft(get, attempt, members) {
  let error = new Error('Replication and replacements are unknown until there is a leader.');
  if (connection.leader) {
    const [report, health] = await Promise.all(['/v1/operator/servers', '/v1/operator/autopilot/state'].map(attempt));
    error = report.error ?? health.error;
    if (!error) return { servers: report.data.Servers, report: report.data, health: health.data };
  }
  const [leader, peers] = await Promise.all([get('/v1/status/leader'), get('/v1/status/peers')]);
  if (peers.length === 0) return { error, servers: [] };
  const known = await attempt('/v1/operator/raft/configuration');
  if (known.data) {
    return { error, servers: known.data.Servers.map(server => ({ ...server, Leader: server.Leader && connection.leader })) };
  }
  const names = new Map(members.map(member => [socket(member.Addr, member.Tags.port), member.Name]));
  const servers = peers.map(Address => ({ Address, Node: names.get(Address), Leader: Address === leader && connection.leader }));
  return { error, servers };
}

/** A machine's state and its label. Gossip comes first, because the catalog cannot record a failure without a leader. */
function stateOf({ gossip, server, failing, node }, hasReport) {
  const own = failing.filter(ofMachine);
  if (gossip === 'left') return ['quiet', 'left'];
  if (gossip === 'failed' || server?.Up === false || own.some(check => check.CheckID === 'serfHealth')) return ['critical', 'failed'];
  if (gossip === 'leaving') return ['warning', 'leaving'];
  if (own.length > 0) return [worst(own), worst(own)];
  if (server && hasReport && isSilent(server)) return ['warning', 'no contact'];
  if (failing.length > 0) return ['warning', 'degraded'];
  return node ? ['passing', 'healthy'] : ['warning', 'not in catalog'];
}

function roleOf({ server, member }) {
  if (server?.Leader) return 'leader';
  if (server?.Voter === false) return 'learner';
  if (server || member?.Tags.role === 'consul') return 'server';
  // Only gossip distinguishes a client from a machine without an agent.
  if (datacenter.isRemote) return '–';
  return member ? 'client' : 'no agent';
}

/** Lists the machines, worst first. A machine lacks `node`, `member` or `server` if that source does not list it. */
function machinesOf({ nodes, failing }, { members, coordinates, raft, agent }) {
  const all = new Map();
  const add = (name, facts) => all.set(keyOf(name), { name, ...all.get(keyOf(name)), ...facts });
  for (const node of nodes) add(node.Node, { node });
  for (const member of members) add(member.Name, { member, gossip: GOSSIP[member.Status] ?? 'unknown' });
  for (const server of raft.servers) if (all.has(keyOf(server.Node ?? ''))) add(server.Node, { server });
  const checks = Map.groupBy(failing, check => keyOf(check.Node));
  const places = new Map(coordinates.map(({ Node, Coord }) => [Node, Coord]));
  for (const [key, machine] of all) {
    machine.failing = checks.get(key) ?? [];
    [machine.health, machine.label] = stateOf(machine, Boolean(raft.report));
    machine.role = roleOf(machine);
    machine.address = machine.node?.Address ?? machine.member.Addr;
    const [here, there] = [places.get(agent), places.get(machine.name)];
    if (here && there && here !== there && machine.gossip === 'alive') machine.roundTrip = roundTrip(here, there);
  }
  return [...all.values()].sort((a, b) => byState(a.health, b.health) || NAMES.compare(a.name, b.name));
}

/** Counts machines. Those that have left the cluster are neither healthy nor unhealthy. */
export function tally(machines) {
  const amount = kind => machines.filter(machine => machine.health === kind).length;
  const left = amount('quiet');
  return { total: machines.length - left, passing: amount('passing'), critical: amount('critical'), left };
}

/** Reads every node's instance counts, and the failing checks. */
export async function readNodes(wait, get) {
  // This endpoint's index increases with every node, service and check change.
  const nodes = await wait('/v1/internal/ui/nodes?summary');
  return { nodes, failing: await failingChecks(get) };
}

/**
 * Keeps a view of machines up to date until the returned function is called.
 *
 * `read(wait, get)` resolves to the catalog's `nodes` and `failing` checks, and `poll(attempt)` to any further data without
 * a blocking query. `show` receives the fields of both, and `machines`, `raft` and `otherClusters`.
 */
export function followCluster({ read = readNodes, poll = () => {}, show, failed }) {
  let catalog, polled, agent;
  const denied = new Map();

  async function readMembers(_, get) {
    // Reads data that the view can do without, and resolves to `{ data }` or `{ error }`. Denied requests are not repeated.
    const attempt = async url => {
      try {
        return denied.get(url) ?? { data: await get(url) };
      } catch (error) {
        if (!(error instanceof Refusal && connection.answers)) throw error;
        if (error.status === 403) denied.set(url, { error });
        return { error };
      }
    };
    if (datacenter.isRemote) {
      // Gossip, round-trip times and other clusters are known only for the agent's own datacenter.
      const [raft, more] = await Promise.all([readRaft(get, attempt, []), poll(attempt)]);
      return { members: [], coordinates: [], raft, otherClusters: [], ...more };
    }
    // The response with the coordinates also updates `connection.leader`.
    const [members, coordinates] = await Promise.all([get('/v1/agent/members'), get('/v1/coordinate/nodes')]);
    agent ??= (await attempt('/v1/agent/self')).data?.Config.NodeName;
    const [raft, clusters, more] = await Promise.all(
      [readRaft(get, attempt, members), attempt('/v1/agent/other-clusters'), poll(attempt)]);
    return { members, coordinates, raft, agent, otherClusters: clusters.data ?? [], ...more };
  }

  const render = () => catalog && polled && show({ ...catalog, ...polled, machines: machinesOf(catalog, polled) });
  // A failed read discards its data. Otherwise the other read would replace the error with an outdated view.
  const stops = [
    follow(read, data => { catalog = data; render(); }, { every: CATALOG_MS, failed: error => { catalog = null; failed(error); } }),
    follow(readMembers, data => { polled = data; render(); }, { every: POLL_MS, failed: error => { polled = null; failed(error); } }),
  ];
  return () => stops.forEach(stop => stop());
}
