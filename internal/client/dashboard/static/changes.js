// Shows what a change does before it is made, and says how it went.
import { localTimes, refresh } from "./live.js";

const said = /** @type {HTMLElement} */ (document.getElementById("said"));
const dialog = /** @type {HTMLDialogElement} */ (document.getElementById("dialog"));
let timer = 0;
/** The form whose change the dialog shows. @type {HTMLFormElement | undefined} */
let origin;
/** The forms in which the user has typed, by their ids. @type {Map<string, Element>} */
const edited = new Map();

/** Shows a short message. @param {string} text */
export function say(text) {
	said.textContent = text;
	clearTimeout(timer);
	timer = setTimeout(() => (said.textContent = ""), Math.max(5000, 80 * text.length));
}

export function changes() {
	const before = sessionStorage.getItem("said"); // by the page that led here
	sessionStorage.removeItem("said");
	if (before) say(before);
	keepEditedForms();
	document.addEventListener("submit", (e) => {
		const form = /** @type {HTMLFormElement} */ (e.target);
		const button = /** @type {HTMLButtonElement | null} */ (e.submitter);
		// The method "dialog" closes the dialog, and signing out leaves the page.
		if (form.method !== "post" || button?.formMethod === "dialog" || form.id === "sign-out") return;
		e.preventDefault();
		send(form, button);
	});
}

/** Puts an edited form back when the page has it again, after it has shown something else, such as an error. */
function keepEditedForms() {
	const main = /** @type {HTMLElement} */ (document.getElementById("main"));
	main.addEventListener("input", (e) => {
		const form = /** @type {Element} */ (e.target).closest("form.edit[id]");
		if (form) edited.set(form.id, form);
	});

	const restore = () => {
		for (const [id, form] of edited) {
			if (!form.isConnected) document.getElementById(id)?.replaceWith(form);
		}
	};
	new MutationObserver(restore).observe(main, { childList: true, subtree: true });
}

/**
 * Sends a form. The answer is a part of a page for the dialog, or says that the change is made.
 * @param {HTMLFormElement} form
 * @param {HTMLButtonElement | null} button
 */
async function send(form, button) {
	const body = new URLSearchParams(/** @type {any} */ (new FormData(form, button)));
	if (!dialog.contains(form)) origin = form;
	if (button) button.disabled = true;
	try {
		const answer = await fetch(form.action, { method: "POST", body, headers: { "Skep-Part": "1" } });
		if (answer.headers.get("Content-Type")?.startsWith("application/json")) {
			const { text, notes, url } = await answer.json();
			dialog.close();
			const all = [text, ...(notes ?? [])].join(". ");
			if (url && url !== location.pathname) {
				sessionStorage.setItem("said", all);
				location.href = url;
				return;
			}
			say(all);
			origin?.reset();
			if (origin) edited.delete(origin.id);
			refresh();
			return;
		}
		const text = await answer.text();
		if (answer.ok) {
			// eslint-disable-next-line no-restricted-properties -- the server escapes what users have written
			dialog.innerHTML = text;
			localTimes(dialog);
		} else {
			const p = document.createElement("p");
			p.className = "note bad";
			p.role = "alert";
			p.textContent = text;
			const signIn = answer.headers.get("Skep-Sign-In");
			if (signIn) p.append(signInLink(signIn));
			dialog.querySelector(".note.bad")?.remove();
			if (!dialog.open) dialog.replaceChildren(title("This does not work"), closing());
			dialog.querySelector("h2")?.after(p);
		}
		if (!dialog.open) dialog.showModal();
	} catch (err) {
		say(`The server does not answer: ${err}`);
	} finally {
		if (button) button.disabled = false;
	}
}

/** Returns the heading of the dialog. @param {string} text */
function title(text) {
	const h2 = document.createElement("h2");
	h2.id = "dialog-title";
	h2.textContent = text;
	return h2;
}

/** Returns a link that signs in in another tab, so that this one keeps what was typed. @param {string} url */
function signInLink(url) {
	const a = document.createElement("a");
	a.href = url;
	a.target = "_blank";
	a.textContent = "Sign in";
	return a;
}

/** Returns a form that closes the dialog. */
function closing() {
	const form = document.createElement("form");
	form.method = "dialog";
	form.className = "buttons";
	const button = document.createElement("button");
	button.className = "btn";
	button.textContent = "Close";
	form.append(button);
	return form;
}
