package dashboard

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"html/template"
	"maps"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// change is what a form asks for. The page shows it first, and makes it when the user agrees.
type change struct {
	Title       string
	Commands    []labelled // command lines that make the same change
	Differences []skepapi.FieldChange
	Steps       []step // of a stack
	Notes       []string
	Warning     string // stands out from the notes
	Button      string // that makes the change
	Danger      bool   // it cannot be undone
	Said        string // the message to show after the change is made
	URL         string // of the page to open afterwards; if it is empty, the current page stays

	// direct means that it needs no confirmation unless it has a warning, since it changes nothing that runs.
	direct bool
	// dryRun is sent before the preview is shown, so that the preview fails if apply would. It may be nil.
	dryRun *dryRun
	// results are set by apply. They are shown once, for the user to copy.
	results []labelled
	// apply makes the change and returns further notes for the user, such as warnings. If it is nil, there is
	// nothing to change.
	apply func(context.Context) ([]string, error)
}

// labelled is a command line with what it is for.
type labelled struct{ Label, Command string }

// equivalentCommand returns the value of change.Commands for a change that one skep command with these arguments makes.
func equivalentCommand(words ...string) []labelled {
	return []labelled{{Command: commandLine(words...)}}
}

// step is a part of a stack that changes.
type step struct {
	Sign, Verb, Kind, Name, Note string
	Details                      []string
	Differences                  []skepapi.FieldChange
}

// warn adds a line to the warning.
func (c *change) warn(line string) { c.Warning = strings.TrimSpace(c.Warning + "\n" + line) }

// compare adds a field to the differences if its values differ.
func (c *change) compare(field, from, to string) {
	if from != to {
		c.Differences = append(c.Differences, skepapi.FieldChange{Field: field, From: cmp.Or(from, "none"), To: cmp.Or(to, "none")})
	}
}

// errAskAgain means that apply has added a field to the posted form, and that the user must confirm the new preview.
var errAskAgain = errors.New("the change needs another confirmation")

// CanApply reports whether there is something to change.
func (c *change) CanApply() bool { return c.apply != nil }

// stamp returns a hash of the preview. The confirmation sends it back, so that only the change that the user has seen
// is applied.
func (c *change) stamp() string {
	data, _ := json.Marshal([]any{c.Title, c.Warning, c.Commands, c.Differences, c.Steps}) // strings always marshal
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:12])
}

// planned is the data of the template that previews a change.
type planned struct {
	*change
	Action string
	Fields []field
	Stamp  string
	Done   bool // the change was made, and Commands has its results
	Differ bool // the user has confirmed a preview that is out of date
}

// utcTime matches a time in UTC as cluster.BackupTime writes it.
var utcTime = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC`)

// Sentence returns a text of the change as HTML. Its times are elements that a script shows in local time, as in lists.
func (planned) Sentence(text string) template.HTML {
	escaped := template.HTMLEscapeString(withoutRuleNumbers(text))
	marked := utcTime.ReplaceAllStringFunc(escaped, func(match string) string {
		t, err := time.Parse(cluster.BackupTime, match)
		if err != nil {
			return match
		}

		return `<time data-exact datetime="` + t.Format(time.RFC3339) + `">` + match + `</time>`
	})

	return template.HTML(marked) //nolint:gosec // the text is escaped above
}

// field is a field of the form that is sent again with the user's consent.
type field struct{ Name, Value string }

// changeTime is the time that a change may take. A stack waits for services that others depend on.
const changeTime = 10 * time.Minute

// change returns the handler of a form. The first POST gets a preview of what plan returns; a POST whose field apply
// has the stamp of that preview applies the change.
func (h *Handler) change(plan func(context.Context, *visit) (*change, error)) http.HandlerFunc {
	return h.signedIn(func(w http.ResponseWriter, r *http.Request, v *visit) {
		r.Body = http.MaxBytesReader(w, r.Body, maxForm)
		if err := r.ParseForm(); err != nil {
			h.fail(w, v, errs.Invalidf("the form cannot be read: %v", err))
			return
		}
		if err := h.checkToken(r); err != nil {
			h.fail(w, v, err)
			return
		}
		c, err := plan(r.Context(), v)
		if err != nil {
			h.fail(w, v, err)
			return
		}
		stamp, confirmed := c.stamp(), r.PostFormValue("apply")
		if c.apply == nil || confirmed != stamp && (!c.direct || c.Warning != "") {
			if err := c.dryRun.send(r.Context(), v.source); err != nil {
				h.fail(w, v, err)
				return
			}

			h.showChange(w, v, planned{change: c, Action: r.URL.Path, Fields: fieldsOf(r), Stamp: stamp, Differ: confirmed != ""})
			return
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), changeTime) // outlasts a disconnect
		defer cancel()
		notes, err := c.apply(ctx)
		v.renew() // drops the cached lists, also after an error
		if errors.Is(err, errAskAgain) {
			if c, err = plan(r.Context(), v); err == nil {
				h.showChange(w, v, planned{change: c, Action: r.URL.Path, Fields: fieldsOf(r), Stamp: c.stamp()})
				return
			}
		}
		if err != nil {
			h.fail(w, v, err)
			return
		}
		if len(c.results) > 0 {
			h.showChange(w, v, planned{change: &change{Title: c.Said, Notes: notes, Commands: c.results, URL: c.URL}, Done: true})
			return
		}
		if r.Header.Get(headerPart) == "" { // a browser without scripts
			http.Redirect(w, r, h.pageAfterChange(c.URL, r), http.StatusSeeOther)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]any{"text": c.Said, "notes": notes, "url": c.URL}) // the browser may have gone
	})
}

// pageAfterChange returns the page to open after a change that was made without scripts: target or, if that is empty, the
// nearest page above the path of the form, such as services/ID for services/ID/scale.
func (h *Handler) pageAfterChange(target string, r *http.Request) string {
	if target != "" {
		return target
	}

	for page := path.Dir(r.URL.Path); strings.HasPrefix(page, Path); page = path.Dir(page) {
		_, pattern := h.mux.Handler(&http.Request{Method: http.MethodGet, URL: &url.URL{Path: page}})
		if strings.HasPrefix(pattern, "GET ") {
			return page
		}
	}

	return Path
}

// fieldsOf returns the posted fields that the confirmation must send again: all but the token and the stamp.
func fieldsOf(r *http.Request) (out []field) {
	for _, name := range slices.Sorted(maps.Keys(r.PostForm)) {
		if name == fieldToken || name == "apply" {
			continue
		}
		for _, value := range r.PostForm[name] {
			out = append(out, field{name, value})
		}
	}
	return out
}

// showChange shows what a change does: in a dialog, or as a page to browsers without scripts.
func (h *Handler) showChange(w http.ResponseWriter, v *visit, p planned) {
	if v.Header.Get(headerPart) == "" {
		h.show(w, v, &view{Title: p.Title, Template: "change", Data: p, Search: everything}, false)
		return
	}
	var out bytes.Buffer
	if err := h.templates.named("change").Execute(&out, content{p, v.token}); err != nil {
		h.fail(w, v, err)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = out.WriteTo(w) // the browser may have gone
}
