
// The banner's overview, and the cluster, tenant, limit and error tables.

/** The utilization at which a limit is highlighted. */
const NEAR = 0.8;

/** The label and severity for each value of `health` and `problem`. */
const HEALTH = {
  leads: ['leader', 'ok'],
  well: ['healthy', 'ok'],
  behind: ['catching up', 'warning'],
  slow: ['slow', 'warning'],
  silent: ['unreachable', 'error'],
  stalled: ['replication stalled', 'error'],
  no_quorum: ['no quorum', 'error'],
  unknown: ['unknown', ''],
};

function drawServer(server) {
  const { cluster, limits, certificates, refusals, elections } = server;
  const node = cluster ? `Node ${cluster.own}` : 'Standalone server';
  setText(byId('about'), `${node}, version ${server.version}, up for ${duration(server.uptime_seconds)}`);
  document.title = cluster ? `Ticketing: ${cluster.own}` : 'Ticketing';

  byId('cluster').hidden = byId('others').hidden = !cluster;
  if (cluster) drawCluster(cluster, elections, server.warned_members);
  byId('tenants').hidden = !server.policy;
  if (server.policy) drawTenants(server.policy.tenants, server.decides);

  const expiries = certificates.map(({ setting, ends_ms, days_left }) => {
    const left = (ends_ms - server.at_ms) / 1000;
    const note = left > 0 ? `${duration(left)} left` : 'expired';
    const state = days_left === null ? 'ok' : left > 0 ? 'warning' : 'error';
    return { isUrgent: days_left !== null, key: setting, cells: [titled('Certificate', `--${setting}`), note, new Date(ends_ms).toLocaleDateString(), stateOf(left > 0 ? 'valid' : 'expired', state)] };
  });
  const usages = limits.map(({ what, used, max, setting }) => {
    return { isUrgent: used / Math.max(1, max) >= NEAR, key: setting, cells: [titled(what, `--${setting}`), count(used), count(max), bar(used, max)] };
  });
  const rows = [...expiries, ...usages];
  fill('urgent', rows.filter(({ isUrgent }) => isUrgent), 'No limit is near, and no certificate expires soon.');
  fill('limits', rows.filter(({ isUrgent }) => !isUrgent), 'None.');
  const refused = refusals.map(({ what, recent, total }) => ({ key: what, cells: [what, count(recent), count(total)] }));
  fill('refusals', refused, 'None since startup.');
}

/** A member's state. One that replicates normally can still be the subject of a warning. */
function memberState({ slot, votes, health, problem }, warned) {
  const [text, state] = HEALTH[problem ?? health];
  const role = votes ? '' : ', learner';
  if (!warned.includes(slot) || state === 'warning' || state === 'error') return stateOf(text + role, state);
  return stateOf(`${health === 'leads' ? 'leader, ' : ''}has a warning${role}`, 'warning');
}

function drawCluster({ own, members, plan_summary }, elections, warned) {
  setChildren(byId('states'), members.map((member) => {
    const item = element('li', '');
    item.append(element('b', member.slot), ' ', memberState(member, warned));
    return item;
  }));
  const rows = members.map((member) => {
    const { slot, node, client, heard_ms_ago, behind, worst, release } = member;
    const name = `${slot}${slot === own ? ' (this node)' : ''}`;
    const silence = worst?.silence_ms ?? heard_ms_ago;
    const lag = worst?.behind ?? behind;
    return { key: String(node), cells: [titled(name, release === null ? client : `${client}, version ${release}`), memberState(member, warned), silence === null ? '–' : `${count(silence)} ms`, lag === null ? '–' : count(lag)] };
  });
  fill('members', rows, 'This node is not in a cluster.');
  const seen = elections.map(({ at_ms, term, node, slot, leaderless_ms }) => {
    const gap = leaderless_ms === null ? '–' : `${(leaderless_ms / 1000).toFixed(1)} s`;
    return { key: `${term} ${node}`, cells: [slot || `node ${node}`, count(term), clock(at_ms), gap] };
  });
  fill('elections', seen, 'None so far.');
  byId('plan').hidden = !plan_summary;
  setText(byId('plan-summary'), plan_summary ?? '');
}

/** The columns of the tenant table. */
const RESOURCES = ['held', 'waiters', 'observers', 'tombstones', 'connections'];

/** Only the leader knows the usage of resources other than connections. */
function drawTenants(tenants, isLeader) {
  byId('tenants-elsewhere').hidden = isLeader;
  const cell = (resource, { used, max, rejected }) => {
    if (!isLeader && resource !== 'connections') return `– of ${count(max)}`;
    const usage = element('div', `${count(used)} of ${count(max)}`);
    usage.append(bar(used, max));
    return rejected > 0 ? titled(usage, `${count(rejected)} rejected`) : usage;
  };
  // Only tenants near a quota change their position, so that the table stays readable.
  const isNear = ({ quotas }) => Object.values(quotas).some(({ used, max }) => used > 0 && used >= NEAR * max);
  const rows = [...tenants.filter(isNear), ...tenants.filter((tenant) => !isNear(tenant))].map(({ name, isolated, denied, quotas }) => {
    const notes = [isolated ? '' : 'not isolated', denied > 0 ? `${count(denied)} denied` : ''];
    return { key: name, cells: [titled(visible(name), notes.filter(Boolean).join(', ')), ...RESOURCES.map((resource) => cell(resource, quotas[resource]))] };
  });
  fill('quotas', rows, '');
}

function stateOf(text, state) {
  const created = element('span', text, { className: 'state' });
  created.dataset.state = state;
  return created;
}

/** A utilization bar. The numbers are in the adjacent cells. */
function bar(used, max) {
  const share = Math.min(1, used / Math.max(1, max));
  const created = element('div', '', { className: 'bar' });
  created.dataset.state = share >= 0.95 ? 'error' : share >= NEAR ? 'warning' : '';
  const filled = document.createElement('div');
  filled.style.width = `${Math.ceil(100 * share)}%`;
  created.append(filled);
  return created;
}
