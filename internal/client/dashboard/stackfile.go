package dashboard

import (
	"context"
	"net/url"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// stackFile is the Compose file of a revision.
type stackFile struct {
	revision.Content
	Revision int    // the one that was asked for, or 0
	Resolved bool   // the user has asked for the resolved form
	Old      bool   // it is not the file that runs
	Form     *form  // deploys it; nil if Texts are shown instead
	Stale    string // names the stored variables of which the form has other values
}

// readFile returns the file that runs, unless the request names a revision.
func readFile(ctx context.Context, v *visit, s *stackView) (any, error) {
	history, err := historyOf(ctx, v.source, s.Name)
	if err != nil {
		return nil, err
	}

	all, err := s.contents(ctx, v, history)
	if err != nil {
		return nil, err
	}

	file := stackFile{Content: liveContent(history, all), Resolved: v.FormValue("resolved") != ""}
	file.Revision, _ = strconv.Atoi(v.FormValue("revision")) // 0 selects the live one
	if file.Revision != 0 {
		id := history.Revisions.Get(file.Revision).ConfigID
		at := slices.IndexFunc(all, func(c revision.Content) bool { return c.ID == id })
		if at < 0 {
			return nil, errs.NotFoundf("%s has no revision %d, or its file is no longer kept", s.Name, file.Revision)
		}
		file.Content, file.Old = all[at], id != file.ID
	}

	content := file.Content
	if len(file.Texts) == 1 && file.Texts[0].Content == file.File { // it was written in the resolved form
		file.Texts = nil
	}

	// File is the resolved form, and Texts are the files as they were written.
	if file.Resolved || len(file.Texts) == 0 {
		current, err := cached(ctx, v.source, "file "+file.ID, func(ctx context.Context) (stack.StoredFile, error) {
			return s.client.File(ctx, content)
		})
		if err != nil {
			return nil, err
		}
		file.Form, file.Stale = fileForm(s.Name, current.Text, file.Content), joinNames(current.Stale)
	} else if selfContained(ctx, v, s.client, file.Content) {
		file.Form = fileForm(s.Name, file.Texts[0].Content, file.Content)
	}
	return file, nil
}

// liveContent returns the content that runs or else the newest of all, which has the newest first. It is zero if there
// is none.
func liveContent(history skepapi.History, all []revision.Content) revision.Content {
	if len(all) == 0 {
		return revision.Content{}
	}

	at := slices.IndexFunc(all, func(c revision.Content) bool { return c.ID == history.LiveConfig })

	return all[max(at, 0)]
}

// selfContained reports whether the text of a revision can be deployed as it was written.
func selfContained(ctx context.Context, v *visit, stacks stack.Client, r revision.Content) bool {
	ok, _ := cached(ctx, v.source, "self-contained "+r.ID, func(ctx context.Context) (bool, error) {
		return stacks.SelfContained(ctx, r), nil
	})
	return ok
}

// fileForm returns the form that deploys a text, which comes from a revision.
func fileForm(name, text string, r revision.Content) *form {
	f := &form{Action: "stacks/" + url.PathEscape(name) + "/deploy", Inputs: []input{
		{Name: "file", Label: "Compose file", Kind: kindEditor, Value: text},
		{Name: "prune", Label: "Remove services that the file does not have", Kind: kindCheckbox, Value: "yes"},
		{Name: "resolve", Label: "Update images whose tags have moved", Kind: kindCheckbox},
	}}
	if byLimitedClient := r.Author != ""; byLimitedClient {
		f.Inputs = append(f.Inputs, input{Name: "from", Kind: kindHidden, Value: r.ID}, input{
			Name: "own", Label: "Deploy with my own rights", Kind: kindCheckbox,
			Hint: r.Author + " wrote this file. Otherwise it gets no more rights than they had.",
		})
	}
	return f
}
