
// Locks: those that matter most, those that are looked for, and one with all that is known of it.

/** After the last key stroke, in milliseconds: each search goes through all locks. */
const TYPING = 250;

/** Who holds a lock, or waits for it. */
function who({ client, client_name }) {
  if (client === null) return 'a client that this server has not seen';
  return client_name === null ? client : `${visible(client_name)} at ${client}`;
}

/** The lock that is shown, and whether it was held when last looked at. */
let shown = null;
let isHeld = false;
/** The tokens of the grant that is shown, and of the one that was shown before, if there was one. */
let grant = null;
let grantBefore = null;
/** What is still asked for: a newer question makes it void. */
const asked = { search: new AbortController(), lock: new AbortController() };

function drawTops({ longest_queues, oldest, ending_first }) {
  const held = (lock) => duration(lock.held_seconds);
  const waiting = (lock) => count(lock.waiters);
  const waited = longest_queues.filter((lock) => lock.waiters > 0);
  fill('queues', waited.map((lock) => lockRow(lock, waiting, held)), 'Nobody waits for a lock.');
  fill('oldest', oldest.map((lock) => lockRow(lock, held, leaseLeft)), 'No lock is held.');
  fill('ending', ending_first.map((lock) => lockRow(lock, leaseLeft, waiting)), 'No lock is held.');
}

function lockRow(lock, ...columns) {
  const link = element('a', visible(lock.key), { href: hashOf(lock.key), className: 'name', dir: 'ltr' });
  const title = titled(link, who(lock));
  return { key: `${lock.token} ${lock.key}`, cells: [title, ...columns.map((column) => column(lock))] };
}

const leaseLeft = (lock) => (lock.lease_left_seconds === null ? '–' : duration(lock.lease_left_seconds));

const hashOf = (key) => `#lock=${encodeURIComponent(key)}`;

/** The newest answer to this kind of question; `null`: there was a newer question. */
async function ask(kind, path) {
  asked[kind].abort();
  const { signal } = (asked[kind] = new AbortController());
  try {
    const answer = await fetch(path, { signal });
    const text = await answer.text();
    if (answer.ok) return { found: JSON.parse(text) };
    return { status: answer.status, problem: text.trim() };
  } catch (error) {
    return signal.aborted ? null : { status: 0, problem: `the server does not answer: ${error.message}` };
  }
}

/** Shows the locks whose names begin with what was typed. */
async function search() {
  const prefix = byId('find').value.trim();
  const table = byId('found');
  if (!prefix) {
    asked.search.abort();
    table.hidden = true;
    setText(byId('count'), '');
    return;
  }
  const answer = await ask('search', `/locks?sort=queue&limit=50&prefix=${encodeURIComponent(prefix)}`);
  if (!answer) return;
  const { locks, next } = answer.found ?? { locks: [] };
  const found = `${next ? 'More than ' : ''}${count(locks.length)} held ${locks.length === 1 ? 'lock begins' : 'locks begin'} with this`;
  setText(byId('count'), answer.problem ?? (locks.length ? found : 'No lock whose name begins with this is held'));
  // The one is shown by itself.
  table.hidden = locks.length < 2;
  setText(table.caption, `Locks whose names begin with ${visible(prefix)}`);
  fill('found', locks.map((lock) => lockRow(lock, (of) => count(of.waiters), (of) => duration(of.held_seconds), leaseLeft)), '');
  const exact = locks.find((lock) => lock.key === prefix) ?? (locks.length === 1 ? locks[0] : null);
  if (exact) {
    history.replaceState(null, '', hashOf(exact.key));
    showLock(exact.key);
  }
}

/** Shows the lock that the address of this page names, if it names one. */
function showNamed() {
  showLock(new URLSearchParams(location.hash.slice(1)).get('lock'));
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
  byId('lock-held').hidden = true;
  isHeld = true;
  refreshLock();
}

/** Asks for the lock that is shown, which may have another holder by now. */
async function refreshLock() {
  const key = shown;
  // The server drops the space, without which a browser takes `.` and `..` for folders.
  const answer = key && isHeld && (await ask('lock', `/locks/${encodeURIComponent(key)}%20`));
  if (!answer || key !== shown) return;
  const lock = answer.found;
  isHeld = answer.status !== 404;
  byId('lock-held').hidden = !lock;
  if (lock && lock.token !== grant) {
    // The reason was one to take it from somebody else.
    if (grant) byId('reason').value = '';
    [grant, grantBefore] = [lock.token, grant];
  }
  const free = `${endOf(grant)}Nobody held it at ${clock(Date.now())}: it was free.`;
  const passed = () => (grantBefore ? `${endOf(grantBefore) || 'It was handed on. '}It is held by ${who(lock)} now.` : '');
  setText(byId('lock-state'), lock ? passed() : isHeld ? `Nothing is known of it: ${answer.problem}` : free);
  if (!lock) return;
  setText(byId('holder'), who(lock));
  setText(byId('since'), `${clock(Date.now() - 1000 * lock.held_seconds)}, for ${duration(lock.held_seconds)}`);
  setText(byId('left'), lock.lease_left_seconds === null ? 'it is being granted' : `${leaseLeft(lock)}, unless renewed`);
  setText(byId('waiting'), count(lock.waiters));
  setText(byId('token'), lock.token);
  drawCommand();
  const waiting = lock.queue.slice(0, 10).map((waiter) => {
    return { key: waiter.owner, cells: [who(waiter), duration(waiter.wait_left_seconds)] };
  });
  fill('queue', waiting, 'Nobody waits for it.');
}

/** What an operator did to a grant, if one did. */
function endOf(token) {
  const freed = last?.forced_releases.find((release) => release.key === shown && release.token === token);
  return freed ? `It was freed by force at ${clock(freed.at_ms)} (${visible(freed.reason)}). ` : '';
}

function drawCommand() {
  const reason = byId('reason').value.trim();
  setText(byId('command'), reason ? releaseCommand({ key: shown, token: grant }, reason) : '');
  byId('command').parentElement.hidden = byId('copy').hidden = !reason;
  byId('no-reason').hidden = reason !== '';
}

function drawForcedReleases(releases) {
  byId('forced').hidden = releases.length === 0;
  const rows = releases.map((release) => {
    const { at_ms, key, token, reason, by } = release;
    return { key: token, cells: [titled(visible(key), who(release)), clock(at_ms), titled(visible(reason), by)] };
  });
  fill('releases', rows, '');
}

async function copyCommand() {
  const button = byId('copy');
  try {
    await navigator.clipboard.writeText(byId('command').textContent);
    setText(button, 'Copied');
  } catch {
    // A browser may forbid it: then one key stroke is left to do.
    getSelection().selectAllChildren(byId('command'));
    setText(button, 'Selected: copy it');
  }
  setTimeout(() => setText(button, 'Copy the command'), 2000);
}

function followLocks() {
  let typing;
  byId('search').addEventListener('submit', (event) => {
    event.preventDefault();
    clearTimeout(typing);
    search();
  });
  byId('find').addEventListener('input', () => {
    clearTimeout(typing);
    typing = setTimeout(search, TYPING);
  });
  byId('reason').addEventListener('input', drawCommand);
  byId('copy').addEventListener('click', copyCommand);
  byId('close').addEventListener('click', () => {
    location.hash = '';
    byId('find').select();
  });
  addEventListener('hashchange', () => {
    showNamed();
    if (shown) byId('lock-name').focus();
  });
  showNamed();
}
