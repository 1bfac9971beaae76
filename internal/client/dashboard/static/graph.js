// Draws graphs over time.

/** @typedef {(number|null)[]} Values */

const units = ["B", "KiB", "MiB", "GiB", "TiB"];

/** Returns a size with three digits, as the lists have it. @param {number} n */
export function bytes(n) {
	let i = 0;
	for (; n >= 1000 && i < units.length - 1; i++) n /= 1024;
	return `${Number(n.toPrecision(3))} ${units[i]}`;
}

/** @param {number} n */
export const cores = (n) => (n === 0 ? "0" : n < 0.1 ? n.toFixed(3) : n.toFixed(2));

/** Returns the labels of a time axis: with seconds or days if the ticks need them. @param {number[]} ticks */
function clock(ticks) {
	const step = ticks[1] - ticks[0];
	return ticks.map((seconds) => new Date(seconds * 1000).toLocaleString([], step >= 86400 ? { month: "short", day: "numeric" } : {
		weekday: step > 6 * 3600 ? "short" : undefined, hour: "2-digit", minute: "2-digit", second: step < 60 ? "2-digit" : undefined, hourCycle: "h23",
	}));
}

/** Returns the indexes of the values that no line reaches, since their neighbours are unknown. @param {any} u @param {number} series */
function lonePoints(u, series) {
	/** @type {Values} */
	const values = u.data[series];
	return [...values.keys()].filter((i) => values[i] != null && values[i - 1] == null && values[i + 1] == null);
}

/** The distances of the lines in a graph of bytes. */
const powersOfTwo = Array.from({ length: 50 }, (_, i) => 2 ** i);

/** Loads the library, which is no module. @returns {Promise<any>} */
export async function library() {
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

export const colour = (/** @type {string} */ name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

/**
 * Adds a graph to an element. Its caption has the values under the pointer, or else the last known ones.
 * @param {any} uPlot
 * @param {HTMLElement} element
 * @param {{title: string, text: (n: number) => string, colours: string[], least: number, whole?: boolean, hooks?: object}} options
 *   least is the smallest top of the scale, and whole says that the values are counts, whose sum the caption has
 * @returns {{plot: any, set: (times: number[], lines: Values[]) => void}}
 */
export function graph(uPlot, element, { title, text, colours, least, whole, hooks }) {
	const figure = document.createElement("figure");
	const caption = document.createElement("figcaption");
	const value = document.createElement("b");
	caption.append(title, value);
	figure.append(caption);
	element.append(figure);
	/** @param {any} u */
	const show = (u) => {
		if (whole && u.cursor.idx == null) {
			value.textContent = `${text(u.data[1].reduce((/** @type {number} */ sum, /** @type {number|null} */ n) => sum + (n ?? 0), 0))} in all`;
			return;
		}
		const i = u.cursor.idx ?? u.data[1].findLastIndex((/** @type {number|null} */ n) => n !== null);
		value.textContent = u.data.slice(1).map((/** @type {Values} */ s) => (s[i] == null ? "–" : text(s[i]))).join(" · ");
	};
	const axis = { stroke: () => colour("--dim"), font: "11px system-ui", grid: { stroke: () => colour("--line"), width: 1 }, ticks: { show: false } };
	const integers = whole ? Array.from({ length: 36 }, (_, i) => [1, 2, 5][i % 3] * 10 ** Math.floor(i / 3)) : undefined;
	const plot = new uPlot(
		{
			width: figure.clientWidth, height: 110, legend: { show: false }, cursor: { y: false, drag: { setScale: false }, points: { size: 6 } },
			scales: { y: { range: (/** @type {any} */ _, /** @type {number} */ __, /** @type {number} */ max) => [0, Math.max(max * 1.15, least)] } },
			axes: [
				{ ...axis, size: 22, space: 70, grid: { show: false }, values: (/** @type {any} */ _, /** @type {number[]} */ all) => clock(all) },
				{ ...axis, size: 64, space: 32, incrs: text === bytes ? powersOfTwo : integers,
					values: (/** @type {any} */ _, /** @type {number[]} */ all) => all.map(text) },
			],
			series: [{}, ...colours.map((name, i) => ({
				stroke: () => colour(name), width: 1.5, points: { show: false, filter: lonePoints, size: 3, fill: () => colour(name) },
				fill: i ? undefined : () => `${colour(name)}18`,
			}))],
			hooks: { ...hooks, setCursor: [show] },
		},
		[[], ...colours.map(() => [])],
		figure,
	);
	new ResizeObserver(() => plot.setSize({ width: figure.clientWidth, height: 110 })).observe(figure);
	matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => plot.redraw());
	return {
		plot,
		set(times, lines) {
			plot.setData([times, ...lines]);
			show(plot);
		},
	};
}

/**
 * Calls read now, and then regularly while the element is visible.
 * @param {HTMLElement} element @param {number} seconds @param {() => Promise<void>} read
 */
export function keepReading(element, seconds, read) {
	const timer = setInterval(() => {
		if (!element.isConnected) clearInterval(timer);
		else if (!document.hidden) read();
	}, 1000 * seconds);
	return read();
}
