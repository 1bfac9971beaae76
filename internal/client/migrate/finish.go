package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/cluster"
)

// Finish takes the volumes from Docker, which closes the way back, and says what can be deleted.
func Finish(ctx context.Context, o Options) error {
	m := newMigration(o)
	defer m.close()
	first, err := m.login(ctx, m.Hosts[0])
	switch {
	case err != nil:
	case first.phase == finished && first.facts["inventory"] == nil:
		m.say("This migration is finished.")
		return nil
	case first.phase == "" || first.phase == undone:
		err = errors.New("this host runs Docker: begin with " + m.command("run"))
	default:
		if err = m.load(ctx, first); err == nil {
			err = checkFinish(m)
		}
	}
	if err == nil {
		err = each(m.present(), func(n *node) error {
			list, err := n.Skep().ContainerList(ctx, client.ContainerListOptions{All: true})
			return errors.Join(err, n.checkBinds(list.Items))
		})
	}
	if err != nil {
		return withHint(ctx, err, unchanged)
	}
	m.say("skep takes the volumes from Docker. Services go on, and there is no way back.")
	if err := m.Confirm(ctx); err != nil {
		return err
	}
	if err := m.finish(ctx); err != nil {
		return withHint(ctx, err, "Run the same command again to go on.")
	}
	return nil
}

// checkBinds returns an error if a container reaches volumes by their paths in Docker's directory, which become empty.
func (n *node) checkBinds(containers []container.Summary) (err error) {
	for _, c := range containers {
		for _, m := range c.Mounts {
			// An ended task does not count, since its service may have been corrected. A mount with a name is a volume.
			isEndedTask := c.Labels[cluster.LabelTaskID] != "" && c.State != container.StateRunning
			if m.Name == "" && !isEndedTask && strings.HasPrefix(m.Source+"/", n.Root+"/volumes/") {
				err = errors.Join(err, fmt.Errorf("container %s mounts %s, which would become empty: give it the volumes by their names",
					strings.TrimPrefix(cmp.Or(c.Names...), "/"), m.Source))
			}
		}
	}
	return err
}

func (m *migration) finish(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, switchTime)
	defer cancel()
	if err := enterPhase(ctx, m.present(), finishing); err != nil {
		return err
	}
	m.say("The migration can no longer be undone. Moving the volumes.")
	err := each(m.present(), func(n *node) error {
		return n.call(ctx, "POST", pathBorrowed+"/take-over", url.Values{"fallback": {path.Join(n.Root, "skep-volumes")}}, nil)
	})
	if err != nil {
		return err
	}
	for _, n := range m.present() {
		left, err := readLeftovers(ctx, n)
		if err != nil {
			return about("node", n.Name, err)
		}
		m.say("%s: %s", n.Name, left.advice(n.Root))
	}
	if err := enterPhase(ctx, m.present(), finished); err != nil {
		return err
	}
	if absent := only(m.Nodes, func(n *node) bool { return n.host == nil }); len(absent) > 0 {
		for _, n := range absent {
			m.say("%s was left out: its volumes are still in %s, so delete nothing there. When it is back, run %s again.",
				n.Name, n.Root, m.command("finish"))
		}
		return nil
	}
	if m.isLocked() {
		_ = os.Remove(m.keyPath()) // the file is missing if the migration began on another computer
	}
	return each(m.managers(), func(n *node) error { _, err := n.step(ctx, "forget"); return err })
}
