// What all forms do: show an error at its field, pick a choice, and hide the fields that do not apply.
(() => {
  "use strict";

  function clearErrors(form) {
    for (const el of form.querySelectorAll("[data-fault]")) el.hidden = true;
    for (const el of form.querySelectorAll("[aria-invalid]")) el.removeAttribute("aria-invalid");
  }
  // Shows an error at the named field, or else at the end of the form.
  function showError(form, name, text, { focus = true } = {}) {
    clearErrors(form);
    const own = name && form.querySelector(`[data-fault~="${CSS.escape(name)}"]`);
    const place =
      own && !own.closest(".field[hidden]") ? own : form.querySelector('[data-fault="*"]');
    if (!place) return;
    place.textContent = text;
    place.hidden = false;
    const group = place.closest("details");
    if (group) group.open = true;
    const input = place
      .closest(".field, label, fieldset")
      ?.querySelector("input, select, textarea");
    input?.setAttribute("aria-invalid", "true");
    if (focus) input?.focus();
  }
  window.ssgovernForms = { clearErrors, showError };

  document.addEventListener("htmx:afterRequest", (e) => {
    const { xhr, elt, requestConfig, successful } = e.detail;
    const form = elt.closest("#sheet, form.form");
    if (!form || requestConfig.verb === "get") return;
    let result = {};
    try {
      result = JSON.parse(xhr.responseText);
    } catch {
      /* not JSON: show the HTTP status instead */
    }
    if (!successful && ![0, 401].includes(xhr.status) && !result.fields?.hazards)
      showError(form, result.fields?.field, result.detail || `HTTP ${xhr.status}`);
    if (successful && elt.getAttribute("hx-swap") === "none") clearErrors(form);
  });

  // A choice replaces the text. In a list it is added, or removed if it is there.
  function choose(input, value) {
    const listed =
      input.dataset.isList === undefined
        ? []
        : input.value.split(/[,，、]/).map((each) => each.trim());
    const others = listed.filter((each) => each && each !== value);
    input.value = (listed.includes(value) ? others : [...others, value]).join(", ");
    input.dispatchEvent(new Event("input", { bubbles: true }));
  }
  window.ssgovernForms.choose = choose;
  document.addEventListener("click", (e) => {
    const value = e.target.dataset?.choice;
    if (value !== undefined) choose(e.target.closest(".field").querySelector("input"), value);
  });

  // An input holds the ids of namespaces, so the `output` beside it shows their names.
  function showNames() {
    for (const output of document.querySelectorAll(".field output")) {
      const input = output.closest(".grant, .field").querySelector("input");
      const ids = input.value.split(/[,，、]/).map((each) => each.trim());
      const named = [...(input.list?.options ?? [])].filter((each) => each.label !== each.value);
      output.value = named
        .filter((each) => ids.includes(each.value))
        .map((each) => each.label)
        .join(", ");
    }
  }
  for (const name of ["input", "htmx:afterSwap"]) document.addEventListener(name, showNames);
  showNames();

  // `data-only="type:email,webhook"` shows a part of a form only while the field `type` has one of these values.
  // An input that has a text stays, because its text would still be sent.
  function showParts() {
    for (const part of document.querySelectorAll("[data-only]")) {
      const [name, values] = part.dataset.only.split(":");
      const isFilled = [...part.querySelectorAll("input")].some((each) => each.value);
      part.hidden =
        !isFilled && !values.split(",").includes(part.closest("form").elements[name].value);
    }
  }
  for (const name of ["change", "htmx:afterSwap"]) document.addEventListener(name, showParts);
  showParts();
})();
