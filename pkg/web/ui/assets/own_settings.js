// The form for a tenant's own settings: suggests attributes, and says that a preview is running.

const FIRST_SUGGESTIONS = 8;

// Returns the attributes in the table #attributes. Those that make useful labels come first: several values, but not many.
function sentAttributes() {
  const found = new Map();
  for (const { dataset } of document.querySelectorAll("#attributes [data-attribute]")) {
    const name = dataset.attribute.slice(dataset.attribute.indexOf(".") + 1);
    const attribute = { name, values: Number(dataset.values), isMany: "many" in dataset };
    // A line of a text area cannot hold every name, and the service is a label already.
    const isUsable = name === name.trim() && !/\p{Cc}/u.test(name) && name !== "service.name";
    if (isUsable && !(found.get(name)?.values > attribute.values)) found.set(name, attribute);
  }
  const rank = ({ values, isMany }) => (isMany ? 2 : Number(values < 2));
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

// <div data-suggest="ID"> gets a button for each attribute, which adds it to that field or removes it.
function suggest() {
  const attributes = sentAttributes();
  for (const list of document.querySelectorAll("[data-suggest]")) {
    const field = document.getElementById(list.dataset.suggest);
    const showsAll = "all" in list.dataset || attributes.length <= FIRST_SUGGESTIONS + 1;
    const shown = showsAll ? attributes : attributes.slice(0, FIRST_SUGGESTIONS);
    const next = list.cloneNode();
    next.append(shown.length ? "You send:" : "Suggestions appear when spans arrive.", ...shown.map((it) => suggestion(it, field)));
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
