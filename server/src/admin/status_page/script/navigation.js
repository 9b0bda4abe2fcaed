
// The URL, whose query has the order of the locks, and whose fragment names a key or a section.

/** The section or other element that a fragment such as `#cluster` names. */
const targetOf = ({ hash }) => byId(hash.slice(1));

/** Links only to the sections that this server has. */
function drawSectionLinks() {
  for (const link of document.querySelectorAll('header a')) link.hidden = targetOf(link).hidden;
}

function scrollToNamedSection() {
  if (location.hash) targetOf(location)?.scrollIntoView();
}

/** Shows the lock that the fragment names, if any. */
function showNamedLock() {
  showLock(new URLSearchParams(location.hash.slice(1)).get('lock'));
}

function followLocation() {
  byId('orders').addEventListener('click', (event) => {
    // With a modifier key, the browser opens the link elsewhere.
    if (!event.target.search || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    history.pushState(null, '', event.target.search + location.hash);
    showOrder();
  });
  addEventListener('popstate', () => {
    // This event also reports a new fragment, which is no reason to repeat a search.
    if (byId('orders').querySelector('[aria-current]').dataset.sort !== order()) showOrder();
  });
  addEventListener('hashchange', () => {
    // A link to a section leaves the selected key open.
    if (targetOf(location)) return;
    showNamedLock();
    if (shown) byId('lock-name').focus();
  });
  showOrder();
  showNamedLock();
}
