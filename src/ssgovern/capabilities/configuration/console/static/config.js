// The list of items: the picked group, and the ticked items. Ticks last across searches and pages of one tab.
(() => {
  "use strict";
  // The next user of this tab must not inherit the selection.
  const user = document.querySelector(".foot .who")?.title ?? "";
  const TICKED = `ssgovern-ticked ${user}`,
    LIST = `ssgovern-item-list ${user}`;
  const byId = (id) => document.getElementById(id);
  const ticked = new Set((sessionStorage.getItem(TICKED) ?? "").split(" ").filter(Boolean));
  const save = () => sessionStorage.setItem(TICKED, [...ticked].join(" "));
  const boxes = () => [...document.querySelectorAll("[data-tick]")];

  function show() {
    const bar = byId("ticked"),
      all = document.querySelector("[data-tick-all]");
    for (const box of boxes()) box.checked = ticked.has(box.dataset.tick);
    const here = boxes().filter((box) => box.checked).length;
    all.checked = here > 0 && here === boxes().length;
    all.indeterminate = here > 0 && !all.checked;
    bar.hidden = ticked.size === 0;
    const count = bar.querySelector("[data-count]");
    count.textContent = count.dataset.count.replace("{n}", ticked.size);
  }
  if (byId("ticked")) {
    document.addEventListener("change", (e) => {
      const { tick, tickAll } = e.target.dataset,
        { form } = e.target;
      if (e.target.id === "group") {
        const value = [form.elements.ns.value, e.target.value].map(encodeURIComponent).join("/");
        document.cookie = `ssgovern-config-group=${value}; path=/; samesite=lax`;
        form.requestSubmit();
      }
      if (tick === undefined && tickAll === undefined) return;
      for (const box of tick ? [e.target] : boxes())
        ticked[e.target.checked ? "add" : "delete"](box.dataset.tick);
      save();
      show();
    });
    document.addEventListener("click", (e) => {
      if (e.target.closest("#ticked a"))
        sessionStorage.setItem(LIST, location.pathname + location.search);
      if (e.target.closest("[data-untick]")) {
        ticked.clear();
        save();
        show();
      }
    });
    document.addEventListener("click", async (e) => {
      if (e.target.id !== "tick-matching") return;
      const answer = await fetch(e.target.dataset.from)
        .then((each) => each.json())
        .catch(() => ({ detail: e.target.dataset.fault }));
      if (!Array.isArray(answer)) {
        document.dispatchEvent(new CustomEvent("ssgovern:failed", { detail: answer.detail }));
        return;
      }
      for (const each of answer) ticked.add(each);
      save();
      show();
    });
    // The picker of namespaces knows only the search with which the page was loaded.
    byId("namespace")?.form.addEventListener("formdata", (e) => {
      for (const field of document.querySelectorAll("#search [type=search]"))
        e.formData.set(field.name, field.value);
    });
    for (const name of ["htmx:afterSettle", "ssgovern:updated"])
      document.addEventListener(name, show);
    show();
    return;
  }

  // --- the page of an action on the ticked items
  const form = byId("editor"),
    list = sessionStorage.getItem(LIST) ?? "/config";
  if (!form?.elements.ticked) return;
  form.elements.ticked.value = [...ticked].join(" ");
  form.querySelector("[data-back]").href = list;
  const names = JSON.parse(byId("ticked-names")?.dataset.namespaces ?? "{}");
  for (const each of [...ticked].sort()) {
    const item = document.createElement("li");
    const [id, ...rest] = each.split("/").map(decodeURIComponent);
    item.textContent = [names[id] ?? id, ...rest].join(" / ");
    byId("ticked-names")?.append(item);
  }
  document.addEventListener("htmx:afterSwap", () => {
    const button = byId("publish");
    // The first page, because the action may leave nothing on a later one.
    const first = new URL(list, location.href);
    for (const name of ["after_ns", "after_group", "after"]) first.searchParams.delete(name);
    if (button && !form.elements.ns) button.dataset.then = first.pathname + first.search;
  });
  document.addEventListener("ssgovern:done", () => {
    ticked.clear();
    save();
  });
  // A link cannot name hundreds of items, and a plain form cannot send the console's headers.
  form.addEventListener("click", async (e) => {
    if (e.target.id !== "download") return;
    const body = new URLSearchParams({ ticked: form.elements.ticked.value, download: "yes" });
    const headers = JSON.parse(document.body.getAttribute("hx-headers"));
    const answer = await fetch(form.action, { method: "POST", headers, body }).catch(() => null);
    // The preview then shows the reason.
    if (!answer?.ok) {
      form.requestSubmit();
      return;
    }
    const link = document.createElement("a");
    link.href = URL.createObjectURL(await answer.blob());
    link.download = "ss-govern-config.zip";
    link.click();
    ticked.clear();
    save();
  });
})();
