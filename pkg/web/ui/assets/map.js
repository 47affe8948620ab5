// The service map: zoom, pan, search and details.
addEventListener("DOMContentLoaded", () => {
  const svg = document.getElementById("map-svg");
  document.addEventListener("refreshed", ({ detail }) => {
    // The first services have arrived, or the last ones are gone: the page has other parts now.
    const isMap = (page) => Boolean(page.getElementById("map-svg"));
    if ((svg || document.querySelector(".map-nothing")) && isMap(document) !== isMap(detail)) location.reload();
  });
  if (!svg) return;
  const graph = document.getElementById("map-graph");
  const panel = document.getElementById("map-panel");
  const search = document.querySelector("#map-search input[type=search]");
  // The part of the map that is visible: its upper left corner, and pixels for each unit.
  const view = { x: 0, y: 0, scale: 1, fits: true };
  let chosen = "";

  const size = () => ({ width: Number(graph.dataset.width), height: Number(graph.dataset.height) });
  const show = () => {
    const { clientWidth: width, clientHeight: height } = svg.parentElement;
    svg.setAttribute("viewBox", `${view.x} ${view.y} ${width / view.scale} ${height / view.scale}`);
    svg.classList.toggle("far", view.scale < 0.5);
    const hidden = [view.x, view.y, size().width - view.x - width / view.scale, size().height - view.y - height / view.scale];
    // The margin of the map is empty.
    document.getElementById("map-more").hidden = Math.max(...hidden) < 25;
    // Sizes in the style sheet that stay the same on the screen.
    svg.style.setProperty("--pixel", String(1 / view.scale));
  };
  // Where a node or an edge is, in units of the map.
  const center = (element) => {
    const part = element.querySelector(element.matches(".node") ? ".shape" : "path");
    const box = part.getBBox();
    const move = element.transform.baseVal.consolidate()?.matrix;
    return { x: box.x + box.width / 2 + (move?.e ?? 0), y: box.y + box.height / 2 + (move?.f ?? 0) };
  };
  // The part of the frame that the details do not cover.
  const free = () => {
    const { clientWidth: width, clientHeight: height } = svg.parentElement;
    const isBelow = panel.offsetWidth > width / 2;
    return { width: isBelow ? width : width - panel.offsetWidth, height: isBelow ? Math.min(height, panel.offsetTop) : height };
  };
  const lookAt = (point) => {
    const { width, height } = free();
    view.x = point.x - width / 2 / view.scale;
    view.y = point.y - height / 2 / view.scale;
    show();
  };
  const problem = () => {
    const link = document.querySelector("#map-state strong + a[href^='#']");
    return link && document.getElementById(link.hash.slice(1));
  };
  // The least scale at which a map opens: names have 10 pixels.
  const readable = 0.75;
  // Gives the frame the height of the graph. It exceeds the window only to keep names readable.
  const resize = () => {
    const frame = svg.parentElement;
    const { width, height } = size();
    const rest = innerHeight - frame.getBoundingClientRect().top - scrollY - 70;
    const wanted = Math.min(height * Math.min(frame.clientWidth / width, 1.25), rest);
    // A very tall graph has to be dragged anyway.
    const least = height * readable < 1100 ? height * readable : Math.max(rest, 400);
    frame.style.setProperty("--height", `${Math.ceil(Math.max(wanted, least, 200))}px`);
  };
  // Shows the whole map. At first, if its names would be too small, it shows where a problem or the entry is.
  const fit = (isFirst) => {
    const frame = free();
    const { width, height } = size();
    const whole = Math.min(frame.width / width, frame.height / height, 1.25);
    view.scale = isFirst ? Math.max(whole, readable) : whole;
    view.fits = true;
    const sought = [...graph.querySelectorAll(".node")].find((node) => name(node) === search.defaultValue);
    const point = center(sought ?? problem() ?? graph.querySelector(".node"));
    // No empty space beside a map that is larger than the frame.
    const within = (at, length, pixels) => {
      const half = Math.min(pixels / view.scale, length) / 2;
      return Math.min(Math.max(at, half), length - half);
    };
    lookAt({ x: within(point.x, width, frame.width), y: within(point.y, height, frame.height) });
  };
  const zoom = (factor, x, y) => {
    const scale = Math.min(Math.max(view.scale * factor, 0.05), 4);
    view.x += x / view.scale - x / scale;
    view.y += y / view.scale - y / scale;
    view.scale = scale;
    view.fits = false;
    show();
  };
  const zoomCenter = (factor) => zoom(factor, svg.clientWidth / 2, svg.clientHeight / 2);

  // Marks the chosen element and what is connected to it, or what the search finds.
  const mark = () => {
    const wanted = search.value.trim().toLowerCase();
    const isSearching = document.activeElement === search && wanted;
    const related = new Set(chosen ? [chosen] : []);
    for (const edge of graph.querySelectorAll(".edge")) {
      const { from, to } = edge.dataset;
      if (edge.id === chosen || from === chosen || to === chosen) [edge.id, from, to].forEach((id) => related.add(id));
    }
    for (const element of graph.querySelectorAll(".node, .edge")) {
      const isFound = element.matches(".node") && name(element).toLowerCase().includes(wanted);
      element.classList.toggle("related", isSearching ? isFound : related.has(element.id));
      element.classList.toggle("chosen", element.id === chosen);
    }
    svg.classList.toggle("choosing", Boolean(isSearching || chosen));
  };
  const row = (id) => document.getElementById(`r${id}`);
  const name = (node) => row(node.id)?.querySelector("th").textContent ?? "";

  // The panel shows the row of the table below the map.
  const make = (tag, text, parent, attributes = {}) => {
    const element = document.createElement(tag);
    element.textContent = text;
    for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
    parent.append(element);
    return element;
  };
  const describe = () => {
    const source = chosen && row(chosen);
    panel.hidden = !source;
    if (!source) return;
    const scroll = panel.scrollTop;
    const hasFocus = panel.contains(document.activeElement) && document.activeElement.textContent;
    panel.replaceChildren();
    make("button", "✕", panel, { type: "button", class: "quiet close", "aria-label": "Close details" });
    const names = [...source.querySelectorAll("th")].map((cell) => cell.textContent);
    make("h2", names.join(" → "), panel, { dir: "auto" });
    const list = make("dl", "", panel);
    const heads = source.closest("table").querySelectorAll("thead th");
    [...source.cells].forEach((cell, place) => {
      if (cell.matches("th") || cell.querySelector("a") || !cell.hasChildNodes()) return;
      make("dt", heads[place].textContent, list);
      make("dd", "", list).append(...[...cell.childNodes].map((child) => child.cloneNode(true)));
    });
    const queries = source.querySelectorAll("a.query");
    if (queries.length) {
      const links = make("p", "Spans: ", panel);
      queries.forEach((link, place) => links.append(place ? " · " : "", link.cloneNode(true)));
    }
    const element = document.getElementById(chosen);
    if (element.matches(".group")) {
      make("a", "Unfold", make("p", "", panel), { href: element.getAttribute("href") });
    } else if (element.matches(".node")) {
      const links = make("p", "", panel);
      make("a", "Open service page", links, { href: element.getAttribute("href") });
      links.append(" · ");
      make("a", "Show its neighbors", links, { href: source.querySelector("td a").getAttribute("href") });
      for (const [title, own, other] of [["Called by", "to", "from"], ["Calls", "from", "to"]]) {
        const edges = [...graph.querySelectorAll(".edge")].filter((edge) => edge.dataset[own] === chosen);
        if (!edges.length) continue;
        make("h3", graph.querySelectorAll(".node").length < search.list.options.length ? `${title}, on this map` : title, panel);
        const items = make("ul", "", panel);
        for (const edge of edges) {
          const item = make("li", "", items);
          make("a", name(document.getElementById(edge.dataset[other])), item, { href: `#${edge.id}`, dir: "auto" });
          const cells = row(edge.id).querySelectorAll("td.number");
          make("span", cells[0].textContent, item);
          item.append(cells[1].firstElementChild.cloneNode(true));
        }
      }
    } else {
      for (const end of [element.dataset.from, element.dataset.to]) {
        make("p", "", panel).append(make("a", name(document.getElementById(end)), panel, { href: `#${end}`, dir: "auto" }));
      }
    }
    panel.scrollTop = scroll;
    if (hasFocus) [...panel.querySelectorAll("a, button")].find((item) => item.textContent === hasFocus)?.focus();
  };
  // Moves the map as little as it takes to show an element that is outside of the frame or below the details.
  const reveal = (element) => {
    const { width, height } = free();
    const { x, y } = center(element);
    const margin = Math.min(80, width / 4, height / 4);
    const missing = (at, length) => (at < 0 ? at - margin : at > length ? at - length + margin : 0);
    view.x += missing((x - view.x) * view.scale, width) / view.scale;
    view.y += missing((y - view.y) * view.scale, height) / view.scale;
    show();
  };
  const choose = (id, isMoving) => {
    const element = id && document.getElementById(id);
    chosen = element && graph.contains(element) ? id : "";
    // The top of a tall map may be above the window.
    panel.style.setProperty("--top", `${Math.max(0, -svg.getBoundingClientRect().top)}px`);
    // The address names the choice, so that it can be shared.
    history.replaceState(null, "", chosen ? `#${chosen}` : location.pathname + location.search);
    describe();
    mark();
    if (chosen && isMoving && view.scale < 0.6) {
      view.scale = 0.8;
      view.fits = false;
      lookAt(center(element));
    } else if (chosen) {
      reveal(element);
    }
  };

  // Links to elements of the map choose them, wherever they are on the page.
  addEventListener("click", (event) => {
    if (event.button || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    const link = event.target.closest?.("a");
    // A group is a plain link, which unfolds it.
    if (link?.matches(".group") && !wasDragged) return;
    const part = link?.closest("#map-graph .node, #map-graph .edge");
    const target = part?.id ?? link?.getAttribute("href")?.match(/^#([ne][0-9a-f]{16})$/)?.[1];
    if (target) {
      event.preventDefault();
      if (!wasDragged) choose(target, !part);
    } else if (event.target.closest?.(".map-panel .close") || (event.target === svg && !wasDragged)) {
      const last = chosen;
      choose("");
      if (event.target !== svg) document.getElementById(last)?.focus({ preventScroll: true });
    }
    const tool = event.target.closest?.("[data-zoom]")?.dataset.zoom;
    if (tool) ({ in: () => zoomCenter(1.4), out: () => zoomCenter(1 / 1.4), fit: () => fit() })[tool]();
  });

  // One pointer moves the map, two zoom it.
  const pointers = new Map();
  let wasDragged = false;
  const spot = (event) => {
    const box = svg.getBoundingClientRect();
    return { x: event.clientX - box.left, y: event.clientY - box.top };
  };
  svg.addEventListener("pointerdown", (event) => {
    if (event.button) return;
    if (!pointers.size) wasDragged = false;
    pointers.set(event.pointerId, spot(event));
  });
  addEventListener("pointermove", (event) => {
    const before = pointers.get(event.pointerId);
    if (!before) return;
    const now = spot(event);
    const far = Math.hypot(now.x - before.x, now.y - before.y);
    if (!wasDragged && far < 5) return;
    wasDragged = true;
    svg.classList.add("dragged");
    pointers.set(event.pointerId, now);
    const other = [...pointers].find(([id]) => id !== event.pointerId)?.[1];
    if (other) {
      const distance = (point) => Math.max(Math.hypot(point.x - other.x, point.y - other.y), 1);
      zoom(distance(now) / distance(before), (now.x + other.x) / 2, (now.y + other.y) / 2);
    } else {
      view.x -= (now.x - before.x) / view.scale;
      view.y -= (now.y - before.y) / view.scale;
      view.fits = false;
      show();
    }
  });
  for (const end of ["pointerup", "pointercancel"]) {
    addEventListener(end, (event) => {
      pointers.delete(event.pointerId);
      if (!pointers.size) svg.classList.remove("dragged");
    });
  }
  svg.addEventListener("dragstart", (event) => event.preventDefault());
  svg.addEventListener("wheel", (event) => {
    // The wheel alone scrolls the page, which can be longer than the window. Pinching sets `ctrlKey`, too.
    if (!event.ctrlKey && !event.metaKey) return;
    event.preventDefault();
    const { x, y } = spot(event);
    zoom(Math.exp(-Math.max(-60, Math.min(60, event.deltaY)) / 250), x, y);
  }, { passive: false });

  // Arrow keys go to the next node in that direction.
  const directions = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };
  document.getElementById("map").addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const keys = { "+": () => zoomCenter(1.4), "=": () => zoomCenter(1.4), "-": () => zoomCenter(1 / 1.4), 0: () => fit(), Escape: () => choose("") };
    const focused = document.activeElement.closest("#map-graph a");
    const direction = focused && directions[event.key];
    if (keys[event.key]) keys[event.key]();
    if (!direction) return;
    event.preventDefault();
    const from = center(focused);
    const away = (node) => {
      const to = center(node);
      const [x, y] = [to.x - from.x, to.y - from.y];
      const ahead = x * direction[0] + y * direction[1];
      return ahead > 1 ? ahead + 3 * Math.abs(x * direction[1] + y * direction[0]) : Infinity;
    };
    const next = [...graph.querySelectorAll(".node")].filter((node) => node !== focused)
      .map((node) => [away(node), node]).sort(([one], [other]) => one - other)[0];
    if (next && next[0] < Infinity) next[1].focus({ preventScroll: true });
  });
  // An element that gets the focus comes into view.
  graph.addEventListener("focusin", (event) => {
    svg.parentElement.scrollTo(0, 0);
    if (!pointers.size) reveal(event.target.closest("a"));
  });

  search.addEventListener("input", () => {
    mark();
    // Some of what is found is to be visible.
    const { width, height } = free();
    const isVisible = ({ x, y }) => x > view.x && y > view.y && x < view.x + width / view.scale && y < view.y + height / view.scale;
    const found = [...graph.querySelectorAll(".node.related")];
    if (found.length && !found.some((node) => isVisible(center(node)))) fit();
  });
  search.addEventListener("focus", mark);
  search.addEventListener("blur", mark);
  // Enter chooses the first service that is found. The server finds those that are not drawn.
  search.form.addEventListener("submit", (event) => {
    const wanted = search.value.trim().toLowerCase();
    const found = [...graph.querySelectorAll(".node:not(.group)")].filter((node) => name(node).toLowerCase().includes(wanted));
    const known = [...search.list.options].filter((option) => option.value.toLowerCase().includes(wanted));
    const best = found.find((node) => name(node).toLowerCase() === wanted) ?? (found.length === known.length && found[0]);
    if (!best || !wanted) return;
    event.preventDefault();
    choose(best.id, true);
    best.focus({ preventScroll: true });
  });

  const age = () => {
    const time = document.querySelector("#map-time [data-ago]");
    if (!time) return;
    const seconds = Math.max(0, Math.round((Date.now() - Number(time.dataset.ago)) / 1000));
    time.textContent = seconds < 120 ? `Updated ${seconds} s ago` : `Updated ${Math.round(seconds / 60)} min ago`;
  };
  setInterval(age, 1000);

  // Where nodes are, to keep the view on them when new ones move them.
  const places = () => new Map([...graph.querySelectorAll(".node")].map((node) => [node.id, center(node)]));
  let before = places();
  document.addEventListener("refreshed", () => {
    const now = places();
    if (!now.size) return;
    resize();
    if (!document.getElementById(chosen)) chosen = "";
    const middle = { x: view.x + svg.clientWidth / 2 / view.scale, y: view.y + svg.clientHeight / 2 / view.scale };
    const distance = ([, point]) => Math.hypot(point.x - middle.x, point.y - middle.y);
    const still = [...before].filter(([id]) => now.has(id));
    const anchor = still.find(([id]) => id === chosen) ?? still.sort((one, other) => distance(one) - distance(other))[0];
    const hasMoved = anchor && (now.get(anchor[0]).x !== anchor[1].x || now.get(anchor[0]).y !== anchor[1].y);
    if (!anchor || (view.fits && (hasMoved || now.size !== before.size))) {
      fit(true);
    } else if (hasMoved) {
      view.x += now.get(anchor[0]).x - anchor[1].x;
      view.y += now.get(anchor[0]).y - anchor[1].y;
      show();
    }
    before = now;
    describe();
    mark();
    age();
  });
  new ResizeObserver(() => (view.fits ? fit(true) : show())).observe(svg.parentElement);
  // A phone shows only a corner of the map, and the tables show the rest.
  if (innerWidth < 600 && !document.querySelector("#map-groups details")) document.getElementById("map-tables").open = true;
  addEventListener("resize", resize);
  resize();
  fit(true);
  age();
  if (location.hash) choose(location.hash.slice(1), true);
});
