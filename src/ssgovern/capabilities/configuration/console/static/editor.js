// Puts the code editor, Ace, over each text area with data-editor="TYPE". The text area stays the form's field:
// it gets every change with an `input` event, and such an event from elsewhere updates the editor.
(() => {
  "use strict";
  const MODES = ["json", "properties", "toml", "xml", "yaml"];
  const words = JSON.parse(document.querySelector("meta[name=editor-words]").content);

  function element(tag, className, text = "") {
    return Object.assign(document.createElement(tag), { className, textContent: text });
  }
  function attach(area) {
    const frame = element("div", "code"),
      label = area.closest("label"),
      { form } = area;
    label.after(frame);
    frame.append(element("p", "hint", window.ace ? words.editor_keys : words.editor_missing));
    if (!window.ace) return;
    const host = element("div", "");
    frame.prepend(host);
    const editor = ace.edit(host, {
      // The console's policy allows no worker; the node checks the syntax. Set this before the mode.
      useWorker: false,
      newLineMode: "unix",
      // editor.css has the colours, in the console's light and dark theme.
      theme: { cssClass: "ace-console", cssText: "" },
      tabSize: /^ {4}\S/m.test(area.value) && !/^ {2}\S/m.test(area.value) ? 4 : 2,
      showPrintMargin: false,
      showFoldWidgets: false,
      // Typed quotes and brackets stay as typed.
      behavioursEnabled: false,
      // Escape leaves the text, so that Tab moves on.
      enableKeyboardAccessibility: true,
      textInputAriaLabel: label.firstChild.textContent,
      placeholder: area.placeholder,
    });
    const { session } = editor;
    session.setValue(area.value);
    // Ace takes minutes and gigabytes for a text that the node would reject anyway.
    function refuseTooMuch(e) {
      const text = (e.clipboardData ?? e.dataTransfer)?.getData("text/plain") ?? "";
      const replaced = e.type === "paste" ? editor.getSelectedText() : "";
      const sizeBytes = new Blob([area.value, text]).size - new Blob([replaced]).size;
      if (area.maxLength < 0 || sizeBytes <= area.maxLength) return;
      e.preventDefault();
      e.stopPropagation();
      const detail = words.editor_too_long.replace("{size}", Math.round(area.maxLength / 1024));
      document.dispatchEvent(new CustomEvent("ssgovern:failed", { detail }));
    }
    for (const name of ["paste", "drop"]) host.addEventListener(name, refuseTooMuch, true);
    // These would load files that the console does not have.
    editor.commands.removeCommands([
      "showSettingsMenu",
      "openCommandPalette",
      "goToNextError",
      "goToPreviousError",
    ]);
    area.classList.add("has-editor");
    area.tabIndex = -1;
    area.ariaHidden = "true";

    function setMode() {
      const type = form.elements.type?.value ?? area.dataset.editor;
      session.setMode(`ace/mode/${MODES.includes(type) ? type : "text"}`);
    }
    let marker = null,
      isSyncing = false;
    function mark(fault) {
      session.removeMarker(marker);
      session.clearAnnotations();
      if (!fault) return;
      const row = Math.min(fault.dataset.line, session.getLength()) - 1;
      const text = (fault.matches("button") ? fault.parentElement.querySelector(".fault") : fault)
        .textContent;
      marker = session.addMarker(new ace.Range(row, 0, row, 1), "faulty", "fullLine");
      session.setAnnotations([{ row, text, type: "error" }]);
    }
    function goTo(line, column = 1) {
      editor.resize(true);
      editor.gotoLine(Number(line), column - 1, false);
      editor.focus();
    }
    function sync(change) {
      if (isSyncing) return;
      isSyncing = true;
      change();
      isSyncing = false;
      mark(null);
    }
    session.on("change", () =>
      sync(() => {
        area.value = session.getValue();
        area.dispatchEvent(new Event("input", { bubbles: true }));
      }),
    );
    area.addEventListener("input", () => sync(() => editor.setValue(area.value, -1)));
    // Keep the events of the editor's own fields, such as its search, from the form.
    for (const name of ["input", "change"]) host.addEventListener(name, (e) => e.stopPropagation());
    form.addEventListener("input", setMode);
    document.addEventListener("htmx:afterSwap", (e) => {
      const fault = e.detail.target.querySelector("[data-line]");
      mark(fault);
      // After a click on the button, not after a check while typing.
      if (fault && document.activeElement.id === "check")
        goTo(fault.dataset.line, fault.dataset.column);
    });
    document.addEventListener("click", (e) => {
      const to = e.target.closest("button[data-line]");
      if (to) goTo(to.dataset.line, to.dataset.column);
      if (e.target === label) {
        e.preventDefault();
        editor.focus();
      }
    });
    setMode();
    if (area.autofocus) {
      area.autofocus = false;
      goTo(Number(area.dataset.startLine) || 1);
    }
  }

  // People who name the machines of a trial mean all of them, unless they also set a share.
  document.addEventListener("input", ({ target }) => {
    const share = target.closest("#to")?.querySelector("[name=percent]");
    if (!share || share.dataset.isTyped) return;
    if (target === share) share.dataset.isTyped = "yes";
    else if (target.name === "names")
      share.value = target.value.trim() ? "100" : share.defaultValue;
  });

  if (window.ace) {
    ace.config.set("useStrictCSP", true);
    // Ace indents YAML only after a bracket, not after a key that opens a block.
    ace.require("ace/mode/yaml").Mode.prototype.getNextLineIndent = (_state, line, tab) => {
      const [indent] = /^ */.exec(line),
        opens = /^[^#]*(: *([|>][+-]?)?|[[{]) *$/.test(line);
      return opens ? indent + (line.startsWith("- ", indent.length) ? "  " : "") + tab : indent;
    };
    const messages = Object.entries(words).filter(([key]) => key.includes("."));
    const { defaultEnglishMessages } = ace.require("ace/lib/default_english_messages");
    ace.config.setMessages({ ...defaultEnglishMessages, ...Object.fromEntries(messages) });
  }
  document.querySelectorAll("textarea[data-editor]").forEach(attach);
})();
