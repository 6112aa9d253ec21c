// Keeps what a person has entered in any form, and sends each action once. A form needs no markup for this.
(() => {
  "use strict";
  const FIELDS = "input:not([type=hidden], [type=file]), select, textarea";

  function isChanged(field) {
    if (field.matches("select")) {
      const initial = [...field.options].findIndex((option) => option.defaultSelected);
      return field.selectedIndex !== Math.max(initial, Math.min(0, field.length - 1));
    }
    if (field.matches("[type=checkbox], [type=radio]"))
      return field.checked !== field.defaultChecked;
    return field.value !== field.defaultValue;
  }
  const changedIn = (root) => [...root.querySelectorAll(FIELDS)].filter(isChanged);

  // --- a check: the fields in its result outlast the next results, also those that lack them
  const keyOf = (field) =>
    field.matches("[type=checkbox], [type=radio]") ? `${field.name}=${field.value}` : field.name;
  function restore(root, fields) {
    const byKey = new Map(fields.map((field) => [keyOf(field), field]));
    for (const fresh of root.querySelectorAll(FIELDS)) {
      const entered = byKey.get(keyOf(fresh));
      if (entered && entered !== fresh) fresh.replaceWith(entered);
    }
  }
  const enteredIn = new WeakMap();
  document.addEventListener("htmx:beforeSwap", ({ detail: { target } }) => {
    if (target.closest("form"))
      enteredIn.set(target, [...new Set([...(enteredIn.get(target) ?? []), ...changedIn(target)])]);
  });
  document.addEventListener("htmx:afterSwap", ({ detail: { target } }) =>
    restore(target, enteredIn.get(target) ?? []),
  );

  // --- a live update: a changed form stays whole, so it still states the version that the person saw
  function keepForms(old, fresh) {
    const [before, after] = [old, fresh].map((root) =>
      root.matches("form") ? [root] : [...root.querySelectorAll("form")],
    );
    const changed = before.filter((form) => changedIn(form).length);
    if (changed.includes(old)) return { piece: old, isKept: true };
    for (const form of changed) {
      const id = form.getAttribute("id");
      const same = id
        ? after.find((it) => it.getAttribute("id") === id)
        : after[before.indexOf(form)];
      same?.replaceWith(form);
    }
    return { piece: fresh, isKept: changed.length > 0 };
  }

  // --- Enter presses the next main button. `data-form` joins parts that are not in one form element.
  document.addEventListener("keydown", (e) => {
    // While Chinese is being typed, Enter belongs to the input method.
    if (e.key !== "Enter" || e.isComposing || e.defaultPrevented) return;
    // A key that is held down would also press the button that the first press has focused.
    if (e.repeat && e.target.matches("input, button")) e.preventDefault();
    if (e.repeat || !e.target.matches("input:not([type=file], .code *)")) return;
    const form = e.target.closest("[data-form]") ?? e.target.form;
    const main = [...(form?.querySelectorAll("button.primary") ?? [])].find(
      (button) =>
        button.checkVisibility() &&
        e.target.compareDocumentPosition(button) & Node.DOCUMENT_POSITION_FOLLOWING,
    );
    // Without a button, a browser submits only a form that has one field.
    const hasNoButton = e.target.form?.querySelector("button:not([type=button])") === null;
    if (!main && !hasNoButton) return;
    e.preventDefault();
    if (main) main.click();
    else e.target.form.requestSubmit();
  });

  // --- a double submission acts once
  document.addEventListener(
    "click",
    (e) => {
      // The second click may hit a button that has appeared since the first.
      if (e.detail < 2 || !e.target.closest("button:is(:not([type=button]), [hx-post], .primary)"))
        return;
      e.preventDefault();
      e.stopPropagation();
    },
    true,
  );
  const pending = new Set();
  let isLeaving = false;
  document.addEventListener("ssgovern:done", () => {
    isLeaving = true;
  });
  // htmx would queue the second request of an element, and send it after the first.
  document.addEventListener("htmx:confirm", (e) => {
    if (isLeaving || pending.has(e.detail.path)) {
      e.preventDefault();
      e.stopImmediatePropagation();
    }
  });
  document.addEventListener("htmx:beforeSend", ({ detail: { xhr, elt, requestConfig } }) => {
    const { path } = requestConfig;
    if (!path.startsWith("/do/")) return;
    pending.add(path);
    xhr.addEventListener("loadend", () => {
      pending.delete(path);
      if (!elt.matches("main form:not([data-then])")) return;
      // A field beside a value shows that value, so after a conflict it must show the new one.
      if (xhr.status === 200 || (xhr.status === 409 && !elt.matches(".form"))) {
        elt.reset();
        // A focused field would hold back the live update.
        if (elt.contains(document.activeElement))
          elt.querySelector("button:not([type=button])")?.focus();
      }
    });
  });

  // Whether a reload would lose an entry, a response, a secret that is shown once, or the next page.
  const isAtStake = () =>
    isLeaving ||
    pending.size > 0 ||
    document.querySelector("#sheet[open], [data-unsaved]") !== null ||
    [...document.querySelectorAll("form[hx-post]")].some((form) => changedIn(form).length);

  window.ssgovernEntries = { changedIn, restore, keepForms, isAtStake };
})();
