// One key an action, as in the help that ? opens. The keys can be turned off there, for those who
// control the computer by voice.

/** What opens after g, by key. @type {Map<string, string>} */
const sections = new Map();

export function keys() {
	for (const a of document.querySelectorAll(/** @type {"a"} */ ("#menu a[data-key]"))) sections.set(a.dataset.key ?? "", a.href);
	const help = /** @type {HTMLDialogElement} */ (document.getElementById("keys"));
	const on = /** @type {HTMLInputElement} */ (document.getElementById("keys-on"));
	on.checked = localStorage.getItem("keys") !== "off";
	on.addEventListener("change", () => localStorage.setItem("keys", on.checked ? "on" : "off"));
	document.getElementById("keys-help")?.addEventListener("click", () => help.showModal());

	let before = "";
	document.addEventListener("keydown", (e) => {
		const target = /** @type {HTMLElement} */ (e.target);
		if (e.key === "Escape" && target.matches("input[type=search]")) {
			target.blur();
			return;
		}
		// A dialog that was just closed keeps the focus until the browser draws the page again.
		const typing = target.closest("input, textarea, select, dialog, [data-terminal]") && !target.closest("dialog:not([open])");
		if (!on.checked || e.ctrlKey || e.metaKey || e.altKey || typing) return;
		const section = before === "g" ? sections.get(e.key) : undefined;
		before = e.key;
		if (section) {
			location.href = section;
			return;
		}
		const act = actions[e.key];
		if (!act) return;
		e.preventDefault();
		act(help);
	});
}

/** @type {Record<string, (help: HTMLDialogElement) => void>} */
const actions = {
	"/": () => {
		const field = document.querySelector(/** @type {"input"} */ ("main input[type=search]")) ?? /** @type {HTMLInputElement} */ (document.getElementById("q"));
		field.focus();
		field.select();
	},
	"?": (help) => help.showModal(),
	j: () => step(1),
	k: () => step(-1),
	u: () => document.querySelector(/** @type {"a"} */ ("a[rel=up]"))?.click(),
};

/** Moves the focus to another row. @param {number} by */
function step(by) {
	const rows = [...document.querySelectorAll(/** @type {"a"} */ ("[data-rows] th[scope=row] > a"))].filter((a) => a.checkVisibility());
	const at = rows.findIndex((a) => a.closest("tr")?.contains(document.activeElement));
	rows[Math.min(Math.max(at + by, 0), rows.length - 1)]?.focus();
}
