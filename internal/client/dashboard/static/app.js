// The script of every page. It follows the swarm, and loads modules for what a page has.
import { follow, localTimes, refresh } from "./live.js";
import { keys } from "./keys.js";
import { changes, say } from "./changes.js";

const root = document.documentElement;
const $ = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} name @param {string} value */
function remember(name, value) {
	document.cookie = `${name}=${value}; path=/ui/; max-age=31536000; samesite=lax`;
}

$("theme").addEventListener("click", () => {
	const all = ["", "light", "dark"];
	const next = all[(all.indexOf(root.dataset.theme ?? "") + 1) % all.length];
	if (next) root.dataset.theme = next;
	else delete root.dataset.theme;
	remember("skep-theme", next);
	say(next ? `Colours: ${next}` : "Colours: as the system has them");
});

$("open-menu").addEventListener("click", () => {
	const open = $("menu").classList.toggle("open");
	$("open-menu").setAttribute("aria-expanded", String(open));
});

document.addEventListener("click", async (e) => {
	const copy = /** @type {Element} */ (e.target).closest("[data-copy]");
	if (!copy) return;
	await navigator.clipboard.writeText(copy.parentElement?.querySelector("code")?.textContent ?? "");
	say("Copied");
});

// The server leaves out the warnings whose keys a cookie has. It holds the last 50.
document.addEventListener("click", (e) => {
	const key = /** @type {Element} */ (e.target).closest("[data-acknowledge]")?.getAttribute("data-acknowledge");
	if (!key) return;
	const keys = document.cookie.match(/(?:^|; )skep-acknowledged=([^;]+)/)?.[1].split(".") ?? [];
	const next = keys.includes(key) ? keys.filter((k) => k !== key) : [...keys, key];
	remember("skep-acknowledged", next.slice(-50).join("."));
	refresh();
});

document.addEventListener("click", (e) => {
	const id = /** @type {Element} */ (e.target).closest("[data-random]")?.getAttribute("data-random");
	if (!id) return;
	const digits = [...crypto.getRandomValues(new Uint8Array(32))].map((n) => n.toString(16).padStart(2, "0"));
	/** @type {HTMLInputElement} */ ($(id)).value = digits.join("");
});

// A chosen file fills a text field.
document.addEventListener("change", async (e) => {
	const input = /** @type {HTMLInputElement} */ (e.target);
	const file = input.files?.[0];
	if (!file || !input.dataset.fills) return;
	if (file.size > 1 << 20) return say(`${file.name} is larger than 1 MiB`);
	try {
		const text = new TextDecoder("utf-8", { fatal: true }).decode(await file.arrayBuffer());
		/** @type {HTMLTextAreaElement} */ ($(input.dataset.fills)).value = text;
	} catch {
		say(`${file.name} is not a text file`);
	}
});

/** Modules by the attribute that asks for them. @type {Record<string, string>} */
const modules = {
	"data-log": "./log.js", "data-terminal": "./terminal.js", "data-usage": "./usage.js", "data-figures": "./figures.js", "data-gutter": "./gutter.js",
};

/** Starts what the main part has and did not have before. */
async function start() {
	for (const [attribute, module] of Object.entries(modules)) {
		for (const element of document.querySelectorAll(`[${attribute}]:not([data-started])`)) {
			element.setAttribute("data-started", "");
			(await import(module)).default(element);
		}
	}
}

localTimes(document.body);
setInterval(() => localTimes(document.body), 10_000);
new MutationObserver(() => localTimes($("dialog"))).observe($("dialog"), { childList: true });
follow(start);
keys();
changes();
start();
