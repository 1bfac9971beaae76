package durability

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// The paths at which the database has its data.
const (
	namedVolume = "/data"
	imageVolume = "/var/lib/db"
)

// model has the writes that production has acknowledged.
type model struct {
	fail func(format string, args ...any)

	mu    sync.Mutex // guards the fields below
	count int
	acked map[string][]byte // by path; see key
	// sharing means that the services are no databases, and may share their volumes.
	sharing bool
	// givenUp has the tasks that were cut off when the user went on without their data. They run until their host returns.
	givenUp []string
	// written has the time of each write, by its number less one.
	written []time.Time
}

// key returns what identifies the data at a path of a task. Each slot has an anonymous volume of its own.
func key(task, path string) string {
	if path == imageVolume {
		return path + " of slot " + strings.Split(task, ".")[1]
	}
	return path
}

// write has each running task of a swarm write to its volumes. With judge, the volume must have every acknowledged write.
func (m *model) write(s *site, judge bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, h := range s.allHosts() {
		if !h.connected() { // clients do not reach it
			continue
		}
		for _, c := range h.Running() {
			for _, mount := range h.mountsOf(c.ID) {
				task := c.Labels[cluster.LabelTaskName]
				if slices.Contains(m.givenUp, task) {
					continue
				}
				content, path, err := h.read(mount.Name)
				if k := key(task, mount.Destination); judge && (err != nil || !bytes.Equal(content, m.acked[k])) {
					m.fail("%s on %s has %d of %d writes in its volume %s (%v)", task, h.name, lines(content), lines(m.acked[k]), mount.Name, err)
					return
				}
				m.count++
				m.written = append(m.written, time.Now())
				content = fmt.Appendln(content, m.count)
				if os.WriteFile(path, content, 0o600) == nil && judge {
					m.acked[key(task, mount.Destination)] = content
				}
			}
		}
	}
}

func lines(content []byte) int { return bytes.Count(content, []byte("\n")) }

// checkWriters fails if two database tasks on a host have the same volume.
func (m *model) checkWriters(h *host) {
	m.mu.Lock()
	defer m.mu.Unlock()
	writers := map[string]string{}
	for _, c := range h.Running() {
		task := c.Labels[cluster.LabelTaskName]
		for _, mount := range h.mountsOf(c.ID) {
			other := writers[mount.Name]
			if other != "" && !strings.HasPrefix(task, "cron") && (!m.sharing || mount.Destination == imageVolume) {
				m.fail("%s and %s both write to volume %s on %s", other, task, mount.Name, h.name)
			}
			if !strings.HasPrefix(task, "cron") {
				writers[mount.Name] = task
			}
		}
	}
}

// replace gives up the writes to a path of a swarm's tasks, which then has content.
func (m *model) replace(s *site, path string, content []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.acked[path] = content
	for _, h := range s.allHosts() {
		for _, c := range h.Running() {
			if !h.connected() {
				m.givenUp = append(m.givenUp, c.Labels[cluster.LabelTaskName])
			}
		}
	}
}
