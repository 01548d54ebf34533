// Requests to the proxy, and the elements and texts that all parts of the console use.
//
// Names come from clients. They are added as text nodes, never as HTML, and without the characters that
// would reorder or hide text.

const TIMEOUT = 5_000;
const LONGEST_CELL = 120;
/** The items that a table shows until the operator asks for more. */
const FOLDED = 10;
export const TOKEN = 'everlock-admin-token';
/** The proxy takes no other admin token. With another one in its headers, a request may fail without status 401. */
const POSSIBLE_TOKEN = /^[!-~]{1,512}$/;

export const byId = (id) => document.getElementById(id);
export const pause = (ms) => new Promise((done) => { setTimeout(done, ms); });

const SPECIAL = /[\p{Cc}\p{Bidi_Control}\u2028\u2029\u206a-\u206f]/gu;
const printable = (text) => text.replace(SPECIAL, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`);

export function element(name, attributes, ...children) {
  const made = document.createElement(name);
  for (const [attribute, value] of Object.entries(attributes)) made.setAttribute(attribute, value);
  made.append(...children.map((child) => (typeof child === 'string' ? printable(child) : child)));
  return made;
}

/** Sets a text, unless it is there already: screen readers announce each change of a status. */
export function say(id, text) {
  if (byId(id).textContent !== printable(text)) byId(id).textContent = printable(text);
}

export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;

/** A text without its middle if it is very long, so that it does not push other rows out of sight. */
function shortened(text) {
  const chars = [...text];
  if (chars.length <= LONGEST_CELL) return text;
  const shown = `${chars.slice(0, 0.6 * LONGEST_CELL).join('')} … ${chars.slice(-0.3 * LONGEST_CELL).join('')}`;
  return element('span', { title: printable(text) }, shown);
}

/** Fills a table's body. Cells are texts or elements. Those that are unchanged stay, with their focus and selection. */
export function table(id, rows, empty = 'None') {
  const body = byId(id);
  const heads = [...body.parentElement.tHead.rows[0].cells];
  // On a narrow screen, each cell shows the name of its column.
  const cell = (content, column) => element('td', { 'data-name': heads[column].textContent },
    content instanceof Node ? content : shortened(String(content)));
  const wanted = rows.length ? rows.map((cells) => cells.map(cell)) : [[element('td', { colspan: heads.length }, empty)]];
  while (body.rows.length > wanted.length) body.lastElementChild.remove();
  wanted.forEach((cells, index) => {
    const row = body.rows[index] ?? body.insertRow();
    if (row.cells.length !== cells.length) row.replaceChildren(...cells);
    else cells.forEach((made, column) => { if (!made.isEqualNode(row.cells[column])) row.cells[column].replaceWith(made); });
  });
}

export const number = (value) => value.toLocaleString('en');
export const time = (ms) => new Date(ms).toLocaleTimeString([], { hourCycle: 'h23' });

/**
 * Fills a table with the rows of its first items, and says below it how many it leaves out. A button there shows the
 * other `items`. `all` is their number, with those that the proxy has not sent.
 */
export function foldedTable(id, items, rowsOf, { noun, all = items.length, empty }) {
  const button = byId(`${id}-fold`);
  const isOpen = () => button.getAttribute('aria-expanded') === 'true';
  const show = () => {
    const shown = isOpen() ? items : items.slice(0, FOLDED);
    table(id, shown.flatMap(rowsOf), empty);
    const advice = isOpen() && shown.length < all ? ' Use the search to find the others.' : '';
    say(`${id}-shown`, `This table shows ${number(shown.length)} of ${number(all)} ${noun}.${advice}`);
    const more = `Show ${items.length < all ? 'the first' : 'all'} ${number(items.length)}`;
    say(button.id, isOpen() ? `Show only ${FOLDED}` : more);
    button.parentElement.hidden = all <= FOLDED;
  };
  button.onclick = () => {
    button.setAttribute('aria-expanded', !isOpen());
    show();
  };
  show();
}

export function duration(ms) {
  if (ms === null) return '–';
  if (ms < 1_000) return `${ms} ms`;
  if (ms < 120_000) return `${+(ms / 1_000).toFixed(1)} s`;
  if (ms < 7_200_000) return `${+(ms / 60_000).toFixed(1)} min`;
  if (ms < 172_800_000) return `${+(ms / 3_600_000).toFixed(1)} h`;
  return `${+(ms / 86_400_000).toFixed(1)} days`;
}

/** Requests a path with the admin token. */
export function request(path, { headers, ...options } = {}) {
  const token = sessionStorage.getItem(TOKEN) ?? '';
  const all = { ...headers, ...POSSIBLE_TOKEN.test(token) && { authorization: `Bearer ${token}` } };
  return fetch(path, { cache: 'no-store', signal: AbortSignal.timeout(TIMEOUT), ...options, headers: all });
}

/** Posts JSON to a route of the console, and returns that of the response. The `cause` of a refusal is that JSON. */
export async function post(route, body, timeout = TIMEOUT) {
  const response = await request(`/console/${route}`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', 'x-everlock-console': '1' },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(timeout),
  });
  const answer = await response.json();
  if (!response.ok) throw new Error(answer.message, { cause: answer });
  return answer;
}
