// Graphs of a stack, with its deploys and problems. A click on a moment opens the logs or the failed requests of that time.
import { bytes, colour, cores, graph, keepReading, library } from "./graph.js";
import { dayAndHour } from "./live.js";

/** @typedef {import("./graph.js").Values} Values */
/**
 * @typedef {{Kind: string, Condition?: string, Time: string, Ended?: string, Returns?: number, Trouble?: boolean,
 *   Warning?: boolean, Title: string}} Mark
 */
/**
 * @typedef {{From: string, Step: number, Missing: string[] | null, Marks: Mark[] | null} &
 *   Record<"Requests" | "Failed" | "Seconds" | "CPU" | "Memory", Values>} Figures
 */

const number = new Intl.NumberFormat(undefined, { notation: "compact" }).format;
const duration = (/** @type {number} */ s) => (s < 1 ? `${Number((1000 * s).toPrecision(2))} ms` : `${Number(s.toPrecision(2))} s`);
const seconds = (/** @type {string} */ time) => Date.parse(time) / 1000;

const graphs = /** @type {const} */ ([
	{ of: "Requests", title: "Requests", text: number, least: 4, whole: true },
	{ of: "Failed", title: "Errors", text: number, least: 4, whole: true },
	{ of: "Seconds", title: "Response time, 95 %", text: duration, least: 0.01 },
	{ of: "Memory", title: "Memory", text: bytes, least: 1 << 20 },
	{ of: "CPU", title: "CPU, in cores", text: cores, least: 0.01 },
]);

/** Returns when a mark began and ended. A deploy is a moment, also one that has not begun. @param {Mark} mark */
function span(mark) {
	const end = mark.Kind === "deploy" || mark.Condition === "commit" ? mark.Time : mark.Ended;
	return [seconds(mark.Time), end ? seconds(end) : Date.now() / 1000];
}

/**
 * Draws a line for each deploy, and a band for each outage. A warning, and a problem with pauses, only get a strip at the top.
 * @param {any} u @param {Mark[]} marks
 */
function drawMarks(u, marks) {
	const { left, top, width, height } = u.bbox;
	const x = (/** @type {number} */ time) => Math.min(Math.max(u.valToPos(time, "x", true), left), left + width - 2);
	u.ctx.save();
	for (const mark of marks) {
		const [from, to] = span(mark);
		if (to < u.scales.x.min || !(mark.Trouble || mark.Kind === "deploy")) continue;

		const strip = 3 * devicePixelRatio;
		const isStrip = mark.Warning || mark.Returns;
		const opacity = isStrip || from === to ? "" : "30";
		u.ctx.fillStyle = colour(mark.Warning ? "--busy" : mark.Trouble ? "--bad" : "--ok") + opacity;
		const y = mark.Warning ? top - strip : top;
		u.ctx.fillRect(x(from), y, Math.max(x(to) - x(from), 1.5 * devicePixelRatio), isStrip ? strip : height);
	}
	u.ctx.restore();
}

/** @param {HTMLElement} element */
export default async function (element) {
	const uPlot = await library();
	/** @type {Mark[]} */
	let marks = [];
	let step = 60;
	let summary = "";
	const line = document.createElement("p");
	line.className = "hint moment";
	const plots = graphs.map(({ of, ...options }) => {
		const hooks = { drawAxes: [(/** @type {any} */ u) => drawMarks(u, marks)] };
		const { plot, set } = graph(uPlot, element, { ...options, colours: [of === "Failed" ? "--bad" : "--accent"], hooks });
		const timeAt = (/** @type {MouseEvent} */ e) => plot.data[0][plot.posToIdx(e.clientX - plot.over.getBoundingClientRect().left)];
		plot.over.addEventListener("mousemove", (/** @type {MouseEvent} */ e) => {
			const at = timeAt(e);
			const near = marks.filter((mark) => span(mark)[0] < at + 2 * step && span(mark)[1] >= at - step);
			if (at) line.textContent = [dayAndHour.format(1000 * at), ...near.map((mark) => mark.Title)].join(" · ");
		});
		plot.over.addEventListener("mouseleave", () => (line.textContent = summary));
		plot.over.addEventListener("click", (/** @type {MouseEvent} */ e) => {
			const at = timeAt(e);
			if (!at || !element.dataset.logs) return;
			const [since, until] = [at - step, at + 2 * step].map((time) => new Date(1000 * time).toISOString()); // a pointer misses by a step
			location.href = `${of === "Failed" ? element.dataset.requests : element.dataset.logs}?${new URLSearchParams({ since, until })}`;
		});
		return { of, set };
	});
	element.append(line);
	await keepReading(element, 30, async () => {
		const answer = await fetch(`/ui/figures?${element.dataset.figures}`);
		if (!answer.ok) {
			line.textContent = summary = `The figures are not known: ${await answer.text()}`;
			return;
		}
		/** @type {Figures} */
		const got = await answer.json();
		[marks, step] = [got.Marks ?? [], got.Step];
		const times = got.Memory.map((_, i) => seconds(got.From) + i * step);
		for (const { of, set } of plots) set(times, [got[of]]);
		summary = `Since ${dayAndHour.format(1000 * seconds(got.From))}. Each point is ${step === 60 ? "a minute" : `${step / 60} minutes`}.`;
		if (got.Missing) summary += ` The figures of ${got.Missing.join(", ")} are missing.`;
		line.textContent = summary;
	});
}
