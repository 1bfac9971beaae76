// Shows a log as it is written.
import { noConnection } from "./live.js";

const most = 5000; // lines on the page

/** @typedef {{at?: string, who?: string, err?: boolean, text: string}} Line */

/** @param {HTMLElement} element */
export default function (element) {
	const form = /** @type {HTMLFormElement} */ (element.querySelector("form"));
	const lines = /** @type {HTMLElement} */ (element.querySelector(".lines"));
	const count = /** @type {HTMLElement} */ (element.querySelector(".count"));
	const find = /** @type {HTMLInputElement} */ (form.elements.namedItem("find"));
	const errors = /** @type {HTMLInputElement} */ (form.elements.namedItem("errors"));
	const wrap = /** @type {HTMLInputElement} */ (form.elements.namedItem("wrap"));
	const button = /** @type {HTMLButtonElement} */ (form.elements.namedItem("follow"));
	const download = /** @type {HTMLAnchorElement} */ (form.querySelector("a[download]"));
	const range = [...form.querySelectorAll(/** @type {"input"} */ ("[type=datetime-local]"))];
	for (const end of range) {
		const at = new Date(new URLSearchParams(location.search).get(end.name) ?? "");
		const minutes = (end.name === "until" ? Math.ceil : Math.floor)(at.getTime() / 60_000) - at.getTimezoneOffset();
		if (minutes) end.value = new Date(60_000 * minutes).toISOString().slice(0, 16);
	}
	let following = true;
	let width = 0;
	/** Reports whether the log is read from its beginning, since its period has two ends. */
	const bounded = () => range.every((end) => end.value);
	/** @type {EventSource | undefined} */
	let source;
	/** Follows the number of lines if the log is not live. */
	let remark = "";

	/** @param {boolean} on */
	function setFollowing(on) {
		following = on;
		button.setAttribute("aria-pressed", String(on));
		if (on) lines.scrollTop = lines.scrollHeight;
	}

	function open() {
		source?.close();
		if (!element.isConnected || document.hidden) return;

		lines.replaceChildren();
		remark = "";
		count.textContent = find.value ? "Searching…" : "";
		const query = new URLSearchParams(element.dataset.log);
		if (find.value) query.set("q", find.value);
		for (const end of range) if (end.value) query.set(end.name, new Date(end.value).toISOString());
		download.href = `/ui/logs/download?${query}`;
		source = new EventSource(`/ui/logs?${query}`);
		setFollowing(!bounded());
		const opened = source;
		setTimeout(() => { // a search of a live log has no end
			if (source === opened && source.readyState === EventSource.OPEN && !bounded() && !lines.firstChild) count.textContent = "No line so far";
		}, 2000);
		source.onmessage = (e) => (element.isConnected ? add(JSON.parse(e.data)) : opened.close());
		source.onopen = () => remark && showCount("");
		source.onerror = () => showCount(opened.readyState === EventSource.CLOSED ? "No longer updated: reload the page" : noConnection);
		source.addEventListener("fail", (e) => stop(/** @type {MessageEvent} */ (e).data));
		source.addEventListener("end", () => {
			stop("The log has ended");
			if (bounded() && !lines.scrollTop) scrollToCause();
		});
	}

	/** Closes the stream, and says why. @param {string} reason */
	function stop(reason) {
		source?.close();
		showCount(reason);
	}

	/** Scrolls to the moment that the address of the page names, or else to the first line of stderr. */
	function scrollToCause() {
		const at = Date.parse(new URLSearchParams(location.search).get("at") ?? "");
		const all = /** @type {HTMLElement[]} */ ([...lines.children]);
		const line = at ? (all.find((p) => Date.parse(p.dataset.at ?? "") >= at) ?? all.at(-1)) : all.find((p) => p.className === "err");
		if (line) lines.scrollTop = line.offsetTop - lines.offsetTop - (at ? lines.clientHeight / 2 : 60);
	}

	/** Shows how many lines are visible. @param {string} next the remark from now on */
	function showCount(next = remark) {
		remark = next;
		const n = lines.childElementCount;
		const all = `${n} ${n === 1 ? "line" : "lines"}`;
		const part = n < most ? "" : bounded() ? "first " : "last ";
		const visible = errors.checked ? `${lines.querySelectorAll(".err").length} of ${part && "the "}` : part && "The ";
		count.textContent = `${visible}${part}${all}${remark && `. ${remark}`}`;
	}

	/** @param {Line[]} batch */
	function add(batch) {
		const query = find.value.toLowerCase();
		for (const line of batch) {
			const p = document.createElement("p");
			if (line.err) p.className = "err";
			p.hidden = errors.checked && !line.err;
			if (line.at) {
				const time = document.createElement("time");
				const at = new Date(line.at);
				time.textContent = at.toLocaleTimeString([], { hour12: false });
				time.title = at.toLocaleString();
				p.append(time);
			}
			if (line.who) {
				const who = document.createElement("b");
				who.textContent = line.who;
				who.title = line.who;
				if (line.who.length > width && width < 24) {
					width = Math.min(line.who.length, 24);
					lines.style.setProperty("--who", `${width}ch`);
				}
				p.append(who);
			}
			p.append(marked(line.text, query));
			// The services of a stack send their earlier lines at the same time. Stamps compare as strings.
			p.dataset.at = line.at ?? "";
			let before = lines.lastElementChild;
			while (line.at && before && (before.getAttribute("data-at") ?? "") > line.at) before = before.previousElementSibling;
			lines.insertBefore(p, before ? before.nextSibling : lines.firstChild);
		}
		while (lines.childElementCount > most) (bounded() ? lines.lastElementChild : lines.firstElementChild)?.remove();
		showCount();
		if (following) lines.scrollTop = lines.scrollHeight;
	}

	let timer = 0;
	find.addEventListener("input", () => {
		clearTimeout(timer);
		timer = setTimeout(open, 250);
	});
	for (const end of range) end.addEventListener("change", open);
	form.addEventListener("submit", (e) => e.preventDefault());
	errors.addEventListener("change", () => {
		for (const p of lines.children) /** @type {HTMLElement} */ (p).hidden = errors.checked && p.className !== "err";
		showCount();
	});
	wrap.addEventListener("change", () => lines.classList.toggle("wrap", wrap.checked));
	lines.classList.toggle("wrap", wrap.checked);
	button.addEventListener("click", () => setFollowing(!following));
	lines.addEventListener("scroll", () => {
		const end = lines.scrollHeight - lines.scrollTop - lines.clientHeight < 30;
		if (end !== following && !bounded()) setFollowing(end);
	});
	document.addEventListener("visibilitychange", open);
	document.addEventListener("disconnected", () => stop(noConnection));
	document.addEventListener("reconnected", open);
	open();
}

/** Returns a text in which what was searched is marked. @param {string} text @param {string} query */
function marked(text, query) {
	const out = document.createElement("span");
	const lower = text.toLowerCase();
	let at = 0;
	for (let next; query && (next = lower.indexOf(query, at)) >= 0; at = next + query.length) {
		const mark = document.createElement("mark");
		mark.textContent = text.slice(next, next + query.length);
		out.append(text.slice(at, next), mark);
	}
	out.append(text.slice(at));
	return out;
}
