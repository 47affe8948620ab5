// The query editor and its chart.

addEventListener("DOMContentLoaded", () => {
  const form = document.getElementById("query-form");
  const editor = form?.elements.q;
  if (!editor) return;
  editor.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
    event.preventDefault();
    form.requestSubmit();
  });
  form.addEventListener("change", (event) => { if (event.target.name === "since") form.requestSubmit(); });
  // The cursor goes to the mistake.
  const { line, column } = editor.dataset;
  if (!line) return;
  const lines = editor.value.split("\n").slice(0, Number(line));
  const before = [...(lines.pop() ?? "")].slice(0, Number(column) - 1).join("");
  const place = [...lines, before].join("\n").length;
  editor.focus();
  editor.setSelectionRange(place, place);
});

// The chart shows the values below the pointer. Dragging selects a time range to zoom to.
addEventListener("DOMContentLoaded", () => {
  const graph = document.getElementById("graph");
  if (!graph) return;
  const canvas = graph.querySelector(".canvas");
  const [from, until, step] = ["from", "until", "step"].map((name) => Number(graph.dataset[name]));
  const series = [...graph.querySelectorAll("data")].map((data) => ({
    name: data.textContent,
    place: data.dataset.series,
    color: [...graph.querySelector(`.line[data-series="${data.dataset.series}"]`).classList].slice(1).join(" "),
    values: new Map(data.value.split("|").map((pair) => pair.split("="))),
  }));
  const make = (className, parent = canvas) => {
    const element = document.createElement("div");
    element.className = className;
    parent.append(element);
    return element;
  };
  const share = (event) => {
    const box = canvas.getBoundingClientRect();
    return Math.min(Math.max((event.clientX - box.left) / box.width, 0), 1);
  };
  let start = null;
  const clear = () => canvas.querySelectorAll(".values, .now-line, .selection").forEach((old) => old.remove());
  const select = (end) => {
    const selection = make("selection");
    selection.style.left = `${Math.min(start, end) * 100}%`;
    selection.style.width = `${Math.abs(end - start) * 100}%`;
  };
  const describe = (at) => {
    // The times of samples are multiples of the step.
    const time = Math.round((from + at * (until - from)) / step) * step;
    const known = series.filter(({ values }) => values.has(String(time)));
    if (!known.length) return;
    const x = (time - from) / Math.max(until - from, 1);
    make("now-line").style.left = `${x * 100}%`;
    const box = make("values");
    box.append(`${new Date(time).toISOString().slice(11, 19)} UTC`);
    for (const { name, color, values } of known.slice(0, 12)) {
      const row = make("", box);
      for (const [className, text] of [[`swatch ${color}`, ""], ["", name], ["", values.get(String(time))]]) {
        const cell = document.createElement("span");
        cell.className = className;
        cell.textContent = text;
        row.append(cell);
      }
    }
    box.style[x > 0.5 ? "right" : "left"] = `calc(${(x > 0.5 ? 1 - x : x) * 100}% + .8rem)`;
  };
  canvas.addEventListener("pointermove", (event) => {
    clear();
    if (start !== null) select(share(event));
    describe(share(event));
  });
  canvas.addEventListener("pointerleave", () => { if (start === null) clear(); });
  canvas.addEventListener("pointerdown", (event) => {
    if (event.button || event.pointerType === "touch" || event.target.closest("a")) return;
    start = share(event);
    canvas.setPointerCapture(event.pointerId);
    event.preventDefault();
  });
  canvas.addEventListener("pointerup", (event) => {
    if (start === null) return;
    const [first, last] = [start, share(event)].sort((one, other) => one - other);
    start = null;
    clear();
    if (last - first < 0.01) return;
    const second = (at) => (from + at * (until - from)) / 1000;
    const url = new URL(graph.dataset.zoom, location.href);
    url.searchParams.delete("since");
    url.searchParams.set("start", Math.floor(second(first)));
    url.searchParams.set("end", Math.ceil(second(last)));
    location.href = url;
  });
  canvas.addEventListener("pointercancel", () => { start = null; clear(); });

  // A row of the table highlights its line.
  const table = document.querySelector(".legend");
  const highlight = (event) => {
    const row = event.type === "pointerleave" ? null : event.target.closest("tr[data-series]");
    for (const line of canvas.querySelectorAll(".line")) {
      line.classList.toggle("faded", Boolean(row) && line.dataset.series !== row.dataset.series);
    }
  };
  for (const type of ["pointerover", "pointerleave", "focusin"]) table?.addEventListener(type, highlight);
});
