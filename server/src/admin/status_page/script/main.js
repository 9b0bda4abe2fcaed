
// The entry point: receives a snapshot every second, and explains why when none arrives.

/** The server counts as unreachable after this many milliseconds. A scan of many locks can take seconds. */
const TIMEOUT_MS = 7000;

/** It also counts as unreachable after this many closes in a row without an event. One close per event is normal. */
const MAX_FAILURES = 3;

/** The reconnect interval, in milliseconds. */
const RETRY_MS = 2000;

/** How long a request may be pending while the server is running, in milliseconds. It allows for typing a password. */
const PENDING_MS = 60_000;

/** The banner collapses a longer list of warnings, so that the locks stay on the first screen. */
const MAX_WARNINGS = 5;

/** The subscription. There is none while the page is hidden, or after the server has rejected it. */
let events = null;
/** The last snapshot, and when it arrived. */
let last = null;
let receivedAt = performance.now();
let failures = 0;
let subscribedAt = 0;

/** Subscribes to events while the page is visible. */
function follow() {
  events?.close();
  events = null;
  if (document.hidden) return;
  subscribedAt = performance.now();
  events = new EventSource(urlOf('/events'));
  events.addEventListener('full', () => {
    markReceived();
    showNotice('warning', 'Too many viewers have this page open.', [paragraph('Updates resume when one of them closes it.')]);
    // Without a snapshot, the server's health is unknown.
    document.body.classList.add('gone');
    setText(byId('verdict'), '');
  });
  events.onmessage = ({ data }) => {
    markReceived();
    const isFirst = !last;
    last = JSON.parse(data);
    clockOffset = last.at_ms - Date.now();
    draw(last);
    // Until now, the section was empty or hidden.
    if (isFirst) scrollToNamedSection();
  };
  events.onerror = () => {
    failures += 1;
    if (events.readyState === EventSource.CLOSED) explainRejection();
    else if (failures === MAX_FAILURES) retry();
  };
}

function markReceived() {
  receivedAt = performance.now();
  failures = 0;
}

function draw(server) {
  document.body.classList.remove('gone');
  setText(byId('moment'), `as of ${clock(server.at_ms, { timeZoneName: 'short' })}`);
  const { unseen } = server.locks;
  byId('skip').hidden = byId('locks').hidden = byId('traffic').hidden = unseen === 'elsewhere';
  if (!unseen) scanned = server.locks;
  drawTopLocks();
  drawOldestHold(server.oldest_hold);
  drawOldestWait(server.oldest_wait);
  drawForcedReleases(server.forced_releases);
  drawCharts(server.charts);
  drawServer(server);
  showNotice(...summarize(server));
  drawSectionLinks();
  if (unseen === 'elsewhere') return;
  if (shown) refreshLock();
  if (hasSearchFailed) search();
}

/** The summary banner: its severity, headline, advice and warnings. */
function summarize(server) {
  const { obstacle, decides, cluster, locks, warnings, certificates } = server;
  const leader = cluster?.members.find(({ health, slot }) => health === 'leads' && slot !== cluster.own);
  if (obstacle) return ['error', `Not ready: ${obstacle}.`, leader && !decides ? leaderAdvice(leader) : [], warnings];
  if (!decides && leader) return [warnings.length ? 'warning' : 'ok', `This node is a follower. The leader is ${leader.slot}.`, leaderAdvice(leader), warnings];
  if (!decides) return ['error', 'No leader is known. No locks are granted until one is elected.', [], warnings];
  const isExpired = certificates.some(({ setting, days_left }) => setting === 'tls-cert' && days_left < 0);
  if (isExpired) return ['error', 'The TLS certificate has expired, so new clients cannot connect.', [paragraph(`Replace it, unless the server's clock is wrong: it reads ${new Date(server.at_ms).toUTCString()}.`)], warnings];
  const grants = cluster ? 'This node is the leader and is granting locks.' : 'This server is granting locks.';
  const busy = locks.unseen ? [paragraph('The lock scan timed out, so the lock tables may be stale.')] : [];
  return [busy.length || warnings.length ? 'warning' : 'ok', grants, busy, warnings];
}

const leaderAdvice = (leader) => directionsTo(leader, 'Only the leader lists locks. ');

function showNotice(state, headline, advice, warnings = []) {
  byId('notice').dataset.state = state;
  // A follower knows nothing about the waiters or the other members.
  const healthy = last?.decides ? 'Nothing needs attention' : 'Nothing needs attention on this node';
  setText(byId('verdict'), state === 'ok' ? healthy : 'Needs attention');
  setText(byId('headline'), headline);
  setChildren(byId('advice'), advice);
  const items = warnings.map((warning) => element('li', warning));
  const further = items.length > MAX_WARNINGS ? items.splice(MAX_WARNINGS - 1) : [];
  setChildren(byId('warnings'), items);
  setChildren(byId('more-warnings'), further);
  setText(byId('more').firstChild, `${further.length} more warnings`);
  byId('more').hidden = further.length === 0;
}

/** Marks everything on the page as outdated, and gives the reason. */
function showOutage(headline, advice = []) {
  document.body.classList.add('gone');
  showNotice('error', headline, advice);
}

const sinceLastSnapshot = () => (last ? ` since ${clock(last.at_ms)}` : '');

const isOverdue = () => events !== null && (performance.now() - receivedAt > TIMEOUT_MS || failures >= MAX_FAILURES);

/** After an HTTP error, the browser ends the subscription without revealing the error, so this repeats the request. */
async function explainRejection() {
  events = null;
  const headline = `The server has rejected this page's requests for updates${sinceLastSnapshot()}.`;
  showOutage(headline);
  const response = await fetchLatest('events', '/events', String, PENDING_MS);
  // The page has subscribed again in the meantime.
  if (!response || events) return;
  const reason = response.problem ? [paragraph(`Reason: ${response.problem}`)] : [];
  // Every further attempt would prompt for the password.
  if (response.status === 401) return showOutage(headline, [paragraph('The admin password has changed. Reload the page, and enter the new one.'), ...reason]);
  // These come from the network or a proxy, not from the server.
  if ([0, 502, 504].includes(response.status)) showUnreachable();
  else showOutage(`${headline} Reconnecting…`, reason);
  setTimeout(resume, RETRY_MS);
}

/** Reports that no snapshot has arrived, and reconnects if the server is unreachable. */
async function retry() {
  const isRunning = await fetch(urlOf('/healthz'), { signal: AbortSignal.timeout(RETRY_MS) }).then(({ ok }) => ok, () => false);
  if (!isOverdue()) return;
  if (isRunning) showOutage(`The server is running, but no update has arrived${sinceLastSnapshot()}.`, [paragraph('It is busy, or the browser is waiting for a new password.')]);
  else showUnreachable();
  // A request is pending while the browser prompts for a password, and a new one would close the prompt. But it is
  // also pending on a dead connection.
  if (!isRunning || performance.now() - Math.max(subscribedAt, receivedAt) > PENDING_MS) follow();
}

function showUnreachable() {
  const others = last?.cluster?.members.filter(({ slot }) => slot !== last.cluster.own) ?? [];
  const advice = [paragraph('Another node may be the leader now.'), ...others.flatMap((member) => directionsTo(member))];
  showOutage(`The server has not responded${sinceLastSnapshot()}. Reconnecting…`, others.length ? advice : []);
}

/** Subscribes again after a pause that does not count against the server. */
function resume() {
  markReceived();
  follow();
}

followLocks();
followLocation();
follow();
setInterval(() => isOverdue() && retry(), RETRY_MS);
document.addEventListener('visibilitychange', resume);
