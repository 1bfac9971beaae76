package dashboard

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/front/stack"
)

// change is what a form asks for. The page shows it first, and makes it when the user agrees.
type change struct {
	Title       string
	Commands    []labelled // do the same
	Differences []stack.Change
	Steps       []step // of a stack
	Notes       []string
	Warning     string // stands out from the notes
	Button      string // that makes the change
	Danger      bool   // it cannot be undone
	Said        string // when it is made
	URL         string // of the page to open then; "" stays

	// apply makes the change and returns what else there is to say. If it is nil, there is nothing
	// to make.
	apply func(context.Context) ([]string, error)
}

// labelled is a command line with what it is for.
type labelled struct{ Label, Command string }

func same(words ...string) []labelled { return []labelled{{Command: commandLine(words...)}} }

// step is a part of a stack that changes.
type step struct {
	Sign, Verb, Kind, Name, Note string
	Differences                  []stack.Change
}

// CanApply reports whether there is something to make.
func (c *change) CanApply() bool { return c.apply != nil }

// stamp names what the user has seen, so that nothing else is made.
func (c *change) stamp() string {
	data, _ := json.Marshal([]any{c.Title, c.Warning, c.Commands, c.Differences, c.Steps}) // only texts
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:12])
}

// planned is the data of the template.
type planned struct {
	*change
	Action string
	Fields []field
	Stamp  string
	Differ bool // the user has seen another one
}

// field is a field of the form that is sent again with the user's consent.
type field struct{ Name, Value string }

// changeTime is the time that a change may take. A stack waits for services that others depend on.
const changeTime = 10 * time.Minute

// change returns the handler of a form.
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
		stamp, seen := c.stamp(), r.PostFormValue("apply")
		if c.apply == nil || seen != stamp {
			h.showChange(w, v, planned{change: c, Action: r.URL.Path, Fields: fieldsOf(r), Stamp: stamp, Differ: seen != ""})
			return
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), changeTime) // also if the browser goes
		defer cancel()
		more, err := c.apply(ctx)
		v.renew()
		if err != nil {
			h.fail(w, v, err)
			return
		}
		if r.Header.Get(headerPart) == "" {
			http.Redirect(w, r, next(c.URL, r), http.StatusSeeOther)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]any{"text": c.Said, "notes": more, "url": c.URL}) // the browser may have gone
	})
}

// next returns the page after a change that was made without scripts.
func next(url string, r *http.Request) string {
	if url != "" {
		return url
	}
	return strings.TrimSuffix(r.URL.Path, r.URL.Path[strings.LastIndexByte(r.URL.Path, '/'):])
}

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
	if err := h.template("change").Execute(&out, content{p, v.token}); err != nil {
		h.fail(w, v, err)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = out.WriteTo(w) // the browser may have gone
}
