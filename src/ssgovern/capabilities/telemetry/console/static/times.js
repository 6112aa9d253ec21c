// Chooses a page's range of time, in the picker or on a chart. The address holds it as `range` and `until`.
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
  document.addEventListener(
    "toggle",
    (e) => {
      if (e.target.id === "tm-picker") e.target.toggleAttribute("data-busy", e.target.open);
    },
    true,
  );
  document.addEventListener("input", (e) => {
    if (e.target.matches("input[data-at]")) e.target.form.elements.to.setCustomValidity("");
  });
  document.addEventListener("submit", (e) => {
    const { picks, backwards } = e.target.dataset;
    if (picks === undefined) return;
    e.preventDefault();
    const { from, to } = e.target.elements,
      [sinceMs, untilMs] = [from, to].map((el) => new Date(el.value).getTime());
    to.setCustomValidity(untilMs > sinceMs ? "" : backwards);
    if (to.reportValidity()) location.href = during(picks, sinceMs, untilMs);
  });

  // --- charts: a drag shows that range, and a click the traces of that step
  const DRAG_PX = 6;
  let drag = null;
  const timeAt = (x) =>
    drag.since +
    (drag.until - drag.since) * Math.min(1, Math.max(0, (x - drag.box.x) / drag.box.width));
  function openTraces(plot, ms) {
    const { traces, step, readings } = plot.dataset;
    if (!traces) return;
    const nearest = JSON.parse(readings)
      .map((row) => row[1])
      .sort((a, b) => Math.abs(a - ms) - Math.abs(b - ms))[0];
    // Calls are counted up to half a reporting period away from their spans.
    if (nearest !== undefined)
      location.href = during(traces, nearest - 10000, nearest + Number(step) + 10000);
  }
  function endDrag() {
    drag?.band.remove();
    drag = null;
  }
  document.addEventListener("pointerdown", (e) => {
    const plot = e.target.closest(".tm-drag");
    endDrag();
    if (!plot || e.button !== 0) return;
    // Keep the axis, because a live update may replace the chart during the drag.
    const band = Object.assign(document.createElement("div"), { className: "tm-band" });
    drag = {
      plot,
      band,
      x: e.clientX,
      box: plot.getBoundingClientRect(),
      since: Number(plot.dataset.since),
      until: Number(plot.dataset.until),
    };
  });
  document.addEventListener("pointermove", (e) => {
    if (!drag || Math.abs(e.clientX - drag.x) < DRAG_PX) return;
    const { box, band, x } = drag,
      to = Math.min(box.right, Math.max(box.left, e.clientX));
    Object.assign(band.style, {
      left: `${Math.min(x, to)}px`,
      width: `${Math.abs(to - x)}px`,
      top: `${box.top}px`,
      height: `${box.height}px`,
    });
    if (!band.isConnected) document.body.append(band);
  });
  document.addEventListener("pointerup", (e) => {
    // Not `click`, which the tap that shows the button could send to it.
    const reading = e.target.closest(".tm-reading");
    if (reading) openTraces(reading.previousElementSibling, Number(reading.dataset.at));
    if (!drag) return;
    const [from, to] = [drag.x, e.clientX].map(timeAt).sort((a, b) => a - b);
    if (Math.abs(e.clientX - drag.x) >= DRAG_PX) {
      const next = during(location.href, from, to);
      for (const name of ["first", "before", "skip"]) next.searchParams.delete(name);
      location.href = next;
    } else if (e.pointerType === "mouse") {
      openTraces(drag.plot, from);
    }
    endDrag();
  });
  document.addEventListener("pointercancel", endDrag);
  document.addEventListener("keydown", (e) => {
    const reading = document.querySelector(".tm-reading");
    if (e.key === "Escape") endDrag();
    if (e.key === "Enter" && reading && e.target.matches(".tm-drag"))
      openTraces(e.target, Number(reading.dataset.at));
  });
})();
