// When a login ends, the page goes to the login form, unless that would lose something. The person then logs in
// in another tab, and this page takes the new CSRF token.
(() => {
  "use strict";
  const POLL_MS = 2000;
  let poll = 0;

  function showNotice(name) {
    document.getElementById("login-ended")?.remove();
    const place =
      document.querySelector("#sheet[open] form") ??
      document.querySelector("#sheet[open]") ??
      document.querySelector("[data-unsaved]") ??
      document.getElementById("main");
    const notices = document.getElementById("login-notices").content;
    const notice = notices.querySelector(`[data-login=${name}]`).cloneNode(true);
    notice.id = "login-ended";
    place.prepend(notice);
  }
  function fetchPage() {
    // With `lang`, the answer would undo a later choice of language.
    const here = new URL(location.href);
    here.searchParams.delete("lang");
    return fetch(here, { headers: { accept: "text/html" }, redirect: "manual" }).catch(() => null);
  }
  async function renew() {
    const answer = await fetchPage();
    if (!answer || answer.type === "opaqueredirect" || answer.status === 401) return;
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    const headers = page.body.getAttribute("hx-headers");
    if (!headers || headers === document.body.getAttribute("hx-headers")) return;
    document.body.setAttribute("hx-headers", headers);
    clearInterval(poll);
    poll = 0;
    showNotice("renewed");
  }
  function onEnded() {
    if (!ssgovernEntries.isAtStake()) {
      location.reload();
      return;
    }
    if (poll) return;
    showNotice("ended");
    poll = setInterval(() => document.hidden || renew(), POLL_MS);
  }

  document.addEventListener("ssgovern:disconnected", async () => {
    const answer = await fetchPage();
    // Only the status matters; the body would compete with the stream on a slow connection.
    answer?.body?.cancel();
    if (answer?.type === "opaqueredirect") onEnded();
    else if (answer?.status === 403 && !ssgovernEntries.isAtStake()) location.reload();
  });
  document.addEventListener("htmx:beforeSend", ({ detail: { xhr } }) =>
    xhr.addEventListener("loadend", () => {
      if (xhr.status === 401) onEnded();
      // A login in another tab has replaced the CSRF token.
      if (xhr.status === 403) renew();
    }),
  );
  // A draft of drafts.js may hold a password. It goes at the click, because the request may fail.
  document.getElementById("log-out")?.addEventListener("click", ({ currentTarget }) => {
    const prefix = `ssgovern-draft:${currentTarget.dataset.user} `;
    try {
      for (const name of Object.keys(localStorage)) {
        if (name.startsWith(prefix)) localStorage.removeItem(name);
      }
    } catch (error) {
      console.warn("no drafts:", error.name);
    }
  });
  document.getElementById("sheet").addEventListener("close", () => poll && onEnded());
})();
