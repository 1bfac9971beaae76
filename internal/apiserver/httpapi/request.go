package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/errs"
)

// maxIgnored is the number of bytes that are read and discarded of a body that is too large.
const maxIgnored = 32 << 20

// readJSON decodes a request's body into v and checks that the client may send it.
func readJSON(r *http.Request, v any) error {
	if err := decodeJSON(r, v); err != nil {
		return err
	}
	return permit(r, v)
}

// decodeJSON decodes a request's body into v as strictly as Docker does: the Content-Type must be JSON, and
// the body one value. Unknown fields are ignored, since newer clients send them.
func decodeJSON(r *http.Request, v any) error {
	if err := checkJSON(r); err != nil {
		return err
	}
	raw, err := exchangeOf(r).readJSON(r)
	if err != nil {
		return err
	}
	if bytes.Equal(bytes.TrimSpace(raw), []byte("null")) { // it would decode as an empty object
		return errs.Invalidf("invalid JSON: the request body is null")
	}
	dec := json.NewDecoder(bytes.NewReader(raw))
	if err := dec.Decode(v); errors.Is(err, io.EOF) {
		return errs.Invalidf("invalid JSON: got EOF while reading request body")
	} else if err != nil {
		return errs.Invalidf("invalid JSON: %v", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) { // dec.More accepts a closing bracket
		return errs.Invalidf("unexpected content after JSON")
	}
	return nil
}

// readOptionalJSON is readJSON for requests that may have no body.
func readOptionalJSON(r *http.Request, v any) error {
	if r.ContentLength == 0 || r.Body == http.NoBody {
		return permit(r, v)
	}
	return readJSON(r, v)
}

func checkJSON(r *http.Request) error {
	ct := r.Header.Get("Content-Type")
	if ct == "" && r.ContentLength == 0 {
		return nil
	}
	if mt, _, err := mime.ParseMediaType(ct); err != nil || mt != "application/json" {
		return errs.Invalidf("unsupported Content-Type header (%s): must be 'application/json'", ct)
	}
	return nil
}

// boolParam parses a flag of a query as Docker does: "", 0, no, false and none are false, all other
// values are true.
func boolParam(q url.Values, name string) bool {
	switch strings.ToLower(strings.TrimSpace(q.Get(name))) {
	case "", "0", "no", "false", "none":
		return false
	}
	return true
}

// intParam returns a number from a query, or nil if it is not set.
func intParam(q url.Values, name string) (*int, error) {
	if q.Get(name) == "" {
		return nil, nil
	}
	n, err := strconv.Atoi(q.Get(name))
	if err != nil {
		return nil, errs.Invalidf("invalid value for %s: %v", name, err)
	}
	return &n, nil
}

// filterParam parses the filters of a query: {"key":{"value":true}}, or the older form
// {"key":["value"]}.
func filterParam(q url.Values) (filters.Filters, error) {
	raw := q.Get("filters")
	if raw == "" {
		return nil, nil
	}
	if n := countValues([]byte(raw)); n > maxFilters {
		return nil, errs.Invalidf("invalid filter: %d values are more than %d", n, maxFilters)
	}
	var f filters.Filters
	if json.Unmarshal([]byte(raw), &f) == nil {
		return f, nil
	}
	var lists map[string][]string
	if err := json.Unmarshal([]byte(raw), &lists); err != nil {
		return nil, errs.Invalidf("invalid filter: %v", err)
	}
	f = make(filters.Filters, len(lists))
	for key, values := range lists {
		f[key] = make(map[string]bool, len(values))
		for _, v := range values {
			f[key][v] = true
		}
	}
	return f, nil
}

// knownFilters parses the filters of a request. A filter that is not in known is an error.
func knownFilters(r *http.Request, known filters.Keys) (filters.Filters, error) {
	f, err := filterParam(r.URL.Query())
	if err != nil {
		return nil, err
	}
	return f, filters.Check(f, known)
}

// boolFilter parses a filter that is true or false (1 or 0). It returns fallback if the filter is not set.
func boolFilter(f filters.Filters, key string, fallback bool) (bool, error) {
	values := f[key]
	if len(values) == 0 {
		return fallback, nil
	}
	isTrue := values["1"] || values["true"]
	isFalse := values["0"] || values["false"]
	if isTrue == isFalse || len(values) > 1 {
		return false, errs.Invalidf("invalid filter '%s'", key)
	}
	return isTrue, nil
}

// timeParam parses a time; see filters.ParseTime. "" and "0" are the zero time.
func timeParam(q url.Values, name string) (time.Time, error) {
	return parseTime(name, q.Get(name))
}

func parseTime(name, raw string) (time.Time, error) {
	if raw == "" || raw == "0" {
		return time.Time{}, nil
	}
	if t, ok := filters.ParseTime(raw, time.Now()); ok {
		return t, nil
	}
	return time.Time{}, errs.Invalidf("invalid value for %q: %q", name, raw)
}

// maxPlatforms is the number of platforms that a request may contain.
const maxPlatforms = 100

// platformsParam parses all platforms of a query.
func platformsParam(q url.Values, name string) ([]ocispec.Platform, error) {
	if len(q[name]) > maxPlatforms {
		return nil, errs.Invalidf("%d platforms are more than %d", len(q[name]), maxPlatforms)
	}
	var all []ocispec.Platform
	for _, raw := range q[name] {
		p, err := platformParam(url.Values{"platform": {raw}})
		if err != nil {
			return nil, err
		}
		if p != nil {
			all = append(all, *p)
		}
	}
	return all, nil
}

// platformParam parses the platform of a query: os, arch or os/arch[/variant], or the JSON that newer
// clients send. It returns nil, for the platform of the host, if it is not set.
func platformParam(q url.Values) (*ocispec.Platform, error) {
	raw := q.Get("platform")
	if raw == "" {
		return nil, nil
	}
	if strings.HasPrefix(raw, "{") {
		var p ocispec.Platform
		if err := json.Unmarshal([]byte(raw), &p); err != nil {
			return nil, errs.Invalidf("failed to parse platform: %v", err)
		}
		return &p, nil
	}
	p, err := platforms.Parse(raw)
	if err != nil {
		return nil, errs.Invalidf("%v", err)
	}
	return &p, nil
}

// authHeader decodes the registry credentials of a request. As in Docker, credentials that cannot be
// decoded are ignored.
func authHeader(r *http.Request) *registry.AuthConfig {
	raw := r.Header.Get(registry.AuthHeader)
	if raw == "" {
		return nil
	}
	auth, err := authconfig.Decode(raw)
	if err != nil || auth == nil || *auth == (registry.AuthConfig{}) {
		return nil
	}
	return auth
}
