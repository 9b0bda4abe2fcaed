// Draws the whole sale from the events that overview.py produces.

import { byId, count, element, setText } from './dom.js';

const PHASES = {
  arriving: () => 'Buyers are arriving',
  countdown: (sale) => `Doors open in ${sale.opensIn} s`,
  selling: () => 'On sale now',
  closing: () => 'Last buyers',
  over: () => 'The sale has closed',
};

function drawQueue({ waiting, done, crowd, history, crash, samples }) {
  setText('waiting', count(waiting));
  setText('done', count(done));
  const duration = Math.max(10, history.at(-1)?.[0] ?? 0);
  const peak = 1.05 * Math.max(crowd, ...history.map(([, length]) => length));
  const points = history.map(([time, length]) => [(100 * time) / duration, 100 - (100 * length) / peak]);
  byId('line').setAttribute('points', ['0,100', ...points].join(' '));
  byId('area').setAttribute('points', ['0,100', ...points, [points.at(-1)?.[0] ?? 0, 100]].join(' '));
  byId('crash').hidden = !crash;
  if (crash) byId('crash').style.right = `${Math.max(0, 100 - (100 * crash.time) / duration)}%`;
  byId('samples').replaceChildren(...samples.map(([name, status]) => element('li', '', element('bdi', '', name), element('span', '', status))));
}

function drawRoom({ inside, limit }) {
  setText('inside', count(inside.length));
  setText('limit', count(limit));
  const slots = Math.max(limit, ...inside.map(({ slot }) => slot + 1));
  const permits = Array.from({ length: slots }, () => element('span', ''));
  for (const { slot, number, isVisitor } of inside) permits[slot] = element('span', isVisitor ? 'yours' : 'held', String(number));
  byId('permits').replaceChildren(...permits);
}

function drawSeats({ seats }) {
  const map = byId('seats');
  while (map.children.length < seats.length) map.append(element('i', ''));
  [...map.children].forEach((cell, seat) => cell.classList.toggle('sold', seats[seat] === '1'));
  setText('sold', count(seats.replaceAll('0', '').length));
  setText('capacity', count(seats.length));
}

function drawCluster({ roles, crash, events }) {
  const nodes = Object.entries(roles).map(([name, role]) => {
    const note = name === crash?.node ? [element('em', '', role === 'unreachable' ? 'killed' : 'killed, restarted')] : [];
    return element('li', role, element('b', '', `Node ${name}`), element('span', '', role), ...note);
  });
  byId('nodes').replaceChildren(...nodes);
  byId('events').replaceChildren(...events.map(([time, text]) => element('li', '', element('span', '', `${time.toFixed(1)} s`), text)));
}

function drawAudit({ checks }) {
  byId('audit').hidden = checks.length === 0;
  const items = checks.map(({ name, passed, evidence }) =>
    element('li', passed ? 'passed' : 'failed', element('em', '', passed ? 'Pass' : 'Fail'), element('b', '', name), element('span', '', evidence)),
  );
  byId('checks').replaceChildren(...items);
}

const source = new EventSource('/overview');

source.onmessage = ({ data }) => {
  const sale = JSON.parse(data);
  document.body.dataset.phase = sale.phase;
  setText('phase', PHASES[sale.phase](sale));
  byId('open').hidden = sale.phase !== 'countdown';
  for (const draw of [drawQueue, drawRoom, drawSeats, drawCluster, drawAudit]) draw(sale);
  if (sale.phase === 'over') source.close();
};

source.onerror = () => {
  document.body.dataset.phase = 'disconnected';
  setText('phase', 'Disconnected');
  byId('open').hidden = true;
};

byId('open').onclick = () => fetch('/open', { method: 'POST' });
