package image

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
)

// PullAll pulls every tag of a repository.
func (s *Store) PullAll(ctx context.Context, ref string, platform *ocispec.Platform, auth *registry.AuthConfig, progress Progress) error {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return errs.Invalidf("%v", err)
	}
	if !reference.IsNameOnly(named) {
		return errs.Invalidf("tag can't be used with --all-tags/-a")
	}
	tags, err := s.tags(ctx, named, auth)
	if err != nil {
		return err
	}
	for _, tag := range tags {
		tagged, err := reference.WithTag(named, tag)
		if err != nil {
			return errs.Unavailablef("the registry lists a tag %q: %v", tag, err)
		}
		if err := s.Pull(ctx, tagged.String(), platform, auth, progress); err != nil {
			return err
		}
	}
	return nil
}

// maxTags limits how many tags of a repository PullAll pulls.
const maxTags = 10000

// tags lists the tags of a repository, page by page.
func (r *Registries) tags(ctx context.Context, named reference.Named, auth *registry.AuthConfig) ([]string, error) {
	hosts, err := r.hosts(ctx, reference.Domain(named), auth)
	if err != nil {
		return nil, err
	}
	upstream := hosts[len(hosts)-1]
	page, err := url.Parse(upstream.Scheme + "://" + upstream.Host + upstream.Path + "/" + reference.Path(named) + "/tags/list")
	if err != nil {
		return nil, err
	}
	var all []string
	for page != nil {
		resp, err := getPage(ctx, upstream, page.String())
		if err != nil {
			return nil, registryError(err, named)
		}
		var list struct{ Tags []string }
		switch resp.StatusCode {
		case http.StatusOK:
			err = json.NewDecoder(resp.Body).Decode(&list)
		case http.StatusNotFound:
			err = pullDenied(named, "name unknown: repository name not known to registry")
		default:
			err = registryError(remoteerrors.NewUnexpectedStatusErr(resp), named)
		}
		resp.Body.Close()
		if err != nil {
			return nil, err
		}
		if all = append(all, list.Tags...); len(all) > maxTags {
			return nil, errs.Invalidf("%s has more than %d tags", reference.FamiliarName(named), maxTags)
		}
		next := nextPage(page, resp.Header.Get("Link"))
		if next != nil && len(list.Tags) == 0 {
			return nil, errs.Unavailablef("the list of tags of %s does not end", reference.FamiliarName(named))
		}
		page = next
	}
	return all, nil
}

// nextPage parses the header Link, such as </v2/x/tags/list?last=b>; rel="next". Behind a proxy,
// its host and scheme may be unreachable, so those of the first page are kept.
func nextPage(page *url.URL, link string) *url.URL {
	target, rel, _ := strings.Cut(strings.TrimPrefix(link, "<"), ">")
	if target == "" || !strings.Contains(rel, "next") {
		return nil
	}
	next, err := page.Parse(target)
	if err != nil {
		return nil
	}
	next.Scheme, next.Host, next.User = page.Scheme, page.Host, page.User
	return next
}

// fetchHeaderTimeout is the timeout for the headers of a response.
const fetchHeaderTimeout = 30 * time.Second

// Fetch downloads an archive for Import.
func (s *Store) Fetch(ctx context.Context, address string, progress Progress) (io.ReadCloser, error) {
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, errs.Invalidf("%q is no address that an image can be fetched from", address)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, errs.Invalidf("%v", err)
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.ResponseHeaderTimeout, transport.DisableKeepAlives = fetchHeaderTimeout, true
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		var urlErr *url.Error
		if errors.As(err, &urlErr) && ctx.Err() == nil {
			return nil, errs.Unavailablef("%v", err)
		}
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
		resp.Body.Close()
		return nil, fetchError(resp.StatusCode, fmt.Sprintf("failed to GET %s with status %s: %s", u.Redacted(), resp.Status, strings.TrimSpace(string(body))))
	}
	sendProgress(progress, jsonstream.Message{Status: "Downloading from " + u.Redacted()})
	return &progressBody{ReadCloser: resp.Body, total: resp.ContentLength, progress: progress}, nil
}

// fetchError returns an error of the kind that fits a status code.
func fetchError(code int, message string) error {
	switch code {
	case http.StatusNotFound:
		return errs.NotFoundf("%s", message)
	case http.StatusBadRequest:
		return errs.Invalidf("%s", message)
	case http.StatusUnauthorized:
		return errdefs.ErrUnauthenticated.WithMessage(message)
	case http.StatusForbidden:
		return errs.Deniedf("%s", message)
	}
	return errors.New(message)
}

// progressBody is a download that reports its progress.
type progressBody struct {
	io.ReadCloser
	progress    Progress
	read, total int64
	last        time.Time // of the last progress message
}

func (f *progressBody) Read(p []byte) (int, error) {
	n, err := f.ReadCloser.Read(p)
	f.read += int64(n)
	if err == io.EOF && f.total > f.read {
		err = fmt.Errorf("%d bytes of %d came: %w", f.read, f.total, io.ErrUnexpectedEOF)
	}
	if now := time.Now(); err == io.EOF || now.Sub(f.last) > 200*time.Millisecond {
		f.last = now
		sendProgress(f.progress, jsonstream.Message{Status: "Importing", Progress: &jsonstream.Progress{Current: f.read, Total: max(f.total, 0)}})
	}
	return n, err
}
