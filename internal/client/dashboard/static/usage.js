// Graphs of what a task, a service or a node has used in the last hour.

/** @typedef {{from: string, step: number, cpu: (number|null)[], memory: (number|null)[], received: (number|null)[], sent: (number|null)[]}} Usage */

const units = ["B", "KiB", "MiB", "GiB", "TiB"];

/** Returns a size with three digits, as the lists have it. @param {number} n */
function bytes(n) {
	let i = 0;
	for (; n >= 1000 && i < units.length - 1; i++) n /= 1024;
	return `${Number(n.toPrecision(3))} ${units[i]}`;
}

/** @param {number} n */
const cores = (n) => (n === 0 ? "0" : n < 0.1 ? n.toFixed(3) : n.toFixed(2));

/** Returns the labels of a time axis, with seconds if they are less than a minute apart. @param {number[]} ticks */
const clock = (ticks) => ticks.map((seconds) => new Date(seconds * 1000).toLocaleTimeString([], {
	hour: "2-digit", minute: "2-digit", second: ticks[1] - ticks[0] < 60 ? "2-digit" : undefined, hour12: false,
}));

/** The distances of the lines in a graph of bytes. */
const powersOfTwo = Array.from({ length: 50 }, (_, i) => 2 ** i);

/** What is drawn. @type {{title: string, text: (n: number) => string, of: (u: Usage) => (number|null)[][]}[]} */
const graphs = [
	{ title: "CPU, in cores", text: cores, of: (u) => [u.cpu] },
	{ title: "Memory", text: bytes, of: (u) => [u.memory] },
	{ title: "Received and sent a second", text: bytes, of: (u) => [u.received, u.sent] },
];

/** Loads the library, which is no module. @returns {Promise<any>} */
async function library() {
	const base = document.body.dataset.base;
	const style = document.createElement("link");
	style.rel = "stylesheet";
	style.href = `${base}uPlot.min.css`;
	const script = document.createElement("script");
	script.src = `${base}uPlot.iife.min.js`;
	const loaded = new Promise((done, failed) => {
		script.onload = done;
		script.onerror = failed;
	});
	document.head.append(style, script);
	await loaded;
	return /** @type {any} */ (window).uPlot;
}

/** @param {HTMLElement} element */
export default async function (element) {
	const uPlot = await library();
	const colour = (/** @type {string} */ name) => getComputedStyle(document.documentElement).getPropertyValue(name);
	const plots = graphs.map(({ title, text, of }) => {
		const figure = document.createElement("figure");
		const caption = document.createElement("figcaption");
		const value = document.createElement("b");
		caption.append(title, value);
		figure.append(caption);
		element.append(figure);
		/** @param {any} u @param {number | null} at */
		const show = (u, at) => {
			const i = at ?? u.data[0].length - 1;
			value.textContent = u.data.slice(1).map((/** @type {(number|null)[]} */ s) => (s[i] == null ? "unknown" : text(s[i]))).join(" · ");
		};
		const axis = { stroke: () => colour("--dim"), font: "11px system-ui", grid: { stroke: () => colour("--line"), width: 1 }, ticks: { show: false } };
		const plot = new uPlot(
			{
				width: figure.clientWidth, height: 110, legend: { show: false }, cursor: { y: false, drag: { setScale: false }, points: { size: 6 } },
				scales: { y: { range: (/** @type {any} */ _, /** @type {number} */ __, /** @type {number} */ max) =>
					[0, Math.max(max * 1.15, text === bytes ? 4 : 0.01)] } },
				axes: [
					{ ...axis, size: 22, space: 70, grid: { show: false }, values: (/** @type {any} */ _, /** @type {number[]} */ all) => clock(all) },
					{ ...axis, size: 64, space: 32, incrs: text === bytes ? powersOfTwo : undefined,
						values: (/** @type {any} */ _, /** @type {number[]} */ all) => all.map(text) },
				],
				series: [
					{},
					{ stroke: () => colour("--accent"), width: 1.5, spanGaps: true, points: { show: false }, fill: () => `${colour("--accent").trim()}18` },
					{ stroke: () => colour("--dim"), width: 1.5, spanGaps: true, points: { show: false } },
				].slice(0, title.startsWith("Received") ? 3 : 2),
				hooks: { setCursor: [(/** @type {any} */ u) => show(u, u.cursor.idx)] },
			},
			[[], []],
			figure,
		);
		new ResizeObserver(() => plot.setSize({ width: figure.clientWidth, height: 110 })).observe(figure);
		return { plot, of, show };
	});

	async function read() {
		if (!element.isConnected) return clearInterval(timer);
		if (document.hidden) return;
		const answer = await fetch(`/ui/usage?${element.dataset.usage}`);
		if (!answer.ok) return;
		/** @type {Usage} */
		const usage = await answer.json();
		const from = new Date(usage.from).getTime() / 1000;
		const times = usage.cpu.map((_, i) => from + i * usage.step);
		for (const { plot, of, show } of plots) {
			plot.setData([times, ...of(usage)]);
			show(plot, null);
		}
	}
	const timer = setInterval(read, 10_000);
	matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => plots.forEach(({ plot }) => plot.redraw()));
	await read();
}
