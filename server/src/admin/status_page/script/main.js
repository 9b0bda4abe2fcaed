
// The page as a whole: it hears of the server each second, and says plainly when it does not.

/** Without news for so long, in milliseconds, the server counts as gone: it may be looking at very many locks. */
const PATIENCE = 7000;

/** So does one that ends so many connections in a row without a word; it ends each one after its word. */
const FAILURES = 3;

/** Between two tries to reach it again, in milliseconds. */
const RETRY = 2000;

let events = null;
/** What was last heard, and when. */
let last = null;
let heardAt = performance.now();
let failures = 0;

/** Asks for events, but not while nobody sees the page. */
function follow() {
  events?.close();
  events = null;
  if (document.hidden) return;
  events = new EventSource('/events');
  events.addEventListener('full', () => {
    hear();
    say('care', 'Too many people have this page open.', 'It goes on as soon as one of them closes it.');
  });
  events.onmessage = ({ data }) => {
    hear();
    last = JSON.parse(data);
    draw(last);
  };
  events.onerror = () => {
    failures += 1;
    if (failures === FAILURES) retry();
  };
}

function hear() {
  heardAt = performance.now();
  failures = 0;
}

function draw(server) {
  document.body.classList.remove('gone');
  setText(byId('moment'), `as of ${clock(server.at_ms, { timeZoneName: 'short' })}`);
  const { unseen } = server.locks;
  byId('skip').hidden = byId('locks').hidden = byId('traffic').hidden = unseen === 'elsewhere';
  if (!unseen) drawTops(server.locks);
  drawForcedReleases(server.forced_releases);
  drawCharts(server.charts);
  drawServer(server);
  say(...verdict(server));
  if (shown) refreshLock();
}

/** What an operator must know first: a state, one line, what to do, and what may soon be in the way. */
function verdict(server) {
  const { obstacle, decides, cluster, locks, warnings } = server;
  const leader = cluster?.members.find(({ health }) => health === 'leads');
  if (obstacle) return ['bad', `This server grants nothing: ${obstacle}.`, leader && !decides ? whereabouts(leader) : '', warnings];
  if (!decides && leader) return [warnings.length ? 'care' : 'well', `This node does not lead: ${leader.slot} does.`, whereabouts(leader), warnings];
  if (!decides) return ['bad', 'No leader is known: nothing is granted until there is one.', '', warnings];
  const grants = cluster ? 'This node leads, and grants locks.' : 'This server grants locks.';
  const busy = locks.unseen ? 'It was too busy to tell of them: below stands what it told before.' : '';
  return [busy || warnings.length ? 'care' : 'well', grants, busy, warnings];
}

/** How to get to the page of another node. */
function wayTo({ slot, client, admin }) {
  const node = `Node ${slot}, which clients reach at ${client},`;
  if (!admin) return `${node} has its page at its own --admin address, if it has one.`;
  const host = client.replace(/:\d+$/, '');
  if (/^(localhost$|127\.|\[::1\])/.test(host)) return `${node} has its page at http://${admin}/ on the same machine.`;
  // Another port than this page has, which may have come through a tunnel, too.
  const port = location.port === '9226' ? 9225 : 9226;
  const tunnel = `ssh -L ${shellWord(`${port}:${admin}`)} ${shellWord(host.replace(/^\[|\]$/g, ''))}`;
  return `${node} has its page at http://127.0.0.1:${port}/ once you have made a tunnel: ${tunnel}`;
}

const whereabouts = (leader) => `The leader knows who holds what. ${wayTo(leader)}`;

/** A text in which the addresses of pages can be followed. */
function linked(text) {
  return text.split(/(http:\/\/[\da-f.:[\]]+\/)/).map((part, at) => (at % 2 ? element('a', part, { href: part }) : part));
}

function say(state, headline, advice, warnings = []) {
  byId('notice').dataset.state = state;
  setText(byId('headline'), headline);
  if (byId('advice').textContent !== advice) byId('advice').replaceChildren(...linked(advice));
  const list = byId('warnings');
  const told = [...list.children].map(({ textContent }) => textContent);
  // What does not change is not read out again.
  if (told.join('\n') !== warnings.join('\n')) list.replaceChildren(...warnings.map((warning) => element('li', warning)));
}

/** Says that the server is gone, and tries to reach it again. */
function retry() {
  document.body.classList.add('gone');
  const others = last?.cluster?.members.filter(({ slot }) => slot !== last.cluster.own) ?? [];
  const since = last ? ` since ${clock(last.at_ms)}` : '';
  const advice = ['One of the others may lead now.', ...others.map(wayTo)].join('\n');
  say('bad', `The server has not answered${since}. This page goes on trying.`, others.length ? advice : '');
  follow();
}

followLocks();
follow();
setInterval(() => {
  const isOverdue = performance.now() - heardAt > PATIENCE || failures >= FAILURES;
  if (isOverdue && !document.hidden) retry();
}, RETRY);
document.addEventListener('visibilitychange', () => {
  heardAt = performance.now();
  follow();
});
