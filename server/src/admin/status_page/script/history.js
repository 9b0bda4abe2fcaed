
// The lock history: a key's timeline and finished holds.

/** The number of holds on the timeline, and in the table below it. */
const MAX_HOLDS = 50;

/** Further clients share the last lane. */
const MAX_LANES = 8;

/** Older gaps appear only on the timeline. */
const MAX_GAP_LABELS = 4;

const END_STATES = { released: 'ok', replaced: 'ok', undelivered: 'warning', forced: 'error', expired: 'error' };

/** `40 ms`, `1.5 s`, `4 min 7 s`. */
const millis = (ms) => (ms < 1000 ? `${ms} ms` : ms < 60_000 ? `${count(ms / 1000)} s` : duration(ms / 1000));

/** Identifies a program across its connections and runs. A default name ends with the PID. */
const laneOf = ({ client, client_name }) => (client_name ? visible(client_name.replace(/(@.*)\[\d+\]$/, '$1')) : (client?.replace(/:\d+$/, '') ?? 'unknown client'));

function gapLabel({ from_ms, to_ms, reason, has_notable }) {
  const period = [from_ms && ` from ${clock(from_ms)}`, to_ms && ` until ${clock(to_ms)}`].filter(Boolean).join('');
  if (reason !== 'evicted') return `Not recorded${period}: no member has a record.`;
  return `Incomplete${period}: ${has_notable ? 'only notable holds remain' : 'holds were evicted or lost'}.`;
}

const MISSING_CAUSES = { unreachable: 'is unreachable', disabled: 'has no history' };

const missingLabel = ({ member, cause }) => `Member ${visible(member)} ${MISSING_CAUSES[cause]}.`;

/** The key whose history is being fetched. A slow member delays that for longer than one refresh. */
let pendingHistory;

/** Shows the history of `key`, up to its current holders. */
async function refreshHistory(key, holders) {
  if (!last?.locks.most_waited || key === pendingHistory) return;
  pendingHistory = key;
  const response = await fetchLatest('history', `/history?cluster=true&limit=${MAX_HOLDS}&key=${encodeURIComponent(key)}`);
  if (response) pendingHistory = undefined;
  if (!response || key !== shown) return;
  const { holds, next, gaps, missing } = response.found ?? { holds: [], gaps: [], missing: [] };
  byId('history').hidden = false;
  setText(byId('holds-title'), next ? `The last ${holds.length} finished holds, newest first. For older ones, run ticketing history.` : 'Finished holds, newest first');
  setText(byId('gaps'), [...missing.map(missingLabel), ...gaps.slice(-MAX_GAP_LABELS).map(gapLabel)].join(' '));
  drawTimeline(response.found ? [...currentHolds(holders, holds), ...holds] : [], gaps);
  fill('holds', holds.map(holdRow), response.found ? 'No finished holds.' : `Cannot read the history: ${response.problem}`);
}

/** Their age is known in whole seconds, so it is corrected not to overlap an exclusive hold. */
function currentHolds(holders, finished) {
  const ongoing = holders.slice(0, MAX_HOLDS).filter(({ token }) => !finished.some((hold) => hold.token === token));
  return ongoing.map((holder) => {
    const ends = finished.filter((hold) => !hold.shared || holder.limit === 1).map((hold) => hold.granted_at_ms + hold.held_ms);
    const granted_at_ms = Math.max(last.at_ms - 1000 * holder.held_seconds, ...ends);
    return { ...holder, granted_at_ms, held_ms: Math.max(0, last.at_ms - granted_at_ms), wait_ms: 0, end: 'held' };
  });
}

function holdRow(hold) {
  const state = element('span', hold.end, { className: 'state' });
  state.dataset.state = END_STATES[hold.end];
  const end = titled(state, hold.released_by ? `by ${credentialLabel(hold.released_by)}` : '');
  const notes = [clock(hold.granted_at_ms), hold.token, hold.inherited && 'inherited', hold.deferred && 'minimum hold', hold.value && `leader value ${visible(hold.value)}`];
  const holder = titled(credentialLabel(hold), notes.filter(Boolean).join(' · '));
  return { key: hold.token, cells: [holder, hold.inherited ? '–' : millis(hold.wait_ms), millis(hold.held_ms), end] };
}

/** Draws one lane per client. `holds` has the newest first. */
function drawTimeline(holds, gaps) {
  byId('timeline').hidden = holds.length === 0;
  if (holds.length === 0) return;
  const start = Math.min(...holds.map((hold) => hold.granted_at_ms - hold.wait_ms));
  const end = Math.max(start + 1, ...holds.map((hold) => hold.granted_at_ms + hold.held_ms));
  const bar = (kind, from, to, title) => {
    const created = element('i', '', { title });
    created.dataset.kind = kind;
    created.style.left = `${(100 * (from - start)) / (end - start)}%`;
    created.style.width = `${(100 * (to - from)) / (end - start)}%`;
    return created;
  };
  const gapBars = (gap) => {
    const [from, to] = [Math.max(gap.from_ms ?? start, start), Math.min(gap.to_ms ?? end, end)];
    return from < to ? [bar('gap', from, to, gapLabel(gap))] : [];
  };
  const lanes = new Map();
  for (const hold of holds) {
    const name = lanes.has(laneOf(hold)) || lanes.size < MAX_LANES ? laneOf(hold) : 'other clients';
    if (!lanes.has(name)) lanes.set(name, gaps.flatMap(gapBars));
    const { granted_at_ms: at, wait_ms, held_ms } = hold;
    if (wait_ms) lanes.get(name).push(bar('wait', at - wait_ms, at, `waited ${millis(wait_ms)}`));
    lanes.get(name).push(bar(hold.end, at, at + held_ms, `${credentialLabel(hold)}: ${millis(held_ms)}, ${hold.end}`));
  }
  const rows = [...lanes.keys()].toSorted().flatMap((name) => {
    const track = element('div', '');
    track.append(...lanes.get(name));
    return [element('span', name, { dir: 'ltr' }), track];
  });
  byId('lanes').replaceChildren(...rows);
  setText(byId('timeline-span'), `${clock(start)} to ${clock(end)} (${millis(end - start)})`);
}
