// Keeps a page live. The node streams changes: HTML fragments by id, tables as lists of row ids, and chart
// points. While the stream is down, the page is marked as stale.
(() => {
  "use strict";
  const FOCUSED = "a, button, summary, input, [tabindex]";
  const SILENT_MS = 5000,
    SLOW_MS = 30000,
    FIRST_MS = 500,
    MOST_MS = 10000,
    COUNT_MS = 5000;
  const held = new Map(),
    // The held updates that are applied already, apart from a changed form.
    kept = new Map();
  let source = null,
    retry = 0,
    pause = FIRST_MS,
    timeoutMs = SILENT_MS,
    receivedAt = 0,
    begun = 0,
    lostAt = 0,
    address = "",
    token = null;

  const TOLD = "ssgovern-told";
  // A browser that blocks cookies throws on this property.
  const storage = (() => {
    try {
      return sessionStorage;
    } catch {
      return null;
    }
  })();
  const byId = (id) => document.getElementById(id);
  const words = () => {
    const el = byId("live");
    return el ? JSON.parse(el.dataset.words) : {};
  };
  const wanted = () => {
    const all = document.querySelectorAll("[data-live]");
    return all.length ? all[all.length - 1].dataset.live : "";
  };

  // --- times in the reader's own zone
  const two = (n) => String(n).padStart(2, "0");
  const hms = (d) => `${two(d.getHours())}:${two(d.getMinutes())}:${two(d.getSeconds())}`;
  function times(root) {
    for (const el of root.querySelectorAll("[data-zone]"))
      el.value = new Date().getTimezoneOffset();
    for (const el of root.querySelectorAll("time[data-ms]")) {
      const d = new Date(Number(el.dataset.ms));
      const day = `${d.getFullYear()}-${two(d.getMonth() + 1)}-${two(d.getDate())}`;
      // The end of a range needs its date if the start has one.
      const isDated =
        new Date().toDateString() !== d.toDateString() || el.matches("time.dated + time");
      el.classList.toggle("dated", isDated);
      el.textContent = isDated ? `${day} ${hms(d)}` : hms(d);
      el.title = `${day} ${hms(d)}`;
    }
  }

  // --- applying updates
  function made(html) {
    const t = document.createElement("template");
    t.innerHTML = html;
    times(t.content);
    return t.content.firstElementChild;
  }
  function isBusy(el) {
    const f = document.activeElement;
    return (
      el.querySelector("[data-busy]") !== null ||
      (f !== null && el.contains(f) && f.matches("input:not([type=checkbox]), select, textarea"))
    );
  }
  function put(id, html, highlight, isRetry = false) {
    const old = byId(id);
    if (!old) return;
    if (isRetry && kept.get(id) === html && ssgovernEntries.changedIn(old).length) return;
    if (isBusy(old)) {
      held.set(id, html);
      return;
    }
    held.delete(id);
    const fresh = made(html);
    if (!fresh) return;
    for (const d of old.querySelectorAll("details[open]")) {
      const same = d.id && fresh.querySelector("#" + CSS.escape(d.id));
      if (same) same.open = true;
    }
    const focused = old.contains(document.activeElement) ? document.activeElement : null;
    const place = focused ? [...old.querySelectorAll(FOCUSED)].indexOf(focused) : -1;
    const scrolled = old.querySelector(".scroll")?.scrollLeft ?? 0;
    const { piece, isKept } = ssgovernEntries.keepForms(old, fresh);
    // The update is applied again once the form is sent or reset.
    kept.delete(id);
    if (isKept) for (const updates of [held, kept]) updates.set(id, html);
    if (piece === old) return;
    old.replaceWith(fresh);
    if (highlight && fresh.dataset.flash !== undefined) fresh.classList.add("changed");
    if (scrolled) fresh.querySelector(".scroll").scrollLeft = scrolled;
    if (focused) {
      const same = (focused.id && byId(focused.id)) || fresh.querySelectorAll(FOCUSED)[place];
      same?.focus({ preventScroll: true });
    }
    if (window.htmx) htmx.process(fresh);
  }
  function arrange(listId, ids, pieces, highlight) {
    const list = byId(listId);
    if (!list) return;
    const keep = new Set(ids);
    for (const el of [...list.children]) if (!keep.has(el.id)) el.remove();
    let at = list.firstElementChild;
    for (const id of ids) {
      let el = byId(id);
      if (!el && pieces[id]) {
        el = made(pieces[id]);
        // A deferred update belongs to an earlier element with this id.
        held.delete(id);
        if (highlight) el.classList.add("arrived");
        list.insertBefore(el, at);
        if (window.htmx) htmx.process(el);
        delete pieces[id];
      } else if (el && el !== at) {
        list.insertBefore(el, at);
      } else if (el) {
        at = at.nextElementSibling;
      }
    }
  }
  function apply(message) {
    const pieces = message.pieces || {};
    for (const [id, ids] of Object.entries(message.lists || {}))
      arrange(id, ids, pieces, !message.all);
    for (const [id, html] of Object.entries(pieces)) put(id, html, !message.all);
    if (message.points && window.ssgovernCharts) ssgovernCharts.add(message.points);
    showPicked();
    fillSlots();
    document.dispatchEvent(new Event("ssgovern:updated"));
  }
  // A capability's panel may hold the content for slots elsewhere on the page.
  function fillSlots() {
    const contents = new Map(
      [...document.querySelectorAll("template[data-fills]")].map((el) => [
        el.dataset.fills,
        el.innerHTML,
      ]),
    );
    for (const slot of document.querySelectorAll("[data-slot]")) {
      const html = contents.get(slot.dataset.slot) ?? "";
      if (slot.innerHTML !== html) slot.innerHTML = html;
    }
  }
  function applyHeld() {
    for (const [id, html] of [...held]) put(id, html, false, true);
    fillSlots();
  }
  for (const name of ["focusout", "reset"]) addEventListener(name, () => setTimeout(applyHeld, 50));

  // --- the stream
  function say(state) {
    const el = byId("live");
    if (!el) return;
    el.className = "live " + state;
    el.querySelector("span").textContent = words()[state] || state;
  }
  function good() {
    receivedAt = Date.now();
    pause = FIRST_MS;
    timeoutMs = Math.max(SILENT_MS, timeoutMs * 0.9);
    if (lostAt || !document.documentElement.classList.contains("is-live")) {
      lostAt = 0;
      document.documentElement.classList.remove("is-old");
      document.documentElement.classList.add("is-live");
      byId("banner").hidden = true;
      say("live");
    }
  }
  function bad() {
    document.documentElement.classList.remove("is-live");
    if (!lostAt) {
      lostAt = receivedAt || Date.now();
      const banner = byId("banner");
      banner.querySelector("span").textContent = banner.dataset.text.replace(
        "{time}",
        hms(new Date(lostAt)),
      );
      banner.hidden = false;
      document.documentElement.classList.add("is-old");
      say("lost");
    }
  }
  function close() {
    clearTimeout(retry);
    if (source) {
      source.close();
      source = null;
    }
  }
  function fail() {
    // The stream may have failed because the login ended.
    document.dispatchEvent(new Event("ssgovern:disconnected"));
    close();
    bad();
    retry = setTimeout(open, pause);
    pause = Math.min(pause * 1.7, MOST_MS);
  }
  function open() {
    close();
    if (wanted() !== address) {
      address = wanted();
      token = null;
    }
    if (!address || document.hidden) return;
    begun = Date.now();
    const next = new URL(address, location.href);
    // The token names the page's current content and works once. Without it the node sends everything.
    if (token !== null) next.searchParams.set("token", token);
    token = "";
    const mine = (source = new EventSource(next));
    mine.addEventListener("set", (e) => {
      if (mine === source) {
        good();
        apply(JSON.parse(e.data));
      }
    });
    mine.addEventListener("tick", () => {
      if (mine === source) good();
    });
    // The node ends each stream after a while; reconnect immediately.
    mine.addEventListener("again", (e) => {
      if (mine === source) {
        token = JSON.parse(e.data).token;
        open();
      }
    });
    mine.onerror = () => {
      if (mine === source) fail();
    };
    receivedAt = Math.max(receivedAt, lostAt ? receivedAt : begun);
  }
  setInterval(() => {
    if (!source || Date.now() - Math.max(receivedAt, begun) <= timeoutMs) return;
    // Double the timeout: on a slow connection, a large event is delivered only once it is complete.
    timeoutMs = Math.min(timeoutMs * 2, SLOW_MS);
    fail();
  }, 1000);

  document.addEventListener("visibilitychange", () => {
    // Close the stream while the page is hidden, to spare the node.
    if (document.hidden) {
      close();
    } else {
      receivedAt = Date.now();
      open();
    }
  });
  addEventListener("online", open);
  addEventListener("pagehide", close);
  addEventListener("pageshow", (e) => {
    if (e.persisted) location.reload();
  });
  document.addEventListener("htmx:afterSettle", () => {
    times(document);
    showPicked();
    fillSlots();
    if (wanted() !== address) open();
  });

  // --- counts in the menu
  async function count() {
    if (document.hidden || lostAt) return;
    for (const badge of document.querySelectorAll("[data-count-of]")) {
      const answer = await fetch(badge.dataset.countOf)
        .then((e) => (e.ok ? e.json() : null))
        .catch(() => null);
      if (!answer) continue;
      badge.textContent = answer.count;
      badge.hidden = !answer.count;
      badge.parentElement.href = answer.count ? answer.url : badge.dataset.url;
    }
  }
  setInterval(count, COUNT_MS);
  count();

  // --- actions: confirmation dialog and result toast
  function toast(text, kind) {
    const el = document.createElement("div");
    el.className = "toast " + kind;
    el.textContent = text;
    byId("toasts").append(el);
    setTimeout(() => el.remove(), kind === "good" ? 5000 : 12000);
  }
  document.addEventListener("ssgovern:failed", (e) => toast(e.detail, "bad"));
  // The result of an action that led to this page.
  if (byId("toasts") && storage?.getItem(TOLD)) {
    toast(storage.getItem(TOLD), "good");
    storage.removeItem(TOLD);
  }
  // Asks for confirmation, with a warning if the action would leave no instance in traffic.
  function ask(button, text, rows, go) {
    const dialog = byId("ask"),
      yes = dialog.querySelector("[value=yes]"),
      warning = byId("ask-warning");
    byId("ask-text").textContent = text;
    const production = dialog.querySelector("[data-production]");
    if (production) production.hidden = button.dataset.harmless !== undefined;
    const taking = rows.filter((row) => row.dataset.takes !== undefined).length;
    const left = Number(byId("facts")?.dataset.available) - taking;
    warning.hidden = !(button.dataset.takesOut !== undefined && taking > 0 && left <= 0);
    warning.textContent = warning.hidden ? "" : byId("picked").dataset.noneLeft;
    yes.textContent = button.textContent.trim();
    yes.className = "primary" + (button.classList.contains("danger") ? " danger" : "");
    dialog.returnValue = "";
    dialog.addEventListener(
      "close",
      () => {
        if (dialog.returnValue === "yes") go(warning.hidden ? "" : "last-instance");
        (byId(button.id) || button).focus();
      },
      { once: true },
    );
    dialog.showModal();
  }
  // Do not send from the button: a live update may replace the button at any time, and htmx ignores
  // detached elements.
  function send(address, accepted, values, then) {
    const url = new URL(address, location.href);
    if (accepted) url.searchParams.append("accept", accepted);
    // Each request has a source of its own, because htmx queues those of one source.
    const source = document.body.appendChild(document.createElement("span"));
    if (then) source.dataset.then = then;
    htmx.ajax("POST", url.pathname + url.search, { source, swap: "none", values }).then(
      () => source.remove(),
      () => source.remove(),
    );
  }
  document.addEventListener("htmx:confirm", (e) => {
    const asking = e.target.closest("[data-ask]");
    if (!asking || e.detail.elt !== asking) return;
    e.preventDefault();
    ask(asking, asking.dataset.ask, [asking.closest("tr")].filter(Boolean), (accepted) =>
      send(asking.getAttribute("hx-post"), accepted, {}, asking.dataset.then),
    );
  });

  // --- bulk actions: the selection survives row updates
  const picked = new Set();
  function showPicked() {
    const bar = byId("picked");
    if (!bar) return;
    const boxes = [...document.querySelectorAll("[data-pick]")],
      all = document.querySelector("[data-pick-all]");
    const there = new Set(boxes.map((box) => box.dataset.pick));
    for (const id of picked) if (!there.has(id)) picked.delete(id);
    for (const box of boxes) box.checked = picked.has(box.dataset.pick);
    all.checked = picked.size > 0 && picked.size === boxes.length;
    all.indeterminate = picked.size > 0 && !all.checked;
    bar.hidden = picked.size === 0;
    const count = bar.querySelector("[data-count]");
    count.textContent = count.dataset.count.replace("{n}", picked.size);
  }
  // Submit a chosen file as base64 in a hidden field.
  document.addEventListener("change", (e) => {
    const { into, most, tooLarge } = e.target.dataset;
    if (into === undefined) return;
    const field = e.target.form.elements[into],
      file = e.target.files[0];
    field.value = "";
    e.target.setCustomValidity(file && file.size > Number(most) ? tooLarge : "");
    if (!file || !e.target.reportValidity()) return;
    const reader = new FileReader();
    reader.onload = () => {
      field.value = reader.result.split(",")[1] ?? "";
    };
    reader.readAsDataURL(file);
  });
  document.addEventListener("change", (e) => {
    const { pick, pickAll } = e.target.dataset;
    if (pick === undefined && pickAll === undefined) return;
    const boxes = pick === undefined ? document.querySelectorAll("[data-pick]") : [e.target];
    for (const box of boxes) picked[e.target.checked ? "add" : "delete"](box.dataset.pick);
    showPicked();
  });
  document.addEventListener("click", (e) => {
    const button = e.target.closest("[data-all], [data-unpick]");
    if (!button) return;
    if (button.dataset.unpick !== undefined) {
      picked.clear();
      showPicked();
      return;
    }
    const ids = [...picked];
    const rows = [...document.querySelectorAll("[data-pick]")]
      .filter((box) => box.checked)
      .map((box) => box.closest("tr"));
    const named = ids.slice(0, 8).join(", ") + (ids.length > 8 ? ", …" : "");
    const text = button.dataset.ask.replace("{n}", ids.length).replace("{ids}", () => named);
    ask(button, text, rows, (accepted) => send(button.dataset.all, accepted, { id: ids }));
  });

  // --- clicking a row follows its link, except on a control or while selecting text
  document.addEventListener("click", (e) => {
    const row = e.target.closest("tr.goes");
    if (!row || e.target.closest("a, button, input, label, summary") || !getSelection().isCollapsed)
      return;
    const { ctrlKey, metaKey, shiftKey } = e;
    row
      .querySelector("a.name")
      .dispatchEvent(new MouseEvent("click", { cancelable: true, ctrlKey, metaKey, shiftKey }));
  });

  document.addEventListener("htmx:beforeSend", (e) => {
    const { xhr, elt, requestConfig } = e.detail;
    if (requestConfig.verb === "get") return;
    // Listen on the XHR, because the triggering element may be gone when the response arrives.
    xhr.addEventListener("loadend", () => {
      let result = {};
      try {
        result = JSON.parse(xhr.responseText);
      } catch {
        /* not JSON: no message to show */
      }
      if (result.secret) {
        document.dispatchEvent(new CustomEvent("ssgovern:secret", { detail: result }));
        return;
      }
      if (xhr.status >= 200 && xhr.status < 300) {
        if (elt.dataset.then && !result.failed) {
          document.dispatchEvent(new Event("ssgovern:done"));
          if (result.told) storage?.setItem(TOLD, result.told);
          location.href = elt.dataset.then;
          return;
        }
        const kind = result.warns ? "warn" : result.failed ? "bad" : "good";
        if (result.told) toast(result.told, kind);
        return;
      }
      if (result.fields?.hazards) {
        const detail = { result, requestConfig };
        document.dispatchEvent(new CustomEvent("ssgovern:refused", { detail }));
        return;
      }
      // Forms show errors next to their fields, and login.js shows that the login has ended.
      if (xhr.status === 401) return;
      if (xhr.status && elt.closest('#sheet, form.form:has([data-fault="*"])')) return;
      const { lost } = byId("toasts").dataset;
      toast(result.detail || (xhr.status ? `HTTP ${xhr.status}` : lost), "bad");
    });
  });

  // --- keyboard shortcuts and shard squares
  document.addEventListener("keydown", (e) => {
    if (e.key === "/" && !e.ctrlKey && !e.metaKey && !e.target.matches("input, textarea, select")) {
      const search = document.querySelector("[data-slash]");
      if (search) {
        e.preventDefault();
        search.focus();
        search.select();
      }
    }
  });
  function showShard(number) {
    const lanes = byId("lanes");
    if (!lanes || number < 0 || number > 255) return;
    lanes.dataset.chosen = number;
    mark();
    htmx.ajax("GET", `/cluster/shard/${number}`, { target: "#shard", swap: "innerHTML" });
  }
  function mark() {
    const lanes = byId("lanes");
    if (!lanes || lanes.dataset.chosen === undefined) return;
    const n = Number(lanes.dataset.chosen);
    for (const m of lanes.querySelectorAll(".mark")) {
      m.setAttribute("x", (n % 64) * 10 + 0.5);
      m.setAttribute("y", Math.floor(n / 64) * 10 + 0.5);
      m.removeAttribute("visibility");
    }
  }
  const squareAt = (svg, e) => {
    const box = svg.getBoundingClientRect();
    const x = Math.floor(((e.clientX - box.left) / box.width) * 64);
    const y = Math.floor(((e.clientY - box.top) / box.height) * 4);
    return Math.min(3, Math.max(0, y)) * 64 + Math.min(63, Math.max(0, x));
  };
  document.addEventListener("click", (e) => {
    const svg = e.target.closest("svg.lane");
    if (svg) showShard(squareAt(svg, e));
  });
  document.addEventListener("keydown", (e) => {
    const svg = e.target.closest?.("svg.lane");
    const step = { ArrowRight: 1, ArrowLeft: -1, ArrowDown: 64, ArrowUp: -64, Enter: 0, " ": 0 }[
      e.key
    ];
    if (!svg || step === undefined) return;
    e.preventDefault();
    showShard(Math.min(255, Math.max(0, Number(byId("lanes").dataset.chosen ?? 0) + step)));
  });
  const asked = new URLSearchParams(location.search).get("shard");
  if (asked) showShard(Number(asked));
  new MutationObserver(mark).observe(document.documentElement, { childList: true, subtree: true });

  byId("banner")
    .querySelector("button")
    .addEventListener("click", () => {
      pause = FIRST_MS;
      open();
    });
  times(document);
  fillSlots();
  open();
})();
