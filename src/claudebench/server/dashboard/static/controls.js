// Controls that need no data: dialogs, menus and copy buttons.

addEventListener("click", (event) => {
  const button = event.target.closest("button");
  const dialog = document.getElementById(button?.dataset.do ?? "");
  if (dialog?.matches("dialog")) {
    document.querySelector("dialog[open]")?.close();
    dialog.showModal();
  }
  if (button?.matches("[data-close]")) button.closest("dialog").close();
  if (event.target.matches("dialog")) event.target.close(); // the backdrop
  if (button?.dataset.copy) copy(button);
  if (button?.dataset.do === "sign-out") signOut();
  for (const menu of document.querySelectorAll("details.menu[open]")) {
    if (!menu.contains(event.target) || button) menu.open = false;
  }
});

addEventListener("keydown", (event) => {
  if (event.key !== "Escape") return;
  const menu = document.querySelector("details.menu[open]");
  if (!menu) return;
  menu.open = false;
  menu.querySelector("summary").focus();
});

async function signOut() {
  const reply = await fetch("/session", { method: "DELETE" }).catch(() => null);
  if (!reply?.ok) {
    alert("You are still signed in, because the server is not available. Try again.");
    return;
  }
  localStorage.removeItem("session-key");
  location.reload();
}

// Copies the button's `data-copy` text. `navigator.clipboard` exists only with HTTPS or on the server's machine.
function copy(button) {
  const write = (event) => {
    event.clipboardData.setData("text/plain", button.dataset.copy);
    event.preventDefault();
  };
  addEventListener("copy", write, { once: true });
  document.execCommand("copy");
  button.querySelector("use").setAttribute("href", "#i-ok");
}
