// Package revision has what clients and the leader both know of a stack: what a revision should run, and the objects
// that the stack has now.
package revision

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Content is what a revision should run. It is stored as a config, which never changes.
type Content struct {
	// Number is that of the first revision with this content.
	Number int
	Stack  *compose.Stack
	File   string `json:",omitempty"` // the Compose file; it refers to no others
	// Texts are the files from which File was made. It is empty after an edit of File.
	Texts []compose.Text `json:",omitempty"`
	// Inactive has the names of the services of the files whose profiles were not enabled.
	Inactive []string `json:",omitempty"`
	Commit   string   `json:",omitempty"` // of the source that was built
	// Unset has the variables that were blank because they were not set, and Notes the checksums of Stack.Translations.
	Unset, Notes []string `json:",omitempty"`

	ID   string    `json:"-"`
	Made time.Time `json:"-"`
	// Author is the name of the limited client that has written it, or "" for a client with all rights.
	Author string            `json:"-"`
	Labels map[string]string `json:"-"` // of its config
}

// A content that does not fit into a config is compressed.
const maxStored, maxContent = 1000<<10 - 1, 64 << 20

// Parse returns the content in a config, or an error if it has none.
func Parse(config swarm.Config) (c Content, err error) {
	data := io.Reader(bytes.NewReader(config.Spec.Data))
	if !bytes.HasPrefix(config.Spec.Data, []byte("{")) {
		if data, err = gzip.NewReader(data); err != nil {
			return c, err
		}
	}
	if err := json.NewDecoder(io.LimitReader(data, maxContent)).Decode(&c); err != nil {
		return c, err
	}

	own := config.Spec.Labels
	if n := labels.Parse(own).StackRevision; n == 0 || n != c.Number || !wellFormed(c.Stack, own[compose.LabelStack]) {
		return c, fmt.Errorf("the config %s is no revision", config.Spec.Name)
	}

	c.ID, c.Made, c.Author, c.Labels = config.ID, config.CreatedAt, authorOf(own), own
	c.Commit = sanitize.Text(c.Commit)

	return c, nil
}

// Spec returns the config that stores the content.
func (c *Content) Spec() (swarm.ConfigSpec, error) {
	data, err := json.Marshal(c)
	if err != nil {
		return swarm.ConfigSpec{}, err
	}

	size := len(data)
	if size > maxStored {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		if _, err := w.Write(data); errors.Join(err, w.Close()) != nil {
			return swarm.ConfigSpec{}, err
		}
		data = packed.Bytes()
	}
	if len(data) > maxStored || size > maxContent {
		return swarm.ConfigSpec{}, errs.Invalidf("the services and Compose files of the stack take more than %d KB when compressed: "+
			"mount large configs as files, or split the stack", maxStored>>10)
	}

	own := map[string]string{}
	maps.Copy(own, c.Labels)
	own[compose.LabelStack], own[labels.StackRevision] = c.Stack.Name, strconv.Itoa(c.Number)

	return swarm.ConfigSpec{Annotations: swarm.Annotations{Name: cluster.RevisionName(c.Stack.Name, c.Number), Labels: own}, Data: data}, nil
}

// Service returns the service with a name in the swarm, or nil. c may be nil.
func (c *Content) Service(name string) *compose.Service {
	if c == nil {
		return nil
	}

	at := slices.IndexFunc(c.Stack.Services, func(s compose.Service) bool { return s.Spec.Name == name })
	if at < 0 {
		return nil
	}

	return &c.Stack.Services[at]
}

// EqualStacks reports whether two stacks are equal in all that a revision stores of them.
func EqualStacks(a, b *compose.Stack) bool {
	x, errA := json.Marshal(a)
	y, errB := json.Marshal(b)
	return errA == nil && errB == nil && bytes.Equal(x, y)
}

// SharedLabels returns the labels of a revision that all services and configs of a stack have too. The next revision keeps them, so
// that it belongs to the clients who can read all that it contains, whoever writes it.
func SharedLabels(last Content, s *compose.Stack) map[string]string {
	shared := WithoutAuthor(last.Labels)
	maps.DeleteFunc(shared, func(key, value string) bool {
		lacks := func(of map[string]string) bool {
			has, found := of[key]
			return !found || has != value
		}
		return len(s.Services) == 0 || slices.ContainsFunc(s.Services, func(x compose.Service) bool { return lacks(x.Spec.Labels) }) ||
			slices.ContainsFunc(s.Configs, func(c compose.Payload) bool { return lacks(c.Labels) })
	})
	return shared
}

// authorOf returns the name of the limited client that has written an object, or "".
func authorOf(of map[string]string) string {
	if a := cluster.AuthorOf(of); a != nil {
		return a.Name
	}
	return ""
}

// WithoutAuthor returns labels without the one in which managers record the client that has written an object.
func WithoutAuthor(of map[string]string) map[string]string {
	of = maps.Clone(of)
	delete(of, labels.Author)
	return of
}

// wellFormed reports whether a stored stack has what a deploy relies on.
func wellFormed(s *compose.Stack, name string) bool {
	return s != nil && s.Name == name && !slices.ContainsFunc(s.Services, func(s compose.Service) bool {
		return s.Spec.Labels[compose.LabelStack] != name || !HasContainer(&s.Spec)
	})
}

// HasContainer reports whether a spec from a client has a container without empty references.
func HasContainer(spec *swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	return c != nil && !slices.Contains(c.Secrets, nil) && !slices.Contains(c.Configs, nil)
}
