// Chooses a page's range of time. The address holds it as `range` and `until`.
(() => {
  "use strict";
  function during(address, sinceMs, untilMs) {
    const next = new URL(address, location.href);
    next.searchParams.set("range", `${Math.ceil((untilMs - sinceMs) / 1000)}s`);
    next.searchParams.set("until", Math.round(untilMs));
    return next;
  }

  // --- the picker
  document.addEventListener("click", (e) => {
    const picker = document.getElementById("tm-picker");
    if (!picker) return;
    if (!e.target.closest("#tm-picker")) picker.open = false;
    if (!e.target.matches("#tm-picker summary") || picker.open) return;
    for (const input of picker.querySelectorAll("[data-at]")) {
      const ms = Math.floor(input.dataset.at / 1000) * 1000;
      input.valueAsNumber = ms - new Date(ms).getTimezoneOffset() * 60000;
    }
  });
  // A live update must not replace the open picker. `toggle` does not bubble.
  document.addEventListener("toggle", (e) => {
    if (e.target.id === "tm-picker") e.target.toggleAttribute("data-busy", e.target.open);
  }, true);
  document.addEventListener("input", (e) => {
    if (e.target.matches("[data-at]")) e.target.form.elements.to.setCustomValidity("");
  });
  document.addEventListener("submit", (e) => {
    const { picks, backwards } = e.target.dataset;
    if (picks === undefined) return;
    e.preventDefault();
    const { from, to } = e.target.elements, [sinceMs, untilMs] = [from, to].map((el) => new Date(el.value).getTime());
    to.setCustomValidity(untilMs > sinceMs ? "" : backwards);
    if (to.reportValidity()) location.href = during(picks, sinceMs, untilMs);
  });
})();
