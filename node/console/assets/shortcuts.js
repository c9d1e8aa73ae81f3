// Keyboard shortcuts.

export function followShortcut(event) {
  if (event.target.matches("textarea") && event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
    if (!event.repeat) event.target.form.requestSubmit();
    return;
  }
  if (event.key === "Escape") document.querySelectorAll(".badge[open]").forEach((badge) => (badge.open = false));
  if (event.target.matches("input, textarea, select") || event.ctrlKey || event.metaKey || event.altKey) return;
  const place = { "/": "[data-filter]", "[": "[rel=prev], [rel=first]", "]": "[rel=next]" }[event.key];
  const found = place && document.querySelector(place);
  if (!found) return;
  event.preventDefault();
  if (event.key === "/") found.focus();
  else found.click();
}
