
// Text formatting, shell quoting and table helpers.

const byId = (id) => document.getElementById(id);

/** Skips no-op updates, so that screen readers do not repeat the text and selections survive. */
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Like `setText`, for child elements. */
function setChildren(parent, children) {
  const isSame = children.length === parent.children.length && children.every((child, at) => child.isEqualNode(parent.children[at]));
  if (!isSame) parent.replaceChildren(...children);
}

/** `3 s`, `4 min 7 s`, `2 h 5 min`, `3 d 4 h`. */
function duration(seconds) {
  const whole = Math.floor(seconds);
  const units = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']];
  const first = units.findIndex(([length]) => whole >= length);
  if (first < 0) return '0 s';
  const parts = units.slice(first, first + 2).map(([length, unit], at) => {
    const count = Math.floor(at === 0 ? whole / length : (whole % units[first][0]) / length);
    return `${count} ${unit}`;
  });
  return parts.join(' ');
}

/** How far the server's clock is ahead of the browser's, in milliseconds. */
let clockOffset = 0;

/** The current time by the server's clock, which all times on the page use. */
const serverNow = () => Date.now() + clockOffset;

/** The time of day, with the date unless that is today. */
function clock(millis, options = {}) {
  const time = new Date(millis);
  const isToday = time.toDateString() === new Date(serverNow()).toDateString();
  return isToday ? time.toLocaleTimeString([], options) : time.toLocaleString([], options);
}

/** Formats a number. Small values get decimals. */
const count = (number) => number.toLocaleString(undefined, { maximumFractionDigits: number < 1 ? 2 : number < 10 ? 1 : 0 });

/** Invisible and bidirectional control characters, except the plain space. */
const HIDDEN = /(?! )[\p{C}\p{Z}]/gu;

/** Escapes the invisible characters in a name. */
function visible(name) {
  return name.replace(HIDDEN, (hidden) => `\\u{${hidden.codePointAt(0).toString(16)}}`);
}

/** Quotes any text as one shell word. */
function shellWord(text) {
  if (/^[\w@%+=:,./-]+$/.test(text)) return text;
  if (text.search(HIDDEN) < 0) return `'${text.replaceAll("'", "'\\''")}'`;
  // ANSI-C quoting (bash, zsh, ksh), with invisible characters as octal bytes.
  const numbers = (hidden) => {
    const bytes = [...new TextEncoder().encode(hidden)];
    return bytes.map((byte) => `\\${byte.toString(8).padStart(3, '0')}`).join('');
  };
  return `$'${text.replace(/['\\]/g, '\\$&').replace(HIDDEN, numbers)}'`;
}

/** The command that releases this grant, and no later one. */
function releaseCommand({ key, token }, reason) {
  // As a separate word, a reason that starts with a dash would be taken for an option.
  const options = `--force --token ${token} --reason=${shellWord(reason)}${adminOption()}`;
  const name = shellWord(key);
  return /^-/.test(key) ? `ticketing release ${options} -- ${name}` : `ticketing release ${name} ${options}`;
}

/** The `--admin` option for this page's address, unless that is the default. */
function adminOption() {
  if (location.protocol === 'https:') return ` --admin ${shellWord(location.origin)}`;
  const address = `${location.hostname.replace(/^localhost$/i, '127.0.0.1')}:${location.port || 80}`;
  return address === '127.0.0.1:9225' ? '' : ` --admin ${shellWord(address)}`;
}

/**
 * Renders rows into a table body. Existing rows keep their elements, so that focus and the
 * screen reader's position are preserved.
 * @param {string} id of the table
 * @param {{key: string, cells: (string | Node)[]}[]} rows a `Node` cell replaces the previous one
 * @param {string} empty the text for an empty table
 */
function fill(id, rows, empty) {
  const body = byId(id).tBodies[0];
  const heads = [...byId(id).tHead.rows[0].cells];
  const before = new Map([...body.rows].map((row) => [row.dataset.key, row]));
  const after = rows.map(({ key, cells }) => {
    const row = before.get(key) ?? newRow(key, heads);
    cells.forEach((cell, at) => {
      if (typeof cell === 'string') setText(row.cells[at], cell);
      else if (!row.cells[at].firstChild?.isEqualNode(cell)) row.cells[at].replaceChildren(cell);
    });
    return row;
  });
  if (after.length === 0) after.push(before.get('') ?? emptyRow(heads.length));
  if (rows.length === 0) setText(after[0].cells[0], empty);
  if (after.length === body.rows.length && after.every((row, at) => row === body.rows[at])) return;
  const focused = document.activeElement;
  body.replaceChildren(...after);
  if (body.contains(focused)) focused.focus({ preventScroll: true });
}

function newRow(key, heads) {
  const row = document.createElement('tr');
  row.dataset.key = key;
  heads.forEach((head, at) => {
    const cell = document.createElement(at === 0 ? 'th' : 'td');
    if (at === 0) cell.scope = 'row';
    cell.className = head.className;
    row.append(cell);
  });
  return row;
}

function emptyRow(columns) {
  const row = document.createElement('tr');
  row.dataset.key = '';
  const cell = row.insertCell();
  cell.colSpan = columns;
  cell.className = 'empty';
  return row;
}

/** Creates an element with text content. */
function element(tag, text, properties = {}) {
  const created = Object.assign(document.createElement(tag), properties);
  created.textContent = text;
  return created;
}

/** Creates a paragraph of texts and elements. */
function paragraph(...parts) {
  const created = document.createElement('p');
  created.append(...parts);
  return created;
}

/** A row title with a note below it. */
function titled(title, note) {
  const both = document.createElement('div');
  both.append(title, element('span', note, { className: 'holder' }));
  return both;
}
