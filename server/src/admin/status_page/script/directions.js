
// The way to another member's status page: a link, an SSH tunnel, or both.

const hostOf = (address) => address.replace(/:\d+$/, '');
const isLoopback = (host) => /^(localhost|127(\.\d+){3}|\[::1\])$/i.test(host);

/** A link to the page at `address`, with this page's order and key. */
function pageLink(address, className = '') {
  const url = `${location.protocol}//${address}/`;
  return element('a', url, { href: url + location.search + location.hash, className });
}

/**
 * Explains in paragraphs how to open a member's page. This page may not connect to other origins, so it infers
 * what the browser can reach from the member's addresses, and assumes that the member has this node's settings.
 */
function directionsTo({ slot, client, admin }, introduction = '') {
  const node = `${introduction}Node ${slot} (client address ${client}) serves its status page at `;
  if (!admin) return [paragraph(node, 'its --admin address, if it has one.')];
  const [machine, bound] = [hostOf(client), hostOf(admin)];
  const isWildcard = bound === '0.0.0.0' || bound === '[::]';
  const withPort = (host) => host + admin.slice(bound.length);
  const host = isWildcard ? machine : bound;
  if (isLoopback(machine) && isLoopback(host)) return [paragraph(node, pageLink(withPort(host), 'button'), ' on the same machine.')];

  // Avoid this page's port, which may be a tunnel too.
  const port = location.port === '9226' ? 9225 : 9226;
  const target = isWildcard ? withPort(bound === '[::]' ? '[::1]' : '127.0.0.1') : admin;
  const command = `ssh -L ${shellWord(`${port}:${target}`)} ${shellWord(machine.replace(/^\[|\]$/g, ''))}`;
  const tunnel = [pageLink(`127.0.0.1:${port}`), ' through this tunnel: ', element('code', command)];
  // Without an admin secret, a server shows its page only to its own machine.
  const isReachable = !isLoopback(host) && (last.has_admin_secret || host === location.hostname);
  if (!isReachable) return [paragraph(node, ...tunnel)];
  const direct = paragraph(node, pageLink(withPort(host), 'button'));
  // A browser that reaches this node through a tunnel may have no route to the others.
  return isLoopback(location.hostname) ? [direct, paragraph('If your browser cannot reach that address, open ', ...tunnel)] : [direct];
}
