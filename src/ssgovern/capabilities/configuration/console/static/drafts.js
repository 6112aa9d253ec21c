// Keeps the edit in the form of a text area with data-editor: as a draft in the browser's storage until it is
// published or cancelled, or its author logs out (login.js). A secret's text is never stored.
(() => {
  "use strict";
  const PREFIX = "ssgovern-draft:",
    KEPT_MS = 7 * 86400000;
  const meta = document.querySelector("meta[name=editor-words]"),
    words = JSON.parse(meta.content);
  const area = document.querySelector("textarea[data-editor]");
  if (!area) return;
  const { form } = area,
    target = new URL(form.action);
  // The version that the edit began with is a parameter of the action, or a field.
  const version = target.searchParams.get("version") ?? form.elements.version?.value;
  target.searchParams.delete("version");
  // The edit of a proposal's text has a draft of its own.
  if (form.elements.continued) target.searchParams.set("proposal", form.elements.continued.value);
  const key = `${PREFIX}${meta.dataset.user} ${target.pathname}${target.search}`;
  const fields = [...form.elements].filter((el) => el.name && el.type !== "checkbox");
  const valuesNow = () => Object.fromEntries(fields.map((el) => [el.name, el.value]));
  const original = valuesNow();
  const isEdited = () =>
    fields.some((el) => el.name !== "version" && el.value !== original[el.name]);
  const isSecret = () =>
    form.dataset.secret !== undefined || Boolean(form.elements.secret?.checked);
  let stored = null,
    isFinished = false,
    began = version;

  // Storage can be full or forbidden. The browser then asks before it leaves the page.
  function withStorage(use) {
    try {
      return use(localStorage);
    } catch (error) {
      console.warn("no draft:", error.name);
      return null;
    }
  }
  function save() {
    form.toggleAttribute("data-unsaved", isEdited());
    stored = withStorage((storage) => {
      // Another tab's draft of the same item gives way only to a newer edit.
      if (storage.getItem(key) === stored || isSecret()) storage.removeItem(key);
      if (isFinished || !isEdited() || isSecret()) return null;
      storage.setItem(key, JSON.stringify({ at: Date.now(), began, values: valuesNow() }));
      return storage.getItem(key);
    });
  }
  const isStored = () =>
    stored !== null && withStorage((storage) => storage.getItem(key)) === stored;
  function finish() {
    isFinished = true;
    save();
  }
  function fill(values) {
    for (const el of fields) el.value = values[el.name] ?? el.value;
    area.dispatchEvent(new Event("input", { bubbles: true }));
  }
  function notice(id, text, control) {
    document.getElementById(id)?.remove();
    const el = Object.assign(document.createElement("p"), {
      id,
      className: "notice kept",
      role: "status",
    });
    el.append(text, control ?? "");
    form.prepend(el);
    return el;
  }

  const draft = withStorage((storage) => {
    for (const name of Object.keys(storage).filter((each) => each.startsWith(PREFIX))) {
      if (Date.now() - JSON.parse(storage.getItem(name)).at > KEPT_MS) storage.removeItem(name);
    }
    stored = storage.getItem(key);
    return JSON.parse(stored);
  });
  form.addEventListener("input", save);
  // Once htmx listens, so that the draft is checked.
  document.addEventListener("DOMContentLoaded", () => {
    if (!draft) return;
    began = draft.began;
    fill(draft.values);
    if (isEdited()) {
      const discard = Object.assign(document.createElement("button"), {
        type: "button",
        id: "discard",
        textContent: words.draft_discard,
      });
      const text = words.draft_restored.replace(
        "{time}",
        new Date(draft.at).toLocaleString(document.documentElement.lang),
      );
      const el = notice(
        "draft",
        began === version ? text : `${text} ${words.draft_overtaken}`,
        discard,
      );
      discard.addEventListener("click", () => {
        began = version;
        fill(original);
        el.remove();
      });
    } else {
      began = version;
      fill(original);
    }
  });
  document.addEventListener("ssgovern:done", finish);
  addEventListener("beforeunload", (e) => {
    if (isEdited() && !isStored() && !isFinished) e.preventDefault();
  });
  form.addEventListener("click", (e) => {
    if (e.target.matches("#check + a")) finish();
    if (!e.target.dataset.merged) return;
    // The node has merged the edit with what somebody else published meanwhile.
    const merged = JSON.parse(e.target.dataset.merged);
    began = merged.version;
    fill(merged);
    document.getElementById("draft")?.remove();
    document.getElementById("check").focus();
    form.requestSubmit();
  });
})();
