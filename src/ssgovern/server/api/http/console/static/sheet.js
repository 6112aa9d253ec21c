// Forms in a dialog: fetched on demand. A generated secret is shown once and removed from the page when the
// dialog closes.
(() => {
  "use strict";
  document.addEventListener("change", (e) => {
    if (e.target.matches("[data-submits]")) e.target.form.requestSubmit();
  });
  document.addEventListener("input", (e) => {
    const inNacos = e.target.closest(".weight")?.parentElement.querySelector("[data-nacos-weight]");
    if (inNacos) inNacos.textContent = Number((e.target.value / 100).toPrecision(10));
  });
  const sheet = document.getElementById("sheet");
  const keep = document.getElementById("keep-it");
  let opener = "",
    address = "";

  document.addEventListener("htmx:afterSwap", (e) => {
    if (e.detail.target !== sheet) return;
    const { elt, path } = e.detail.requestConfig;
    if (elt !== sheet) [opener, address] = [elt.id, path];
    if (!sheet.open) sheet.showModal();
    (sheet.querySelector("[autofocus]") || sheet.querySelector("input"))?.focus();
  });
  sheet.addEventListener("close", () => {
    sheet.replaceChildren();
    document.getElementById(opener)?.focus();
  });
  // Ignore Esc while a one-time secret is shown. Browsers let a page refuse `cancel` only once.
  const keepSecret = (e) => sheet.querySelector(".secret") && e.preventDefault();
  sheet.addEventListener("cancel", keepSecret);
  document.addEventListener("keydown", (e) => e.key === "Escape" && keepSecret(e));

  // The person may have closed the dialog before the response came.
  document.addEventListener("ssgovern:secret", ({ detail: { told, secret } }) => {
    const shown = keep.content.cloneNode(true);
    shown.querySelector("h2").textContent = told;
    shown.querySelector("code").textContent = secret;
    shown.querySelector(".hint").hidden = !/^ss[gk]_/.test(secret);
    sheet.replaceChildren(shown);
    if (!sheet.open) sheet.showModal();
    sheet.querySelector("[data-copy]").focus();
  });
  // Shows the new state of an outdated form, with the fields that the person has changed.
  async function reload(message) {
    const entered = ssgovernEntries.changedIn(sheet);
    await htmx.ajax("GET", address, { source: sheet, target: sheet });
    ssgovernEntries.restore(sheet, entered);
    sheet.querySelector("form").dispatchEvent(new Event("input", { bubbles: true }));
    ssgovernForms.showError(sheet, "", message);
  }
  document.addEventListener("htmx:afterRequest", (e) => {
    const { xhr, elt, requestConfig, successful } = e.detail;
    if (!sheet.contains(elt) || !requestConfig.path.startsWith("/do/")) return;
    let result = {};
    try {
      result = JSON.parse(xhr.responseText);
    } catch {
      /* not JSON: there is no secret to show */
    }
    if (result.fields?.field === "seen") reload(result.detail);
    else if (successful && !result.secret) sheet.close();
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
        if (field.type === "text") field.value = field.defaultValue = "";
        field.checked = field.defaultChecked = false;
      }
      row.querySelector("output").value = "";
      row.hidden = false;
      button.before(row);
      row.querySelector("input").focus();
      button.disabled = rows.length + 1 >= Number(button.dataset.most);
    }
    // A row without an action grants nothing. It stays, so that the rows keep their numbers.
    if (button.dataset.removeRow !== undefined) {
      const row = button.closest(".grant");
      for (const box of row.querySelectorAll("[type=checkbox]")) box.checked = false;
      row.hidden = true;
      sheet.querySelector("[data-add-row]").focus();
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
