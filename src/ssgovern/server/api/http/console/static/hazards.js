// A node refuses a harmful change. The person then ticks each hazard by its code, and the same
// request is sent again with those codes.
(() => {
  "use strict";
  const dialog = document.getElementById("hazards");
  if (!dialog) return;
  const choices = dialog.querySelector("fieldset div");

  function resend({ elt, path, parameters }, codes) {
    const url = new URL(path, location.href);
    for (const code of codes) url.searchParams.append("accept", code);
    const source = elt.isConnected ? elt : document.body;
    htmx.ajax("POST", url.pathname + url.search, { source, swap: "none", values: parameters });
  }

  document.addEventListener("ssgovern:refused", (e) => {
    const { result, requestConfig } = e.detail;
    const codes = result.fields.hazards.split(",");
    // The first and the last line are written for the command.
    const problems = result.detail.split("\n").slice(1, -1);
    choices.replaceChildren(
      ...codes.map((code) => {
        const choice = dialog.querySelector("template").content.cloneNode(true);
        const own = problems.filter((problem) => problem.endsWith(`[${code}]`));
        choice.querySelector(".notice").textContent = own.join(" ") || code;
        choice.querySelector("code").textContent = code;
        return choice;
      }),
    );
    dialog.returnValue = "";
    dialog.addEventListener(
      "close",
      () => dialog.returnValue === "yes" && resend(requestConfig, codes),
      { once: true },
    );
    dialog.showModal();
  });
})();
