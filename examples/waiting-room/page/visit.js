// The visitor's own visit: join, wait, select a seat and buy it.

import { byId, count, setText } from './dom.js';

const SEATS_PER_ROW = 40;

let socket;
let firstPosition;
/** The selected or bought seat, or null for the best available one. */
let selected = null;

const seatName = (seat) => `${String.fromCharCode(65 + Math.floor(seat / SEATS_PER_ROW))}${(seat % SEATS_PER_ROW) + 1}`;

function show(state, headline, detail) {
  document.body.dataset.visit = state;
  setText('headline', headline);
  setText('detail', detail);
  byId('join').hidden = state !== 'ended';
  byId('actions').hidden = state === 'ended' || state === 'bought';
  byId('progress').hidden = state !== 'waiting';
  byId('buy').hidden = state !== 'admitted';
  byId('buy').disabled = false;
}

function select(seat) {
  selected = seat;
  [...byId('seats').children].forEach((cell, index) => cell.classList.toggle('yours', index === seat));
  setText('buy', seat === null ? 'Buy the best available seat' : `Buy seat ${seatName(seat)}`);
}

/** Closes the socket, which gives up the position or the permit. */
function end(state, headline, detail, seat = null) {
  socket.onclose = socket.onmessage = null;
  socket.close();
  select(seat);
  show(state, headline, detail);
}

const handlers = {
  waiting({ position, rejoined }) {
    firstPosition = Math.max(firstPosition, position);
    byId('progress').value = 1 - position / firstPosition;
    const detail = rejoined ? 'is your new position. A server failure lost the previous one.' : 'is your position. Keep this page open.';
    show('waiting', count(position), detail);
  },
  admitted({ seconds }) {
    select(null);
    show('admitted', 'It’s your turn', `Select a seat on the map within ${seconds} seconds.`);
  },
  unavailable({ seat }) {
    select(null);
    show('admitted', 'It’s your turn', `Seat ${seatName(seat)} is not available. Select another seat.`);
  },
  bought: ({ seat }) => end('bought', `Seat ${seatName(seat)}`, `It’s yours, ${byId('name').value.trim()}. Enjoy the show!`, seat),
  ended: ({ reason }) => end('ended', 'No ticket yet', reason),
};

byId('join').onsubmit = (event) => {
  event.preventDefault();
  firstPosition = 0;
  show('joining', 'Joining…', 'Waiting for your position.');
  socket = new WebSocket(`ws://${location.host}/visit?${new URLSearchParams({ name: byId('name').value })}`);
  socket.onmessage = ({ data }) => {
    const message = JSON.parse(data);
    handlers[message.state](message);
  };
  socket.onclose = () => end('ended', 'Disconnected', 'The connection to the shop was lost.');
};

byId('leave').onclick = () => end('ended', 'You have left', 'If you join again, you start at the back of the queue.');

byId('seats').onclick = ({ target }) => {
  if (document.body.dataset.visit === 'admitted' && target.matches('i:not(.sold)')) {
    select([...byId('seats').children].indexOf(target));
  }
};

byId('buy').onclick = () => {
  byId('buy').disabled = true;
  socket.send(selected ?? 'best');
};
