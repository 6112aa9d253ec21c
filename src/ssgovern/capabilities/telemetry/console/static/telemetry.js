// Zooms, pans and highlights the topology. The node draws the picture; this script keeps the reader's view of it
// while live updates replace it.
(() => {
  "use strict";
  const READABLE = 0.7, LARGEST = 1.2, LABELS_MAX = 12;
  const canvas = () => document.getElementById("tm-canvas");
  const graph = () => document.querySelector(".tm-graph");
  let scale = null, sized = null, drag = null, wasDragged = false;

  document.addEventListener("change", (e) => { if (e.target.matches("[data-submits]")) e.target.form.requestSubmit(); });

  function fitting() {
    const box = canvas(), { width, height } = graph().viewBox.baseVal;
    return Math.min(LARGEST, (box.clientWidth - 2) / width, (parseFloat(getComputedStyle(box).maxHeight) - 2) / height);
  }
  function resize() {
    const box = canvas(), svg = graph();
    if (!svg) return;
    // A picture that would be too small as a whole fills the width, and is scrolled.
    const { width } = svg.viewBox.baseVal, wide = Math.min(1, Math.max(READABLE, (box.clientWidth - 2) / width));
    box.style.setProperty("--width", `${Math.floor(width * (scale ?? (fitting() >= READABLE ? fitting() : wide)))}px`);
    if (sized === box) return;
    sized = box;
    const first = [".chosen", ".slow", ".failing", ""].map((kind) => svg.querySelector(".tm-node" + kind)).find(Boolean);
    const at = first.getBoundingClientRect(), frame = box.getBoundingClientRect();
    box.scrollBy(at.x + at.width / 2 - frame.x - frame.width / 2, at.y + at.height / 2 - frame.y - frame.height / 2);
  }
  function zoom(factor) {
    const box = canvas(), before = graph().clientWidth / graph().viewBox.baseVal.width;
    const x = box.scrollLeft + box.clientWidth / 2, y = box.scrollTop + box.clientHeight / 2;
    scale = Math.min(2, Math.max(fitting(), before * factor));
    resize();
    box.scrollTo(x * scale / before - box.clientWidth / 2, y * scale / before - box.clientHeight / 2);
  }
  document.addEventListener("click", (e) => {
    const button = e.target.closest("[data-zoom]");
    if (button) zoom(Number(button.dataset.zoom));
    if (wasDragged && e.target.closest("#tm-canvas")) e.preventDefault();
    wasDragged = false;
  });
  document.addEventListener("pointerdown", (e) => {
    const isOnPicture = e.target.closest("#tm-picture") && e.pointerType === "mouse" && e.button === 0;
    drag = isOnPicture ? { x: e.clientX + canvas().scrollLeft, y: e.clientY + canvas().scrollTop, from: [e.clientX, e.clientY] } : null;
  });
  document.addEventListener("pointermove", (e) => {
    if (!drag || !e.buttons) return;
    wasDragged ||= Math.hypot(e.clientX - drag.from[0], e.clientY - drag.from[1]) > 5;
    canvas().scrollTo(drag.x - e.clientX, drag.y - e.clientY);
  });
  document.addEventListener("dragstart", (e) => { if (drag) e.preventDefault(); });

  function highlight(e) {
    const svg = graph();
    if (!svg) return;
    const pointed = e.target.closest(".tm-node, .tm-edge"), { name, from, to } = pointed?.dataset ?? {};
    for (const el of svg.querySelectorAll(".lit")) el.classList.remove("lit");
    svg.classList.toggle("pointed", pointed !== null);
    if (!pointed) return;
    const touches = ({ dataset: d }) => name === undefined ? d.from === from && d.to === to : d.from === name || d.to === name;
    const edges = [...svg.querySelectorAll(".tm-edge")].filter(touches);
    const labels = edges.length > LABELS_MAX ? [] : [...svg.querySelectorAll(".tm-label")].filter(touches);
    const ends = new Set([name, ...edges.flatMap((el) => [el.dataset.from, el.dataset.to])]);
    const nodes = [...svg.querySelectorAll(".tm-node")].filter((el) => ends.has(el.dataset.name));
    for (const el of [...edges, ...labels, ...nodes]) el.classList.add("lit");
  }
  document.addEventListener("pointerover", highlight);
  document.addEventListener("focusin", highlight);

  new MutationObserver(resize).observe(document.getElementById("main"), { childList: true, subtree: true });
  addEventListener("resize", resize);
  resize();
})();
