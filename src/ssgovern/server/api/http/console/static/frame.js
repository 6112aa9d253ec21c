// What every page has: the search box, and on a phone the menu's button and tables that fit.
(() => {
  "use strict";
  const PAUSE_MS = 150,
    PHONE_COLUMNS_MAX = 5;
  const byId = (id) => document.getElementById(id);

  // --- the search box
  const finder = byId("finder"),
    field = byId("finder-text"),
    found = byId("finder-found");
  const hits = () => [...found.querySelectorAll("[role=option]")];
  const chosen = () => found.querySelector("[aria-selected=true]");
  let timer = 0,
    request = null,
    isCurrent = true,
    wantsToGo = false;
  function choose(hit) {
    for (const each of hits()) each.setAttribute("aria-selected", each === hit);
    field.setAttribute("aria-expanded", Boolean(hit));
    if (hit) field.setAttribute("aria-activedescendant", hit.id);
    else field.removeAttribute("aria-activedescendant");
    hit?.scrollIntoView({ block: "nearest" });
  }
  async function search() {
    const { signal } = (request = new AbortController());
    try {
      const answer = await fetch(`/search?${new URLSearchParams({ q: field.value })}`, { signal });
      if (answer.ok) found.innerHTML = await answer.text();
      else found.textContent = (await answer.json()).detail;
    } catch {
      if (signal.aborted) return;
      found.textContent = found.dataset.fault;
    }
    isCurrent = true;
    choose(hits()[0]);
    if (wantsToGo) chosen()?.click();
  }
  function open() {
    if (document.querySelector("dialog[open]")) return;
    finder.showModal();
    field.select();
  }
  byId("finder-open").addEventListener("click", open);
  if (/Mac|iPhone|iPad/.test(navigator.userAgent))
    byId("finder-open").querySelector("kbd").textContent = "⌘ K";
  document.addEventListener("keydown", (e) => {
    // The code editor has a use of its own for this key.
    if (
      e.key?.toLowerCase() === "k" &&
      (e.ctrlKey || e.metaKey) &&
      !e.shiftKey &&
      !e.defaultPrevented
    ) {
      e.preventDefault();
      open();
    }
  });
  finder.addEventListener("click", (e) => {
    if (e.target === finder || e.target.closest("a")) finder.close();
  });
  finder.addEventListener("close", () => {
    wantsToGo = false;
  });
  field.addEventListener("input", () => {
    request?.abort();
    clearTimeout(timer);
    isCurrent = wantsToGo = false;
    timer = setTimeout(search, PAUSE_MS);
  });
  field.addEventListener("keydown", (e) => {
    const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[e.key];
    // While Chinese is being typed, these keys belong to the input method.
    if (step === undefined || e.isComposing) return;
    e.preventDefault();
    const all = hits();
    if (step) choose(all.at((all.indexOf(chosen()) + step) % all.length));
    else if (isCurrent) chosen()?.click();
    else wantsToGo = true;
  });

  // --- phones
  byId("menu-open").addEventListener("click", (e) =>
    e.currentTarget.setAttribute(
      "aria-expanded",
      e.currentTarget.getAttribute("aria-expanded") !== "true",
    ),
  );
  // A table that does not fit shows each row as a card, with the column's heading above each value.
  const phone = matchMedia("(max-width:720px)");
  function fitTables() {
    if (!phone.matches) return;
    for (const table of document.querySelectorAll(".scroll>table:has(>thead)")) {
      const headings = [...table.tHead.rows[0].cells],
        box = table.parentElement;
      const isCrowded =
        headings.filter((each) => each.offsetWidth && !each.matches(".pick")).length >
        PHONE_COLUMNS_MAX;
      if (!(table.matches(".as-cards") || isCrowded || table.offsetWidth > box.offsetWidth + 24))
        continue;
      table.classList.add("as-cards");
      for (const cell of table.querySelectorAll(":scope>tbody>tr>td:not([data-label],[colspan])")) {
        cell.dataset.label = headings[cell.cellIndex]?.textContent.trim() ?? "";
      }
    }
  }
  new MutationObserver(fitTables).observe(byId("main"), { childList: true, subtree: true });
  phone.addEventListener("change", fitTables);
  fitTables();
})();
