// Tables, charts and forms of the other pages.

// Links with `data-swap` replace one element by that of the new page, so that the filter and the
// place on the page stay.
addEventListener("click", async (event) => {
  const link = event.target.closest?.("a[data-swap]");
  if (!link || event.button || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  try {
    const response = await fetch(link.href, { headers: { accept: "text/html" } });
    if (!response.ok || response.redirected) throw new Error(`status ${response.status}`);
    const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
    const next = fresh.getElementById(link.dataset.swap);
    document.getElementById(link.dataset.swap).replaceWith(document.importNode(next, true));
    history.replaceState(null, "", link.href);
    const same = [...document.querySelectorAll("a[data-swap]")].find((other) => other.href === link.href);
    same?.focus({ preventScroll: true });
    show();
  } catch {
    location.href = link.href;
  }
});

// <input data-filter="ID"> hides rows whose `data-name` lacks its text.
function filter(input) {
  const wanted = input.value.trim().toLowerCase();
  const rows = document.querySelectorAll(`#${input.dataset.filter} [data-name]`);
  let count = 0;
  for (const row of rows) {
    row.hidden = !row.dataset.name.toLowerCase().includes(wanted);
    if (!row.hidden) count += 1;
  }
  const total = document.querySelector(`[data-count="${input.dataset.filter}"]`);
  if (!total) return;
  total.dataset.all ??= total.textContent;
  total.textContent = wanted ? `${count} of ${total.dataset.all}` : total.dataset.all;
}

// What the server cannot know: the time zone, and what is typed in the filter.
function show() {
  for (const time of document.querySelectorAll("time[datetime]")) {
    time.title = `${new Date(time.dateTime).toLocaleString()} in your time zone`;
  }
  for (const input of document.querySelectorAll("input[data-filter]")) filter(input);
}
addEventListener("DOMContentLoaded", show);
addEventListener("input", (event) => { if (event.target.dataset?.filter) filter(event.target); });

document.addEventListener("refreshed", (event) => {
  // The first span has arrived, and this address has another page now.
  const waits = document.getElementById("send-status");
  if (waits && !event.detail.getElementById("send-status")) location.reload();
  show();
});

// The value and the time below the pointer.
addEventListener("pointermove", (event) => {
  const plot = event.target.closest?.(".plot");
  for (const old of document.querySelectorAll(".tip, .cursor")) old.remove();
  if (!plot?.dataset.until) return;
  const area = plot.querySelector("svg").getBoundingClientRect();
  const labels = plot.dataset.labels.split("|");
  const share = (event.clientX - area.left) / area.width;
  if (share < 0 || share > 1 || event.clientY > area.bottom) return;
  const at = Math.round(share * (labels.length - 1));
  const ago = (labels.length - 1 - at) * Number(plot.dataset.step) * 1000;
  const time = new Date(Number(plot.dataset.until) - ago).toISOString().slice(11, 19);
  const [cursor, tip] = ["cursor", "tip"].map((name) => {
    const element = document.createElement("div");
    element.className = name;
    plot.append(element);
    return element;
  });
  tip.textContent = `${labels[at] || "no data"} at ${time} UTC`;
  const left = area.left - plot.getBoundingClientRect().left;
  const x = left + (at / Math.max(labels.length - 1, 1)) * area.width;
  cursor.style.left = `${x}px`;
  tip.style.left = `${Math.min(Math.max(x - tip.offsetWidth / 2, 0), plot.offsetWidth - tip.offsetWidth)}px`;
});
