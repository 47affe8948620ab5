// The form for a tenant's own settings: suggests attributes, and says that a preview is running.

const FIRST_SUGGESTIONS = 8;
const MAX_REFRESH_SECONDS = 60;

// Returns the attributes in the table #attributes that begin with `scope`. Those that make useful labels come first: several
// values, but not many. Settings for resources make no such labels, and need those with the most values.
function sentAttributes(scope = "") {
  const found = new Map();
  for (const { dataset } of document.querySelectorAll("#attributes [data-attribute]")) {
    if (!dataset.attribute.startsWith(scope)) continue;
    const name = dataset.attribute.slice(dataset.attribute.indexOf(".") + 1);
    const attribute = { name, values: Number(dataset.values), isMany: "many" in dataset };
    // A line of a text area cannot hold every name, and the service is a label already.
    const isUsable = name === name.trim() && !/\p{Cc}/u.test(name) && name !== "service.name";
    if (isUsable && !(found.get(name)?.values > attribute.values)) found.set(name, attribute);
  }
  const rank = ({ values, isMany }) => {
    if (scope) return -values;
    return isMany ? 2 : Number(values < 2);
  };
  return [...found.values()].sort((one, other) => rank(one) - rank(other) || one.name.localeCompare(other.name));
}

function namesIn(field) {
  return field.value.split("\n").map((line) => line.trim()).filter(Boolean);
}

function suggestion({ name, values, isMany }, field) {
  const button = Object.assign(document.createElement("button"), { type: "button", value: name });
  const count = document.createElement("span");
  count.className = isMany ? "wait" : "dim";
  count.textContent = isMany ? `${values}+ values` : `${values} ${values === 1 ? "value" : "values"}`;
  button.append(`${name} `, count);
  button.setAttribute("aria-pressed", namesIn(field).includes(name));
  return button;
}

// <div data-suggest="ID" data-scope="PREFIX"> gets a button for each attribute, which adds it to that field or removes it.
function suggest() {
  for (const list of document.querySelectorAll("[data-suggest]")) {
    const field = document.getElementById(list.dataset.suggest);
    const attributes = sentAttributes(list.dataset.scope);
    const showsAll = "all" in list.dataset || attributes.length <= FIRST_SUGGESTIONS + 1;
    const shown = showsAll ? attributes : attributes.slice(0, FIRST_SUGGESTIONS);
    const next = list.cloneNode();
    next.append(shown.length ? "You send:" : "Suggestions appear when such attributes arrive.", ...shown.map((it) => suggestion(it, field)));
    if (shown.length < attributes.length) {
      const textContent = `${attributes.length - shown.length} more`;
      next.append(Object.assign(document.createElement("button"), { type: "button", textContent }));
    }
    if (list.isEqualNode(next)) continue;
    const focused = list.contains(document.activeElement) ? document.activeElement.value : null;
    list.replaceChildren(...next.childNodes);
    if (focused === null) continue;
    const buttons = [...list.querySelectorAll("button")];
    (buttons.find((it) => it.value === focused) ?? buttons[FIRST_SUGGESTIONS])?.focus({ preventScroll: true });
  }
}
addEventListener("DOMContentLoaded", suggest);
document.addEventListener("refreshed", suggest);
addEventListener("input", (event) => { if (event.target.closest?.(".control")) suggest(); });

// Each refresh reads the store, so they get rarer while they bring nothing new.
let lastAttributes;
document.addEventListener("refreshed", () => {
  const { dataset } = document.querySelector("main");
  const attributes = document.getElementById("attributes")?.textContent;
  if (attributes === lastAttributes) dataset.refresh = Math.min(2 * dataset.refresh, MAX_REFRESH_SECONDS);
  lastAttributes = attributes;
});

addEventListener("click", (event) => {
  const button = event.target.closest?.("[data-suggest] button");
  if (!button) return;
  const list = button.parentElement;
  const field = document.getElementById(list.dataset.suggest);
  const names = namesIn(field);
  if (!button.value) list.dataset.all = "";
  else if (names.includes(button.value)) field.value = names.filter((name) => name !== button.value).join("\n");
  else field.value = field.type === "textarea" ? [...names, button.value].join("\n") : button.value;
  suggest();
});

// <button data-busy="TEXT"> shows that text in #busy until the next page arrives.
addEventListener("submit", ({ submitter }) => {
  if (submitter?.dataset.busy) document.getElementById("busy").textContent = submitter.dataset.busy;
});
