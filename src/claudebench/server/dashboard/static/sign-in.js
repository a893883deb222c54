const { key } = document.currentScript.dataset;
if (key) {
  // Keeps the session key where only pages of this port can read it. Cookies go to all ports of a host.
  localStorage.setItem("session-key", key);
  // `next` can only name a page of this server.
  const next = new URLSearchParams(location.search).get("next");
  location.replace(next?.startsWith("/") ? location.origin + next : "/");
} else if (location.pathname === "/login" && location.hash) {
  // The code of a phone is in the fragment, which the link preview of a chat app does not send.
  location.replace(`/login?code=${location.hash.slice(1)}`);
}
