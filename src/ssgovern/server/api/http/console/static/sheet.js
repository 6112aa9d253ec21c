// Forms in a dialog: fetched on demand. A generated secret is shown once and removed from the page when the
// dialog closes.
(() => {
  "use strict";
  document.addEventListener("change", (e) => {
    if (e.target.matches("[data-submits]")) e.target.form.requestSubmit();
  });
  // A focused field would hold back the live update that confirms its new value.
  document.addEventListener("submit", (e) => {
    if (e.target.matches(".weight")) e.target.querySelector("button").focus();
  });
  document.addEventListener("input", (e) => {
    const inNacos = e.target.closest(".weight")?.parentElement.querySelector("[data-nacos-weight]");
    if (inNacos) inNacos.textContent = Number((e.target.value / 100).toPrecision(10));
  });
  const sheet = document.getElementById("sheet");
  const keep = document.getElementById("keep-it");
  let opener = "";

  document.addEventListener("htmx:afterSwap", (e) => {
    if (e.detail.target !== sheet) return;
    opener = e.detail.requestConfig.elt.id;
    if (!sheet.open) sheet.showModal();
    (sheet.querySelector("[autofocus]") || sheet.querySelector("input"))?.focus();
  });
  sheet.addEventListener("close", () => {
    sheet.replaceChildren();
    document.getElementById(opener)?.focus();
  });
  // Ignore Esc while a one-time secret is shown.
  sheet.addEventListener("cancel", (e) => {
    if (sheet.querySelector(".secret")) e.preventDefault();
  });

  function show(told, secret) {
    const shown = keep.content.cloneNode(true);
    shown.querySelector("h2").textContent = told;
    shown.querySelector("code").textContent = secret;
    shown.querySelector(".hint").hidden = !/^ss[gk]_/.test(secret);
    sheet.replaceChildren(shown);
    sheet.querySelector("[data-copy]").focus();
  }
  document.addEventListener("htmx:afterRequest", (e) => {
    const { xhr, elt, requestConfig } = e.detail;
    if (!sheet.contains(elt) || requestConfig.verb === "get" || !e.detail.successful) return;
    let result = {};
    try {
      result = JSON.parse(xhr.responseText);
    } catch {
      /* not JSON: there is no secret to show */
    }
    if (result.secret) show(result.told, result.secret);
    else sheet.close();
  });

  sheet.addEventListener("click", async (e) => {
    const button = e.target.closest("button");
    if (!button) return;
    if (button.dataset.close !== undefined) sheet.close();
    if (button.dataset.reveal !== undefined) {
      const field = button.previousElementSibling;
      field.type = field.type === "password" ? "text" : "password";
    }
    if (button.dataset.addRow !== undefined) {
      const rows = sheet.querySelectorAll(".grant:not(.head)");
      const row = rows[rows.length - 1].cloneNode(true);
      for (const field of row.querySelectorAll("input")) {
        field.name = field.name.replace(/\d+$/, rows.length);
        if (field.type === "text") field.value = "";
      }
      button.before(row);
      row.querySelector("input").focus();
      button.disabled = rows.length + 1 >= Number(button.dataset.most);
    }
    if (button.dataset.copy !== undefined) {
      const code = sheet.querySelector(".secret code");
      getSelection().selectAllChildren(code);
      // The clipboard API needs TLS. Without it, the text stays selected for manual copying.
      if (!navigator.clipboard) return;
      await navigator.clipboard.writeText(code.textContent);
      button.textContent = button.dataset.copy;
    }
  });
})();
