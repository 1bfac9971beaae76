// Numbers the lines of a text field.

/** @param {HTMLElement} gutter the element before the field */
export default function (gutter) {
	const field = /** @type {HTMLTextAreaElement} */ (gutter.nextElementSibling);
	const spare = 100; // numbers for the empty part of the field
	let last = 0;
	function update() {
		const needed = field.value.split("\n").length + spare;
		let text = "";
		while (last < needed) text += `${++last}\n`;
		if (text) gutter.append(text);
		gutter.scrollTop = field.scrollTop;
	}
	field.addEventListener("scroll", update);
	update();
}
