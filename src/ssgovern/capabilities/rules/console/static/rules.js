// The sliders of a canary, and the editor of rules.
(() => {
  "use strict";
  const slidersOf = (form) => [...form.querySelectorAll("input[type=range]")];

  function showShares(form) {
    for (const el of slidersOf(form)) {
      el.nextElementSibling.textContent = `${Number(((100 * el.value) / el.max).toFixed(2))}%`;
    }
  }
  // The other sliders divide the remainder in their initial proportions, so a long drag adds no rounding errors.
  // For a slider that the user has moved, the chosen value replaces the initial one.
  function balance(moved) {
    moved.dataset.set = moved.value;
    const others = slidersOf(moved.form).filter((el) => el !== moved);
    const weights = others.map((el) => Number(el.dataset.set ?? el.defaultValue));
    if (!weights.some(Boolean)) weights[0] = 1;
    let left = moved.max - moved.value,
      total = weights.reduce((a, b) => a + b);
    others.forEach((el, at) => {
      el.value = total ? Math.round((left * weights[at]) / total) : 0;
      left -= el.value;
      total -= weights[at];
    });
    showShares(moved.form);
  }

  document.addEventListener("input", (e) => {
    if (e.target.matches(".canary input[type=range]")) balance(e.target);
  });
  document.addEventListener("reset", (e) => {
    for (const el of slidersOf(e.target)) delete el.dataset.set;
    setTimeout(() => showShares(e.target));
  });
  // Reset the sliders, so that they show no unpublished weights. A live update then brings the published weights.
  document.getElementById("sheet").addEventListener("close", () => {
    for (const form of document.querySelectorAll("form.canary")) form.reset();
    // Move the focus to a button: a focused input would delay that update.
    document.activeElement?.closest("form.canary")?.querySelector("button").focus();
  });

  // --- the editor
  const editor = document.getElementById("rule-editor"),
    publish = document.getElementById("publish");
  if (!editor) return;
  const review = document.getElementById("review"),
    warned = document.getElementById("warned");
  const warnings = () => [...review.querySelectorAll(".notice")].map((el) => el.textContent).join();
  // `accepted` holds the warnings that were on the screen when the user chose Publish; null if no publish is due.
  let accepted = null,
    hasTried = false,
    isYamlOpen = false,
    isPublishing = false,
    isFinal = false;
  function stop() {
    accepted = null;
    publish.disabled = isPublishing;
  }

  // Publish checks the form once more, so that the published text is the one for the present inputs.
  publish.addEventListener("click", () => {
    accepted = warnings();
    isFinal = false;
    hasTried = publish.disabled = warned.hidden = true;
    htmx.trigger(editor, "check");
  });
  editor.addEventListener("input", stop);
  // A check that was already on its way may be of older inputs.
  editor.addEventListener("htmx:beforeSend", (e) => {
    if (e.detail.elt === editor) isFinal = accepted !== null;
  });
  review.addEventListener(
    "toggle",
    (e) => {
      isYamlOpen = e.target.open;
    },
    true,
  );
  review.addEventListener("htmx:beforeSwap", (e) => {
    if (isPublishing) e.detail.shouldSwap = false;
  });
  review.addEventListener("htmx:afterSettle", () => {
    const error = review.querySelector("[data-input]"),
      input = editor.elements[error?.dataset.input];
    const yaml = document.getElementById("review-yaml"),
      isDue = isFinal && accepted !== null;
    if (yaml) yaml.open = isYamlOpen;
    ssgovernForms.clearErrors(editor);
    // A field that the user has not reached yet is no error.
    if (input && !input.value && !hasTried) error.classList.add("early");
    else if (input)
      ssgovernForms.showError(editor, input.name, error.dataset.problem, { focus: isDue });
    if (isDue && review.querySelector("[name=text]")) {
      isPublishing = warned.hidden = !warnings() || warnings() === accepted;
      if (isPublishing) document.getElementById("reviewed").requestSubmit();
    }
    if (isDue && !input) review.scrollIntoView({ block: "nearest" });
    if (isDue) stop();
  });
  document.addEventListener("htmx:afterRequest", (e) => {
    const { elt, successful } = e.detail;
    if (elt.id === "receiver" && successful) {
      const told = editor.elements.tell,
        name = elt.elements.name.value.trim();
      if (!told.value.split(/[,，、]\s*/).includes(name)) ssgovernForms.choose(told, name);
    }
    if (elt.id === "reviewed" && !successful) isPublishing = false;
    if (!successful && (elt.id === "reviewed" || elt === editor)) stop();
  });

  document.addEventListener("click", (e) => {
    if (e.target.id !== "go-to-fault") return;
    const area = document.querySelector("textarea[name=content]"),
      { line, column } = e.target.dataset;
    const lines = area.value.split("\n");
    const at = lines.slice(0, line - 1).reduce((sum, each) => sum + each.length + 1, column - 1);
    area.focus();
    area.setSelectionRange(at, at + 1);
    area.scrollTop = ((line - 3) * area.scrollHeight) / Math.max(lines.length, area.rows);
  });
})();
