package httpapi

import (
	"context"
	"net/http"
	"strconv"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/errs"
)

// The functions below return handlers for objects of the swarm that need nothing special. control
// returns the state of the swarm, or an error if this node is not a manager. Requests are parsed
// before it is called, so that an invalid request gets the same answer from every node.

func listObjects[C, T any](control func() (C, error), get func(C, context.Context, Filters) ([]T, error), known filters.Keys) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		filters, err := knownFilters(r, known)
		if err != nil {
			return err
		}
		c, err := control()
		if err != nil {
			return err
		}
		all, err := get(c, r.Context(), filters)
		if err != nil {
			return err
		}
		return writeJSON(w, r, http.StatusOK, orEmpty(all))
	}
}

func inspectObject[C, T any](control func() (C, error), get func(C, context.Context, string) (T, error)) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		c, err := control()
		if err != nil {
			return err
		}
		one, err := get(c, r.Context(), r.PathValue("id"))
		if err != nil {
			return err
		}
		return writeJSON(w, r, http.StatusOK, one)
	}
}

func createObject[C, Spec any](control func() (C, error), create func(C, context.Context, Spec) (string, error)) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		var spec Spec
		if err := readJSON(r, &spec); err != nil {
			return err
		}
		c, err := control()
		if err != nil {
			return err
		}
		id, err := create(c, r.Context(), spec)
		if err != nil {
			return err
		}
		return writeJSON(w, r, http.StatusCreated, access.Public{Value: map[string]string{"ID": id}})
	}
}

func updateObject[C, Spec any](control func() (C, error), noun string, update func(C, context.Context, string, uint64, Spec) error) handler {
	return func(_ http.ResponseWriter, r *http.Request) error {
		var spec Spec
		if err := readJSON(r, &spec); err != nil {
			return err
		}
		version, err := versionParam(r, noun)
		if err != nil {
			return err
		}
		c, err := control()
		if err != nil {
			return err
		}
		return update(c, r.Context(), r.PathValue("id"), version, spec)
	}
}

func removeObject[C any](control func() (C, error), remove func(C, context.Context, string) error, code int) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		c, err := control()
		if err != nil {
			return err
		}
		if err := remove(c, r.Context(), r.PathValue("id")); err != nil {
			return err
		}
		w.WriteHeader(code)
		return nil
	}
}

// versionParam reads the version of the object that an update is based on.
func versionParam(r *http.Request, noun string) (uint64, error) {
	raw := r.URL.Query().Get("version")
	v, err := strconv.ParseUint(raw, 10, 64)
	if err != nil {
		return 0, errs.Invalidf("invalid %s version '%s': %v", noun, raw, err)
	}
	return v, nil
}
