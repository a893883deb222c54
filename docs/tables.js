// In a table, GitHub needs a backslash before each "|" in code. Zensical would show it.
for (const code of document.querySelectorAll("td code")) code.textContent = code.textContent.replaceAll("\\|", "|")
