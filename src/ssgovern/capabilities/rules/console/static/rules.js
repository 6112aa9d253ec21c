// The sliders of a canary, and the editor of rules.
(() => {
  "use strict";
  const slidersOf = (form) => [...form.querySelectorAll("input[type=range]")];

  function showShares(form) {
    for (const el of slidersOf(form)) {
      el.nextElementSibling.textContent = `${Number((100 * el.value / el.max).toFixed(2))}%`;
    }
  }
  // The other sliders divide the remainder in their initial proportions, so a long drag adds no rounding errors.
  // For a slider that the user has moved, the chosen value replaces the initial one.
  function balance(moved) {
    moved.dataset.set = moved.value;
    const others = slidersOf(moved.form).filter((el) => el !== moved);
    const weights = others.map((el) => Number(el.dataset.set ?? el.defaultValue));
    if (!weights.some(Boolean)) weights[0] = 1;
    let left = moved.max - moved.value, total = weights.reduce((a, b) => a + b);
    others.forEach((el, at) => {
      el.value = total ? Math.round(left * weights[at] / total) : 0;
      left -= el.value;
      total -= weights[at];
    });
    showShares(moved.form);
  }

  document.addEventListener("input", (e) => {
    if (e.target.matches(".canary input[type=range]")) balance(e.target);
    // Disable publishing: the displayed diff no longer matches the form.
    if (e.target.closest("#rule-editor")) document.getElementById("publish")?.setAttribute("disabled", "");
  });
  document.addEventListener("htmx:afterSwap", () => {
    const wrong = document.querySelector("#review [data-input]")?.dataset.input;
    for (const el of document.querySelectorAll("#rule-editor input")) {
      if (el.name === wrong) el.setAttribute("aria-invalid", "true"); else el.removeAttribute("aria-invalid");
    }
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

  document.addEventListener("click", (e) => {
    if (e.target.id !== "go-to-fault") return;
    const area = document.querySelector("textarea[name=content]"), { line, column } = e.target.dataset;
    const lines = area.value.split("\n");
    const at = lines.slice(0, line - 1).reduce((sum, each) => sum + each.length + 1, column - 1);
    area.focus();
    area.setSelectionRange(at, at + 1);
    area.scrollTop = (line - 3) * area.scrollHeight / Math.max(lines.length, area.rows);
  });
})();
