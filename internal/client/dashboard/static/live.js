// Keeps the main part of the page as the server has it.

const main = /** @type {HTMLElement} */ (document.getElementById("main"));
const state = /** @type {HTMLElement} */ (document.getElementById("state"));

const exact = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
export const dayAndHour = new Intl.DateTimeFormat(undefined, {
	month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", hourCycle: "h23",
});

/** @type {EventSource | undefined} */
let source;
let seen = main.dataset.seen;
/** Runs after each change. @type {() => void} */
let changed = () => {};

/** Follows the page from now on. @param {() => void} then runs after each change */
export function follow(then) {
	changed = then;
	if (seen === undefined) return; // an error page
	// Browsers allow few connections to a host: a hidden page has none.
	document.addEventListener("visibilitychange", () => (document.hidden ? close() : open()));
	if (!document.hidden) open();
	watchConnection();

	const form = /** @type {HTMLFormElement} */ (document.querySelector("form.search"));
	if (!("live" in form.dataset)) return;
	let timer = 0;
	form.addEventListener("input", () => {
		clearTimeout(timer);
		timer = setTimeout(() => {
			const url = new URL(location.href);
			const q = String(new FormData(form).get("q"));
			if (q) url.searchParams.set("q", q);
			else url.searchParams.delete("q");
			history.replaceState(null, "", url);
			refresh();
		}, 120);
	});
	form.addEventListener("submit", (e) => {
		e.preventDefault();
		main.querySelector(/** @type {"a"} */ ("[data-rows] tbody a"))?.focus();
	});
}

export const noConnection = "No connection, trying again";

/**
 * Asks the server regularly whether it is there, since a stream from a host that has lost its power only falls silent. The
 * document gets the event "disconnected" when the answers stop, and "reconnected" when they return.
 */
async function watchConnection() {
	const interval = 5000;
	for (let connected = true; ;) {
		await new Promise((done) => setTimeout(done, interval));
		if (document.hidden) continue;

		const options = /** @type {const} */ ({ method: "HEAD", cache: "no-store", signal: AbortSignal.timeout(interval) });
		const answers = await fetch(`${document.body.dataset.base}icon.svg`, options).then((answer) => answer.status < 500, () => false);
		if (answers && !connected) {
			open();
			document.dispatchEvent(new Event("reconnected"));
		} else if (!answers) {
			close();
			state.textContent = noConnection;
			document.dispatchEvent(new Event("disconnected"));
		}
		connected = answers;
	}
}

/** Gets the page anew, as after a change. */
export function refresh() {
	if (seen === undefined) return location.reload();
	seen = ""; // a form that was being edited has missed updates
	close();
	open();
}

function close() {
	source?.close();
	source = undefined;
}

function open() {
	if (source) return;
	const url = new URL(location.href);
	url.searchParams.set("seen", seen ?? "");
	source = new EventSource(url);
	source.onopen = () => (state.textContent = "");
	source.onerror = () => {
		const refused = source?.readyState === EventSource.CLOSED; // for example, the session has ended
		state.textContent = refused ? "No longer updated: reload the page" : noConnection;
	};
	source.onmessage = (e) => {
		const got = JSON.parse(e.data);
		seen = e.lastEventId;
		const next = document.createElement("main");
		// eslint-disable-next-line no-restricted-properties -- the server escapes what users have written
		next.innerHTML = got.main;
		localTimes(next);
		morph(main, next);
		document.getElementById("firing")?.replaceChildren(got.alerts);
		document.title = document.title.replace(/^.*? · /, () => `${got.title} · `);
		changed();
	};
}

/**
 * Makes the children of one element those of another, and keeps elements that stay: with the
 * focus, what was typed, and whether they are open.
 * @param {Element} from
 * @param {Element} to
 */
export function morph(from, to) {
	/** @type {Map<string, Element>} */
	const known = new Map();
	for (const child of from.children) if (child.id) known.set(child.id, child);
	let at = from.firstChild;
	for (const want of [...to.childNodes]) {
		let have = want instanceof Element && want.id ? (known.get(want.id) ?? null) : at;
		if (have instanceof Element && have.id && have.id !== /** @type {Element} */ (want).id) have = null;
		if (!have || have.nodeName !== want.nodeName) {
			from.insertBefore(want, at);
			continue;
		}
		// Moving a form takes the focus from it, so those in front of it go instead.
		while (at && at !== have && have.nodeName === "FORM") {
			const next = at.nextSibling;
			at.remove();
			at = next;
		}
		if (have === at) at = at.nextSibling;
		else from.insertBefore(have, at);
		if (have.isEqualNode(want)) continue;
		if (have instanceof Element) update(have, /** @type {Element} */ (want));
		else have.nodeValue = want.nodeValue;
	}
	while (at) {
		const next = at.nextSibling;
		at.remove();
		at = next;
	}
}

/** @param {Element} have @param {Element} want */
function update(have, want) {
	if (have.matches("form.edit") && edited(have)) return; // its hidden fields belong to what the user began with
	if (have.hasAttribute("data-own")) {
		// A module fills it. It is another one if it is about something else.
		if (have.getAttribute("data-own") !== want.getAttribute("data-own")) have.replaceWith(want);
		return;
	}
	for (const { name } of [...have.attributes]) {
		if (!want.hasAttribute(name) && name !== "open") have.removeAttribute(name);
	}
	for (const { name, value } of want.attributes) {
		if (have.getAttribute(name) !== value) have.setAttribute(name, value);
	}
	morph(have, want);
	if (have.matches("form.edit")) /** @type {HTMLFormElement} */ (have).reset(); // also fields that were typed in and restored
}

/** Reports whether the user has changed a field of a form. @param {Element} form */
function edited(form) {
	const fields = [...form.querySelectorAll(/** @type {"input"} */ ("input, textarea"))];
	return fields.some((f) => f.value !== f.defaultValue || f.checked !== f.defaultChecked) ||
		[...form.querySelectorAll("option")].some((o) => o.selected !== o.defaultSelected && (o.index > 0 || o.defaultSelected));
}

const units = /** @type {const} */ ([["d", 86400], ["h", 3600], ["min", 60], ["s", 1]]);

/** Writes times as how long ago they were, or how far ahead; with data-exact, as their day and hour. @param {Element} within */
export function localTimes(within) {
	localTimesInSentences(within);
	for (const t of within.querySelectorAll("time[datetime]")) {
		const at = new Date(t.getAttribute("datetime") ?? "");
		const past = (Date.now() - at.getTime()) / 1000;
		const distance = Math.abs(past);
		const [unit, size] = units.find(([, size]) => distance >= size) ?? units[3];
		const rounded = unit === "s" ? Math.floor(distance / 10) * 10 : Math.floor(distance / size);
		const span = `${rounded} ${unit}`;
		const relative = rounded === 0 ? "just now" : past < 0 ? `in ${span}` : `${span} ago`;
		const text = t.hasAttribute("data-exact") ? dayAndHour.format(at) : relative;
		if (t.textContent !== text) t.textContent = text;
		if (!t.hasAttribute("title")) t.setAttribute("title", exact.format(at));
	}
}

/** Matches a time as the managers write it into a message. */
const utc = /(\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d) UTC/g;

/** Writes the times in messages as their local day and hour. Logs, commands and values stay as they are. @param {Element} within */
function localTimesInSentences(within) {
	for (const element of within.querySelectorAll(".note, .hint, .why, .problems, .happenings, .findings")) {
		const texts = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
		for (let node; (node = texts.nextNode());) {
			const text = node.nodeValue ?? "";
			if (!text.includes(" UTC") || node.parentElement?.closest("code, pre")) continue;

			node.nodeValue = text.replace(utc, (written, day, time) => {
				const at = Date.parse(`${day}T${time}Z`);
				return Number.isNaN(at) ? written : dayAndHour.format(at);
			});
		}
	}
}
