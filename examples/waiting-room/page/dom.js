// Helpers for both scripts. Text enters the page only as text nodes, so a visitor's name is never parsed as HTML.

export const byId = (id) => document.getElementById(id);

export const count = (number) => number.toLocaleString('en-US');

/** Creates an element. Strings among the children become text nodes. */
export function element(tag, className, ...children) {
  const created = document.createElement(tag);
  created.className = className;
  created.append(...children);
  return created;
}

/** Sets an element's text, unless it is unchanged: a screen reader would announce it again. */
export function setText(id, text) {
  if (byId(id).textContent !== text) byId(id).textContent = text;
}
