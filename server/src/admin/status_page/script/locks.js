
// The lock tables, the search, and the details of one lock.

/** The search debounce delay, in milliseconds. Each search scans all locks. */
const DEBOUNCE_MS = 250;

/** The number of locks that a snapshot has in each order. */
const TOP_LOCKS = 8;

/** The server's limit for the reason of a forced release. */
const MAX_REASON_BYTES = 500;

/** Describes a holder or waiter. */
function clientLabel({ client, client_name }) {
  if (client === null) return 'unknown client';
  return client_name === null ? client : `${visible(client_name)} at ${client}`;
}

/** Like `clientLabel`, with the credential if it is known. */
const credentialLabel = (holder) => clientLabel(holder) + (holder.credential ? ` (${visible(holder.credential)})` : '');

/** Marks a holder whose client has no connection to the leader. */
const closedNote = ({ connection_closed_seconds: seconds }) => (seconds === null ? '' : `, connection closed ${duration(seconds)} ago`);

/** The limit of a reader. */
const UNLIMITED = 65535;

/** Describes all holders of a lock in one line. */
function holdersLabel(lock) {
  return lock.holder_count > 1 ? `${credentialLabel(lock)} and ${count(lock.holder_count - 1)} more` : credentialLabel(lock) + closedNote(lock);
}

/** Like `holdersLabel`, for the lock table. The address of a closed connection would make the row wrap. */
function holdersCell(lock) {
  if (lock.connection_closed_seconds === null || lock.client_name === null) return holdersLabel(lock);
  return element('span', visible(lock.client_name) + closedNote(lock), { title: credentialLabel(lock) });
}

/** The locks of the last snapshot whose scan succeeded. */
let scanned = null;
/** The selected key. */
let shown = null;
/** The key whose lock is being fetched. A response that takes longer than one refresh must not be superseded. */
let pendingLock;
/** The tokens of the displayed grant and of the previous one, if any. */
let grant = null;
let grantBefore = null;
/** A failed search is repeated when the next snapshot arrives. */
let hasSearchFailed = false;
/** The requests in flight. A newer request of the same kind aborts the older one. */
const inFlight = { search: new AbortController(), lock: new AbortController(), history: new AbortController(), events: new AbortController() };

/** The orders of the lock table, by their name in the URL and in `/locks`: the snapshot's list, and the direction. */
const ORDERS = new Map([
  ['queue', { list: 'longest_queues', direction: 'descending' }],
  ['age', { list: 'oldest', direction: 'descending' }],
  ['end', { list: 'ending_first', direction: 'ascending' }],
]);

/** The order that the URL names. */
function order() {
  const named = new URLSearchParams(location.search).get('sort');
  return ORDERS.has(named) ? named : 'queue';
}

/** A key cannot contain a space, but it can start or end with other whitespace. */
const searchText = () => byId('find').value.replace(/^ +| +$/g, '');

/** Marks the current order, and lists the locks in that order. */
function showOrder() {
  for (const link of byId('orders').children) link.ariaCurrent = link.dataset.sort === order() ? 'true' : null;
  for (const head of byId('held').tHead.rows[0].cells) head.ariaSort = head.dataset.sort === order() ? ORDERS.get(order()).direction : null;
  search();
}

function drawHeld(title, locks, empty) {
  setText(byId('held-title'), title);
  const row = (lock) => {
    const waiters = element('span', count(lock.waiters), { className: lock.waiters > 0 ? 'queued' : 'empty' });
    return { key: `${lock.token} ${lock.key}`, cells: [lockLink(lock.key), holdersCell(lock), waiters, duration(lock.held_seconds), leaseLeft(lock)] };
  };
  fill('held', locks.map(row), empty);
}

/** Shows the locks of the last scan. The results of a search take precedence in the lock table. */
function drawTopLocks() {
  if (!scanned) return;
  const { leaders, most_waited, [ORDERS.get(order()).list]: top } = scanned;
  // Each holder of a shared lock counts.
  const total = count(last.limits.find(({ setting }) => setting === 'max-held').used);
  if (!searchText()) drawHeld(top.length < TOP_LOCKS ? 'Held locks' : `Top ${TOP_LOCKS} held locks (${total} holds in total)`, top, 'No locks held.');
  const leaderRow = (lock) => {
    const cells = [titled(lockLink(lock.key), holdersLabel(lock)), visible(lock.value), duration(lock.held_seconds), count(lock.waiters)];
    return { key: `${lock.token} ${lock.key}`, cells };
  };
  fill('leaders', leaders.map(leaderRow), 'No elected leaders.');
  const waitRow = ({ key, total_wait_ms, max_wait_ms, waits }) => ({ key, cells: [lockLink(key), millis(total_wait_ms), millis(max_wait_ms), count(waits)] });
  fill('waited', most_waited?.map(waitRow) ?? [], most_waited ? 'No finished hold has waited.' : 'History is disabled (--history 0).');
}

function drawOldestHold(hold) {
  setText(byId('hold-age'), hold ? `${duration(hold.held_seconds)} on` : 'none');
  setText(byId('hold-client'), hold ? `by ${clientLabel(hold)}` : '');
  byId('hold-key').hidden = !hold;
  if (!hold) return;
  setText(byId('hold-key'), visible(hold.key));
  byId('hold-key').href = hashOf(hold.key);
}

function drawOldestWait(wait) {
  // The line stays, so that short waits do not move the page.
  setText(byId('oldest-age'), wait ? `${duration(wait.waited_seconds)} in the queue of` : 'none');
  byId('oldest-key').hidden = !wait;
  if (!wait) return;
  setText(byId('oldest-key'), visible(wait.key));
  byId('oldest-key').href = hashOf(wait.key);
}

const lockLink = (key) => element('a', visible(key), { href: hashOf(key), className: 'name', dir: 'ltr' });

function leaseLeft({ lease_left_seconds, finished }) {
  if (lease_left_seconds === null) return '–';
  return `${duration(lease_left_seconds)}${finished ? '\n(job finished)' : ''}`;
}

const hashOf = (key) => `#lock=${encodeURIComponent(key)}`;

/** A relative URL would inherit a password from the page's URL, which `fetch` rejects. */
const urlOf = (path) => location.origin + path;

/** A request that hangs must not leave an outdated result on the page. A scan of many locks can take seconds. */
const REQUEST_TIMEOUT_MS = 15_000;

/** The last invalid request of each kind. Repeating it would have the same result. */
const invalid = {};

/** Fetches `path`, and parses a successful response. Returns `null` if a newer request of this kind superseded it. */
async function fetchLatest(kind, path, parse = JSON.parse, timeoutMs = REQUEST_TIMEOUT_MS) {
  inFlight[kind].abort();
  if (invalid[kind]?.path === path) return invalid[kind];
  const { signal } = (inFlight[kind] = new AbortController());
  try {
    const response = await fetch(urlOf(path), { signal: AbortSignal.any([signal, AbortSignal.timeout(timeoutMs)]) });
    const text = await response.text();
    if (response.ok) return { found: parse(text) };
    const failure = { path, status: response.status, problem: text.trim() || `HTTP status ${response.status}` };
    // An invalid key has the same status as a free one.
    if (text.startsWith('invalid key')) failure.status = 400;
    if ([400, 414, 431].includes(failure.status)) invalid[kind] = failure;
    return failure;
  } catch (error) {
    return signal.aborted ? null : { status: 0, problem: `the server is unreachable: ${error.message}` };
  }
}

/** Lists the locks whose keys start with the search text. Returns them, or `null` without a new result. */
async function search() {
  const prefix = searchText();
  hasSearchFailed = false;
  if (!prefix) {
    inFlight.search.abort();
    setText(byId('count'), '');
    drawTopLocks();
    return null;
  }
  const response = await fetchLatest('search', `/locks?sort=${order()}&limit=50&prefix=${encodeURIComponent(prefix)}`);
  if (!response) return null;
  hasSearchFailed = !response.found;
  const { locks, next } = response.found ?? { locks: [] };
  const found = `${next ? 'More than ' : ''}${count(locks.length)} held ${locks.length === 1 ? 'lock matches' : 'locks match'}`;
  setText(byId('count'), response.problem ?? (locks.length ? found : 'No held lock matches'));
  if (response.found && !locks.some((lock) => lock.key === prefix)) byId('count').append('. History of ', lockLink(prefix));
  // The results are not refreshed, because each search scans all locks.
  drawHeld(`Keys that start with ${visible(prefix)}, as of ${clock(serverNow())}`, locks, response.found ? 'None.' : 'The search failed.');
  return locks;
}

/** Searches, and selects the key that matches exactly or is the only match. Any other key would hide the results. */
async function searchAndSelect() {
  const locks = await search();
  if (!locks) return;
  const exact = locks.find((lock) => lock.key === searchText()) ?? (locks.length === 1 ? locks[0] : null);
  // The history of a free key stays open.
  if (!exact && shown === searchText()) return;
  history.replaceState(null, '', exact ? hashOf(exact.key) : '#');
  showLock(exact?.key);
}

function showLock(key) {
  if (key !== shown) {
    grant = grantBefore = null;
    byId('reason').value = byId('reason').defaultValue;
  }
  shown = key || null;
  byId('lock').hidden = !shown;
  if (!shown) return;
  setText(byId('lock-name'), visible(key));
  setText(byId('lock-state'), '');
  byId('lock-held').hidden = byId('history').hidden = true;
  refreshLock();
}

/** Refreshes the selected key, which may have been acquired, released or passed on. */
async function refreshLock() {
  const key = shown;
  if (key === pendingLock) return;
  pendingLock = key;
  // The trailing space stops the browser from normalizing `.` and `..`; the server removes it.
  const response = await fetchLatest('lock', `/locks/${encodeURIComponent(key)}%20`);
  if (response) pendingLock = undefined;
  if (!response || key !== shown) return;
  const lock = response.found;
  refreshHistory(key, lock?.holders ?? []);
  byId('lock-held').hidden = !lock;
  if (lock && lock.token !== grant) {
    // The reason applied to the previous holder.
    if (grant) byId('reason').value = '';
    [grant, grantBefore] = [lock.token, grant];
  }
  const free = `${forcedReleaseNote(grant)}Not held as of ${clock(serverNow())}.`;
  const passed = () => (grantBefore ? `${forcedReleaseNote(grantBefore) || 'The holder changed. '}Now held by ${credentialLabel(lock)}.` : '');
  setText(byId('lock-state'), lock ? passed() : response.status === 404 ? free : `Cannot read this lock: ${response.problem}`);
  if (!lock) return;
  setText(byId('holder'), holdersLabel(lock));
  byId('identity').hidden = !last?.policy && !lock.credential;
  setText(byId('credential'), lock.credential ? visible(lock.credential) : 'unknown until the holder renews');
  drawHolders(lock);
  byId('awaited').hidden = lock.holder_waits_for.length === 0;
  fill('awaited', lock.holder_waits_for.map((wait) => ({ key: wait.key, cells: [lockLink(wait.key), duration(wait.waited_seconds)] })), '');
  setText(byId('since'), `${clock(serverNow() - 1000 * lock.held_seconds)}, for ${duration(lock.held_seconds)}`);
  const condition = lock.finished ? 'at the end of its minimum hold' : 'unless renewed';
  setText(byId('left'), lock.lease_left_seconds === null ? 'grant in progress' : `${leaseLeft(lock)}, ${condition}`);
  setText(byId('waiting'), count(lock.waiters));
  setText(byId('token'), lock.token);
  drawCommand();
  const waiting = lock.queue.slice(0, 10).map((waiter) => {
    return { key: waiter.owner, cells: [credentialLabel(waiter), duration(waiter.wait_left_seconds)] };
  });
  fill('queue', waiting, 'No waiters.');
}

/** Shows the limit and the first holders of a shared lock, or the value of an elected leader. */
function drawHolders({ holders, holder_count, limit, value }) {
  byId('sharing').hidden = byId('holders').hidden = limit === 1;
  byId('one-share').hidden = holder_count < 2;
  byId('sole-holder').hidden = holder_count > 1;
  setText(byId('holder-count'), limit === UNLIMITED ? count(holder_count) : `${count(holder_count)} of at most ${count(limit)}`);
  byId('elected').hidden = value === null;
  setText(byId('value'), visible(value ?? ''));
  const rows = holders.slice(0, 10).map((holder) => {
    const cells = [titled(credentialLabel(holder) + closedNote(holder), holder.token), `${holder.slot ?? '–'}`, duration(holder.held_seconds), leaseLeft(holder)];
    return { key: holder.token, cells };
  });
  fill('holders', rows, '');
}

/** Describes the forced release of this grant, if there was one. */
function forcedReleaseNote(token) {
  const forced = last?.forced_releases.find((release) => release.key === shown && release.token === token);
  return forced ? `Released by force at ${clock(forced.at_ms)} (${visible(forced.reason)}). ` : '';
}

function drawCommand() {
  const reason = byId('reason').value.trim();
  const isValid = reason !== '' && new TextEncoder().encode(reason).length <= MAX_REASON_BYTES;
  setText(byId('command'), isValid ? releaseCommand({ key: shown, token: grant }, reason) : '');
  byId('command').parentElement.hidden = byId('copy').hidden = !isValid;
  byId('no-reason').hidden = isValid;
  byId('needs-admin-secret').hidden = !last?.has_admin_secret;
  byId('needs-client-secret').hidden = !byId('needs-admin-secret').hidden;
}

function drawForcedReleases(releases) {
  byId('forced').hidden = releases.length === 0;
  const rows = releases.map((release) => {
    const { at_ms, key, token, reason, by } = release;
    return { key: token, cells: [titled(visible(key), clientLabel(release)), clock(at_ms), titled(visible(reason), by)] };
  });
  fill('releases', rows, '');
}

async function copyCommand() {
  const button = byId('copy');
  try {
    await navigator.clipboard.writeText(byId('command').textContent);
    setText(button, 'Copied');
  } catch {
    // The browser may deny clipboard access, so select the text for manual copying.
    getSelection().selectAllChildren(byId('command'));
    setText(button, 'Selected: copy manually');
  }
  setTimeout(() => setText(button, 'Copy command'), 2000);
}

function followLocks() {
  let typing;
  byId('search').addEventListener('submit', (event) => {
    event.preventDefault();
    clearTimeout(typing);
    searchAndSelect();
  });
  byId('find').addEventListener('input', () => {
    clearTimeout(typing);
    typing = setTimeout(searchAndSelect, DEBOUNCE_MS);
  });
  byId('reason').addEventListener('input', drawCommand);
  byId('copy').addEventListener('click', copyCommand);
  byId('close').addEventListener('click', () => {
    location.hash = '';
    byId('find').select();
  });
}
