// Records what a page sends, for test_console_forms.py. A form that only navigates stays on its page.
(() => {
  const probe = (window.probe = { sent: [], open: 0 });
  const { open, send } = XMLHttpRequest.prototype;
  XMLHttpRequest.prototype.open = function (method, path, ...rest) {
    this.path = path;
    open.call(this, method, path, ...rest);
  };
  XMLHttpRequest.prototype.send = function (body) {
    probe.sent.push(this.path);
    probe.open += 1;
    // A queued request begins within the handlers of this one.
    this.addEventListener("loadend", () => setTimeout(() => (probe.open -= 1)));
    send.call(this, body);
  };
  // The next page is on its way.
  document.addEventListener("ssgovern:done", () => (probe.open += 1));
  addEventListener(
    "submit",
    (e) => {
      if (e.target.matches("[hx-post], [method=dialog]")) return;
      probe.sent.push("navigation");
      e.preventDefault();
      e.stopPropagation();
    },
    true,
  );

  const all = (selector) => [...document.querySelectorAll(selector)];
  probe.links = () => all("main a[href^='/']").map((link) => link.getAttribute("href"));
  probe.targets = () =>
    all("[hx-post], [data-all], [formaction], form[method=post]").flatMap((el) =>
      ["hx-post", "data-all", "formaction", "action"].flatMap(
        (name) => el.getAttribute(name) ?? [],
      ),
    );
  probe.openers = () =>
    all("button[id][hx-target='#sheet']").map((button) => {
      const method = button.hasAttribute("hx-get") ? "get" : "post";
      return [
        button.id,
        method.toUpperCase(),
        button.getAttribute(`hx-${method}`),
        button.textContent,
      ];
    });
  probe.describe = (form) => [
    form.getAttribute("hx-post") ?? "",
    form.closest("#sheet") !== null,
    [...new Set([...form.elements].map((field) => field.name))].join(),
  ];

  const isShown = (el) => el.checkVisibility() && !el.disabled && !el.readOnly;
  const whole = (form) => form.closest("[data-form]") ?? form;
  probe.fields = (form) =>
    [...whole(form).querySelectorAll("input:not([type=file], .code *)")].filter(isShown);
  probe.buttons = (form) =>
    [...whole(form).querySelectorAll("button.primary, button:not([type=button])")].filter(isShown);
  probe.values = (form) =>
    [
      ...whole(form).querySelectorAll("input:not([type=hidden], .code *), select, textarea[name]"),
    ].map((el) => [el.name, el.value, Boolean(el.checked)].join(" "));

  function enter(field, value) {
    field.value = value;
    field.dispatchEvent(new Event("input", { bubbles: true }));
  }
  // Fills the required fields, and changes one other field. Different numbers give different changes.
  probe.fill = (form, number) => {
    for (const group of whole(form).querySelectorAll("details")) group.open = true;
    for (const field of form.querySelectorAll("[required]:not([type=file])"))
      if (!field.value) enter(field, "sample");
    const fields = probe.fields(form);
    const count = fields.find((el) => /^\d+$/.test(el.value) && el.type !== "radio");
    const text = form.querySelector("textarea[data-editor]");
    const note = fields.find((el) => /description|comment|note|service\.|calls/.test(el.name));
    if (text) enter(text, `${text.value}# ${number}\n`);
    else if (count) enter(count, Number(count.value) + number * Number(count.step || 1) || number);
    else if (note) enter(note, `sample${number}`);
    else
      fields
        .filter((el) => el.type === "checkbox")
        .at(-number)
        ?.click();
  };

  // Returns the buttons that cannot be seen without scrolling sideways.
  probe.outOfView = () =>
    [...document.querySelectorAll(":is(main, dialog[open]) :is(button, .button)")]
      .filter((el) => el.checkVisibility())
      .filter((el) => {
        const edge = el.closest(".scroll, dialog")?.getBoundingClientRect().right ?? innerWidth;
        return el.getBoundingClientRect().right > Math.min(edge, innerWidth) + 1;
      })
      .map((el) => el.textContent);
})();
