"use strict";
// Every page: refreshes live elements and copies text. Pages work without this script.
document.documentElement.classList.add("scripted");

// Brings each element that has `data-live` to the state of the one with the same id in a fresh
// copy of the page. Elements inside are changed in place, so that the focus, the place in the
// text and what is typed stay.
async function refresh(main) {
  if (document.hidden) return;
  const response = await fetch(location.href, { headers: { accept: "text/html" } });
  if (!response.ok || response.redirected) throw new Error(`status ${response.status}`);
  const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
  const focused = document.activeElement;
  for (const old of main.querySelectorAll("[data-live][id]")) {
    const next = old.isConnected && fresh.getElementById(old.id);
    if (next) update(old, next);
  }
  if (focused !== document.activeElement && focused.isConnected) focused.focus({ preventScroll: true });
  document.dispatchEvent(new CustomEvent("refreshed", { detail: fresh }));
}

// Makes a node equal to `next`. Children that have an id are found by it, others by their place.
function update(old, next) {
  if (old.nodeName !== next.nodeName || old.id !== next.id) {
    old.replaceWith(document.importNode(next, true));
    return;
  }
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  if (old.isEqualNode(next)) return;
  // Whether something is open is the user's choice.
  const isOwn = (name) => name === "open";
  for (const name of old.getAttributeNames()) {
    if (!next.hasAttribute(name) && !isOwn(name)) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value && !isOwn(name)) old.setAttribute(name, value);
  }
  // Most elements have only text, and a large page has tens of thousands of them.
  const isText = ({ childNodes }) => childNodes.length === 1 && childNodes[0].nodeType === Node.TEXT_NODE;
  if (isText(old) && isText(next)) {
    update(old.firstChild, next.firstChild);
    return;
  }
  const known = new Map();
  const wanted = new Set();
  for (const child of old.children) if (child.id) known.set(child.id, child);
  for (const child of next.children) if (child.id) wanted.add(child.id);
  let place = old.firstChild;
  for (const child of next.childNodes) {
    // What is gone is removed first, so that what stays does not have to move.
    while (place?.id && !wanted.has(place.id)) {
      const gone = place;
      place = place.nextSibling;
      gone.remove();
    }
    const same = child.id ? known.get(child.id) : place && !place.id ? place : null;
    if (!same) {
      old.insertBefore(document.importNode(child, true), place);
    } else {
      if (same === place) place = place.nextSibling;
      else old.insertBefore(same, place);
      update(same, child);
    }
  }
  while (place) {
    const gone = place;
    place = place.nextSibling;
    gone.remove();
  }
}

addEventListener("DOMContentLoaded", () => {
  const main = document.querySelector("main[data-refresh]");
  if (main) {
    // Another script may change the interval.
    const pause = () => Number(main.dataset.refresh) * 1000;
    const again = () => refresh(main)
      .then(() => main.removeAttribute("data-offline"), () => main.setAttribute("data-offline", ""))
      .finally(() => setTimeout(again, pause()));
    setTimeout(again, pause());
  }
});

// <button data-copy="ID"> copies the text of the element with that id.
addEventListener("click", async (event) => {
  const button = event.target.closest?.("button[data-copy]");
  const source = button && document.getElementById(button.dataset.copy);
  if (!source) return;
  try {
    await navigator.clipboard.writeText(source.textContent);
  } catch {
    // Without HTTPS only the older way to copy works, and only for text that is shown.
    const around = source.closest("details");
    if (around) around.open = true;
    getSelection().selectAllChildren(source);
    if (!document.execCommand("copy")) return;
  }
  const label = button.textContent;
  if (label === "Copied") return;
  button.textContent = "Copied";
  setTimeout(() => { button.textContent = label; }, 1500);
});
