// Zooms, pans and highlights the topology, and reads values off charts. The node draws both; this script keeps the
// reader's view of them while live updates replace them.
(() => {
  "use strict";
  const READABLE = 0.7,
    LARGEST = 1.2,
    LABELS_MAX = 12,
    NEAR_PERCENT = 4;
  const canvas = () => document.getElementById("tm-canvas");
  const graph = () => document.querySelector(".tm-graph");
  let scale = null,
    sized = null,
    drag = null,
    wasDragged = false;
  // The reading that is shown: its plot, row and time, and the pointer's x if the pointer chose it.
  let reading = null;

  // --- the topology
  function fitting() {
    const box = canvas(),
      { width, height } = graph().viewBox.baseVal;
    return Math.min(
      LARGEST,
      (box.clientWidth - 2) / width,
      (parseFloat(getComputedStyle(box).maxHeight) - 2) / height,
    );
  }
  function resize() {
    const box = canvas(),
      svg = graph();
    if (!svg) return;
    // A picture that would be too small as a whole fills the width, and is scrolled.
    const { width } = svg.viewBox.baseVal,
      wide = Math.min(1, Math.max(READABLE, (box.clientWidth - 2) / width));
    // Not set on the canvas: htmx would copy its style attribute, which the content security policy forbids.
    document.documentElement.style.setProperty(
      "--graph-width",
      `${Math.floor(width * (scale ?? (fitting() >= READABLE ? fitting() : wide)))}px`,
    );
    if (sized === box) return;
    sized = box;
    const first = [".chosen", ".failing", ".slow", ""]
      .map((kind) => svg.querySelector(".tm-node" + kind))
      .find(Boolean);
    const at = first.getBoundingClientRect(),
      frame = box.getBoundingClientRect();
    box.scrollBy(
      at.x + at.width / 2 - frame.x - frame.width / 2,
      at.y + at.height / 2 - frame.y - frame.height / 2,
    );
  }
  function zoom(factor) {
    const box = canvas(),
      before = graph().clientWidth / graph().viewBox.baseVal.width;
    const x = box.scrollLeft + box.clientWidth / 2,
      y = box.scrollTop + box.clientHeight / 2;
    scale = Math.min(2, Math.max(fitting(), before * factor));
    resize();
    box.scrollTo(
      (x * scale) / before - box.clientWidth / 2,
      (y * scale) / before - box.clientHeight / 2,
    );
  }
  document.addEventListener("click", (e) => {
    const button = e.target.closest("[data-zoom]");
    if (button) zoom(Number(button.dataset.zoom));
    if (wasDragged && e.target.closest("#tm-canvas")) e.preventDefault();
    wasDragged = false;
  });
  document.addEventListener("pointerdown", (e) => {
    const isOnPicture =
      e.target.closest("#tm-picture") && e.pointerType === "mouse" && e.button === 0;
    drag = isOnPicture
      ? {
          x: e.clientX + canvas().scrollLeft,
          y: e.clientY + canvas().scrollTop,
          from: [e.clientX, e.clientY],
        }
      : null;
  });
  document.addEventListener("pointermove", (e) => {
    if (!drag || !e.buttons) return;
    wasDragged ||= Math.hypot(e.clientX - drag.from[0], e.clientY - drag.from[1]) > 5;
    canvas().scrollTo(drag.x - e.clientX, drag.y - e.clientY);
  });
  document.addEventListener("dragstart", (e) => {
    if (drag) e.preventDefault();
  });

  function highlight(e) {
    const svg = graph();
    if (!svg) return;
    const pointed = e.target.closest(".tm-node, .tm-edge"),
      { name, from, to } = pointed?.dataset ?? {};
    for (const el of svg.querySelectorAll(".lit")) el.classList.remove("lit");
    svg.classList.toggle("pointed", pointed !== null);
    if (!pointed) return;
    const touches = ({ dataset: d }) =>
      name === undefined ? d.from === from && d.to === to : d.from === name || d.to === name;
    const edges = [...svg.querySelectorAll(".tm-edge")].filter(touches);
    const labels =
      edges.length > LABELS_MAX ? [] : [...svg.querySelectorAll(".tm-label")].filter(touches);
    const ends = new Set([name, ...edges.flatMap((el) => [el.dataset.from, el.dataset.to])]);
    const nodes = [...svg.querySelectorAll(".tm-node")].filter((el) => ends.has(el.dataset.name));
    for (const el of [...edges, ...labels, ...nodes]) el.classList.add("lit");
  }
  document.addEventListener("pointerover", highlight);
  document.addEventListener("focusin", highlight);

  // --- charts
  const two = (n) => String(n).padStart(2, "0");
  const day = (d) => `${two(d.getMonth() + 1)}-${two(d.getDate())}`,
    minute = (d) => `${two(d.getHours())}:${two(d.getMinutes())}`;
  // Writes the times in the reader's zone, and shows as many as fit side by side.
  function localTicks() {
    for (const plot of document.querySelectorAll("svg:has(>[data-tick])")) {
      const ticks = [...plot.querySelectorAll("[data-tick]")],
        [first, second] = ticks;
      const stepMs = second ? second.dataset.tick - first.dataset.tick : 60000,
        hasDays = first.dataset.days !== undefined;
      const gap = (plot.clientWidth * stepMs) / (plot.dataset.until - plot.dataset.since);
      const room = hasDays ? 80 : stepMs < 60000 ? 58 : 42;
      const everyMs = stepMs * ([1, 2, 3, 6].find((n) => n * gap >= room) ?? 12);
      for (const el of ticks) {
        const d = new Date(Number(el.dataset.tick));
        const text = hasDays
          ? `${day(d)} ${minute(d)}`
          : everyMs % 60000
            ? `${minute(d)}:${two(d.getSeconds())}`
            : minute(d);
        // Writing the same text again would call this function again.
        if (el.textContent !== text) el.textContent = text;
        el.setAttribute("visibility", d % everyMs ? "hidden" : "visible");
      }
    }
  }
  let isTouch = false;
  function hideReading() {
    reading = null;
    document.querySelector(".tm-reading")?.remove();
    for (const guide of document.querySelectorAll(".tm-plot .guide"))
      guide.setAttribute("visibility", "hidden");
  }
  function showReading(plot, index, pointerX) {
    const row = JSON.parse(plot.dataset.readings)[index];
    if (!row) return;
    hideReading();
    reading = { plot, index, ms: row[1], pointerX };
    const [x, ms, ...values] = row,
      d = new Date(ms),
      keys = plot.parentElement.querySelectorAll(".tm-key span");
    for (const guide of document.querySelectorAll(".tm-plot .guide")) {
      for (const name of ["x1", "x2"]) guide.setAttribute(name, `${x}%`);
      guide.removeAttribute("visibility");
    }
    const box = Object.assign(document.createElement("div"), {
      className: "tm-reading",
      role: "status",
    });
    box.dataset.at = ms;
    box.append(`${day(d)} ${minute(d)}:${two(d.getSeconds())}`);
    values.forEach((value, i) => {
      if (!value) return;
      const line = box.appendChild(
        Object.assign(document.createElement("div"), { className: keys[i].className }),
      );
      line.append(
        document.createElement("i"),
        `${keys[i].textContent} `,
        Object.assign(document.createElement("b"), { textContent: value }),
      );
    });
    // A tap shows the values, as hovering does, so the traces need a button.
    if (isTouch && plot.dataset.traces)
      box.append(
        Object.assign(document.createElement("button"), {
          type: "button",
          textContent: plot.dataset.button,
        }),
      );
    plot.after(box);
    const frame = plot.getBoundingClientRect(),
      at = frame.x - plot.parentElement.getBoundingClientRect().x + (frame.width * x) / 100;
    box.style.left = `${x > 50 ? at - box.offsetWidth - 10 : at + 10}px`;
  }
  function readAt(plot, pointerX) {
    const frame = plot.getBoundingClientRect(),
      x = (100 * (pointerX - frame.x)) / frame.width;
    const distances = JSON.parse(plot.dataset.readings).map((row) => Math.abs(row[0] - x)),
      least = Math.min(...distances);
    // Inside a gap there is no value to show.
    if (least > NEAR_PERCENT) hideReading();
    else showReading(plot, distances.indexOf(least), pointerX);
  }
  function restoreReading() {
    if (!reading || reading.plot.isConnected) return;
    const { ms, pointerX } = reading,
      plot = document.getElementById(reading.plot.id);
    hideReading();
    if (!plot) return;
    if (pointerX !== undefined) readAt(plot, pointerX);
    else
      showReading(
        plot,
        JSON.parse(plot.dataset.readings).findIndex((row) => row[1] >= ms),
      );
  }
  for (const type of ["pointerdown", "pointermove"])
    document.addEventListener(type, (e) => {
      if (e.target.closest?.(".tm-reading")) return;
      const plot = e.target.closest?.(".tm-plot");
      isTouch = e.pointerType !== "mouse";
      if (plot) readAt(plot, e.clientX);
      else hideReading();
    });
  document.addEventListener("keydown", (e) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[e.key];
    if (!step || !e.target.matches(".tm-plot")) return;
    e.preventDefault();
    const edge = step < 0 ? JSON.parse(e.target.dataset.readings).length : -1;
    showReading(e.target, (reading?.plot === e.target ? reading.index : edge) + step);
  });

  const refresh = () => {
    resize();
    localTicks();
    restoreReading();
  };
  new MutationObserver(refresh).observe(document.getElementById("main"), {
    childList: true,
    subtree: true,
  });
  addEventListener("resize", () => {
    hideReading();
    resize();
    localTicks();
  });
  refresh();
})();
