package dashboard

import (
	"context"
	"net/url"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/errs"
)

// stackFile is the Compose file of a revision.
type stackFile struct {
	deploy.Revision
	Resolved bool  // the user has asked for the resolved form
	Old      bool  // it is not the newest
	Form     *form // deploys it; nil if Texts are shown instead
}

// readFile returns the file of the newest revision, unless the request names another.
func readFile(ctx context.Context, v *visit, s *stackView) (any, error) {
	all, err := s.revisions(ctx, v)
	if err != nil {
		return nil, err
	}
	wanted, _ := strconv.Atoi(v.FormValue("revision")) // 0 selects the newest
	file := stackFile{Resolved: v.FormValue("resolved") != ""}
	if at := slices.IndexFunc(all, func(r deploy.Revision) bool { return r.Number == wanted || wanted == 0 }); at >= 0 {
		file.Revision, file.Old = all[at], at > 0
	} else if wanted != 0 {
		return nil, errs.NotFoundf("%s has no revision %d", s.Name, wanted)
	}
	// File is the resolved form, and Texts are the files as they were written.
	if file.Resolved || len(file.Texts) == 0 {
		file.Form = fileForm(s.Name, file.File, file.Revision)
	} else if selfContained(ctx, v, s.client, file.Revision) {
		file.Form = fileForm(s.Name, file.Texts[0].Content, file.Revision)
	}
	return file, nil
}

// selfContained reports whether the text of a revision can be deployed as it was written.
func selfContained(ctx context.Context, v *visit, stacks stack.Client, r deploy.Revision) bool {
	ok, _ := cached(ctx, v.source, "self-contained "+r.ID, func(ctx context.Context) (bool, error) {
		return stacks.SelfContained(ctx, r), nil
	})
	return ok
}

// fileForm returns the form that deploys a text, which comes from a revision.
func fileForm(name, text string, r deploy.Revision) *form {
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
