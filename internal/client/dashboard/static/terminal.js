// A terminal in a task or a container.

/**
 * Makes the terminal work under the policy of the page, which allows no style within it. xterm.js
 * writes its colours into style elements, and those of single characters into style attributes.
 */
function allowStyles() {
	const create = document.createElement.bind(document);
	/** @param {string} name @param {ElementCreationOptions} [options] */
	document.createElement = (name, options) => {
		const element = create(name === "style" ? "template" : name, options); // the policy refuses even an empty style
		if (name === "style") {
			const sheet = new CSSStyleSheet();
			document.adoptedStyleSheets.push(sheet);
			Object.defineProperty(element, "textContent", { set: sheet.replaceSync.bind(sheet), get: () => "" });
		} else if (name === "span") {
			const set = element.setAttribute.bind(element);
			element.setAttribute = (key, value) => (key === "style" ? (element.style.cssText = value) : set(key, value));
		}
		return element;
	};
}

/** @param {HTMLElement} element */
export default async function (element) {
	allowStyles();
	const [{ Terminal }, { FitAddon }] = await Promise.all([import("./xterm.mjs"), import("./addon-fit.mjs")]);
	const style = document.createElement("link");
	style.rel = "stylesheet";
	style.href = `${document.body.dataset.base}xterm.css`;
	const loaded = new Promise((done) => (style.onload = style.onerror = done));
	document.head.append(style);
	await loaded;

	const colours = getComputedStyle(document.documentElement);
	const terminal = new Terminal({
		fontFamily: colours.getPropertyValue("--mono"), fontSize: 13, cursorBlink: true, scrollback: 5000, screenReaderMode: true,
		theme: { background: "#1b1a17", foreground: "#ebe8e1", cursor: "#ebe8e1", selectionBackground: "#4a5a80" },
	});
	const fit = new FitAddon();
	terminal.loadAddon(fit);
	terminal.open(element);
	fit.fit();

	const url = new URL(element.dataset.terminal ?? "", location.href);
	url.protocol = url.protocol.replace("http", "ws");
	const socket = new WebSocket(url);
	socket.binaryType = "arraybuffer";
	const encoder = new TextEncoder();
	const size = () => ({ cols: terminal.cols, rows: terminal.rows });
	/** What is typed before the connection is there. @type {(string | Uint8Array<ArrayBuffer>)[]} */
	const early = [];
	socket.onopen = () => {
		socket.send(JSON.stringify({ token: element.dataset.token, ...size() }));
		for (const data of early) socket.send(data);
	};
	terminal.focus();
	socket.onmessage = (e) => {
		if (typeof e.data === "string") terminal.writeln(`\r\n${e.data}`);
		else terminal.write(new Uint8Array(e.data));
	};
	socket.onclose = () => terminal.writeln("\r\n\x1b[2mThe terminal is closed. Load the page for a new one.\x1b[0m");
	/** @param {string | Uint8Array<ArrayBuffer>} data */
	const send = (data) => {
		if (socket.readyState === WebSocket.CONNECTING) early.push(data);
		else if (socket.readyState === WebSocket.OPEN) socket.send(data);
	};
	terminal.onData((text) => send(encoder.encode(text)));
	terminal.onBinary((text) => send(Uint8Array.from(text, (c) => c.charCodeAt(0))));
	terminal.onResize(() => send(JSON.stringify(size())));
	new ResizeObserver(() => fit.fit()).observe(element);
}
