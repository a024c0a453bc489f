// @ts-check
// Keeps an open page up to date, shows times in the reader's own zone, and copies commands. Everything can be read without it.

/** How often a page that can be seen asks whether anything has changed. */
const REFRESH_MS = 2000;
/** How long a form that was sent cannot be sent again: the second click of a double click does nothing. */
const RESEND_MS = 5000;

const offline = document.getElementById("offline");
const sessionEnded = document.getElementById("session-ended");
let tag = "";

/**
 * Shows moments in local time, and distances from now.
 * @param {ParentNode} part
 */
function showTimes(part) {
  for (const element of part.querySelectorAll("time")) {
    const at = new Date(element.dateTime);
    if (element.hasAttribute("data-ago")) {
      const seconds = (at.getTime() - Date.now()) / 1000;
      const waits = element.dataset.ago === "next" && seconds < 0;
      element.textContent = waits ? "with the next message" : distance(seconds);
      element.title = at.toLocaleString();
    } else {
      const isToday = at.toDateString() === new Date().toDateString();
      element.textContent = isToday ? at.toLocaleTimeString() : at.toLocaleString();
      element.title = at.toISOString();
    }
  }
}

/**
 * Says seconds from now as the server does.
 * @param {number} seconds
 */
function distance(seconds) {
  const size = Math.round(Math.abs(seconds));
  if (size === 0) return "now";
  let text = `${Math.floor(size / 86400)} days`;
  if (size < 100) text = `${size} s`;
  else if (size < 6000) text = `${Math.floor(size / 60)} min`;
  else if (size < 172800) text = `${Math.floor(size / 3600)} h`;
  return seconds < 0 ? `${text} ago` : `in ${text}`;
}

/** Shows the times of a filter in local time, as all others. The hub gets them with their zone. */
function localizeTimeFields() {
  for (const field of document.querySelectorAll("input[data-utc]")) {
    if (!(field instanceof HTMLInputElement)) continue;
    field.closest("label")?.querySelector("[data-zone]")?.remove();
    if (field.defaultValue) {
      const at = new Date(`${field.defaultValue}Z`);
      field.value = new Date(at.getTime() - at.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
    }
    field.form?.addEventListener("formdata", (event) => {
      if (field.value) event.formData.set(field.name, new Date(field.value).toISOString());
    });
  }
}

/**
 * Puts the address that people use into commands: behind a proxy the node does not know it.
 * @param {ParentNode} part
 */
function correctOrigins(part) {
  const known = document.body.dataset.origin;
  if (!known || known === location.origin) return;
  for (const button of part.querySelectorAll("[data-copy]")) {
    const text = button.getAttribute("data-copy")?.replaceAll(known, location.origin) ?? "";
    button.setAttribute("data-copy", text);
    if (button.previousElementSibling) button.previousElementSibling.textContent = text;
  }
}

/**
 * Whether the reader is doing something in this part of the page.
 * @param {Element} part
 */
function isBusy(part) {
  const selection = getSelection();
  const isSelected = selection !== null && !selection.isCollapsed && selection.containsNode(part, true);
  return isSelected || part.querySelector(":popover-open, input:checked, details[open]") !== null;
}

/**
 * What the keyboard reaches.
 * @param {Element} part
 * @returns {HTMLElement[]}
 */
function reachable(part) {
  return Array.from(part.querySelectorAll("a, button, input, summary, [tabindex]"));
}

/**
 * The text of a part, without the keys of its forms: they differ in every answer.
 * @param {Element} part
 */
function withoutKeys(part) {
  return part.innerHTML.replaceAll(/(name="key" value=")[^"]*/g, "$1");
}

/**
 * Replaces what has changed. The focus stays where it is.
 * @param {string} html
 */
function update(html) {
  const fresh = new DOMParser().parseFromString(html, "text/html");
  for (const part of document.querySelectorAll("[data-live]")) {
    const next = fresh.getElementById(part.id);
    if (next === null || isBusy(part)) continue;
    showTimes(next);
    correctOrigins(next);
    fillAll(next);
    if (withoutKeys(next) === withoutKeys(part)) continue;
    const focused = reachable(part).indexOf(/** @type {HTMLElement} */ (document.activeElement));
    const scrolled = part.querySelector(".map")?.scrollLeft ?? 0;
    part.replaceChildren(...next.childNodes);
    part.querySelector(".map")?.scrollTo(scrolled, 0);
    if (focused >= 0) reachable(part)[focused]?.focus({ preventScroll: true });
  }
}

function hasUnsentInput() {
  const fields = [...document.querySelectorAll("input"), ...document.querySelectorAll("textarea")];
  return fields.some((field) => field.type !== "checkbox" && field.checkVisibility() && field.value !== field.defaultValue);
}

/** Asks whether the page has changed. */
async function refresh() {
  if (document.hidden || document.querySelector("[data-live]") === null) return;
  let answers = false;
  try {
    const headers = tag ? { "If-None-Match": tag } : undefined;
    const response = await fetch(location.href, { headers, signal: AbortSignal.timeout(10_000) });
    if (response.redirected) {
      // The session has ended. A reload signs in again, but would lose what the reader has typed.
      if (!hasUnsentInput()) location.reload();
      else if (sessionEnded) sessionEnded.hidden = false;
      return;
    }
    if (sessionEnded) sessionEnded.hidden = true;
    if (response.ok) {
      tag = response.headers.get("ETag") ?? "";
      update(await response.text());
    }
    answers = response.status < 500;
  } catch {
    // The node is away, or restarts: the next try follows.
  }
  if (offline) offline.hidden = answers;
}

async function follow() {
  await refresh();
  setTimeout(follow, REFRESH_MS);
}

/**
 * Copies text; false if the browser refuses. Over plain HTTP only a selection can be copied.
 * @param {string} text
 */
async function copyText(text) {
  if (isSecureContext) {
    await navigator.clipboard.writeText(text);
    return true;
  }
  const focused = document.activeElement;
  const field = document.createElement("textarea");
  field.value = text;
  document.body.append(field);
  field.focus({ preventScroll: true });
  field.select();
  const isCopied = document.execCommand("copy");
  field.remove();
  if (focused instanceof HTMLElement) focused.focus({ preventScroll: true });
  return isCopied;
}

document.addEventListener("click", async (event) => {
  const target = event.target;
  if (!(target instanceof HTMLElement)) return;
  const { copy, back, confirm: question } = target.dataset;
  if (question !== undefined && !confirm(question)) event.preventDefault();
  if (back !== undefined && history.length > 1) {
    event.preventDefault();
    history.back();
  }
  if (copy !== undefined) {
    const label = target.textContent;
    if (!(await copyText(copy))) return;
    target.textContent = "Copied";
    setTimeout(() => {
      target.textContent = label;
    }, 1500);
  }
});

/**
 * When each form was sent, by its id.
 * @type {Map<string | null, number>}
 */
const sent = new Map();

document.addEventListener("submit", (event) => {
  // Fields called `id` or `method` hide the properties of the form.
  if (!(event.target instanceof HTMLFormElement) || event.target.getAttribute("method") !== "post") return;
  const id = event.target.getAttribute("id");
  const last = sent.get(id);
  if (last !== undefined && event.timeStamp - last < RESEND_MS) event.preventDefault();
  else sent.set(id, event.timeStamp);
});

// Whoever comes back to the page may send the form again.
addEventListener("pageshow", () => sent.clear());

/**
 * Puts what stands in the fields of a sheet into its commands. They have ‹name› in single quotes, and some in JSON, too. A
 * command with an empty field cannot be copied, unless the field has a default.
 * @param {Element} sheet
 */
function fill(sheet) {
  const field = sheet.querySelector("[data-fill]");
  if (!(field instanceof HTMLInputElement || field instanceof HTMLTextAreaElement)) return;
  const mark = `‹${field.dataset.fill}›`;
  const typed = field.value.trim() ? field.value : (field.dataset.default ?? field.value);
  for (const button of sheet.querySelectorAll("[data-copy]")) {
    const form = button.getAttribute("data-form") ?? button.getAttribute("data-copy") ?? "";
    // The mark comes last: a sender's text before it may look the same.
    const start = form.lastIndexOf(mark);
    const value = form[start - 1] === '"' ? JSON.stringify(typed).slice(1, -1) : typed;
    const text = form.slice(0, start) + (value.replaceAll("'", "'\\''") || mark) + form.slice(start + mark.length);
    button.toggleAttribute("disabled", !typed.trim());
    button.setAttribute("data-form", form);
    button.setAttribute("data-copy", text);
    if (button.previousElementSibling) button.previousElementSibling.textContent = text;
  }
}

/** @param {ParentNode} part */
function fillAll(part) {
  for (const sheet of part.querySelectorAll(".sheet")) fill(sheet);
}

document.addEventListener("input", (event) => {
  const sheet = event.target instanceof Element && event.target.closest(".sheet");
  if (sheet) fill(sheet);
});

document.addEventListener("change", (event) => {
  const all = event.target;
  if (!(all instanceof HTMLInputElement) || all.dataset.all === undefined) return;
  for (const box of document.getElementsByName(all.dataset.all)) {
    if (box instanceof HTMLInputElement) box.checked = all.checked;
  }
});

document.addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof HTMLInputElement || event.target instanceof HTMLTextAreaElement;
  if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  document.getElementById("q")?.focus();
});

document.addEventListener("visibilitychange", refresh);
document.querySelector("nav [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
showTimes(document);
localizeTimeFields();
correctOrigins(document);
fillAll(document);
// On a narrow screen, the map begins where the trouble is.
const trouble = document.querySelector(".node.focus") ?? document.querySelector(".node.failing");
trouble?.closest(".map")?.scrollTo(trouble.getBoundingClientRect().left - innerWidth / 2, 0);
setInterval(showTimes, 1000, document);
setTimeout(follow, REFRESH_MS);
