package dashboard

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

const sizesEvery = time.Minute // each node walks its volumes for them

// nodeVolumeRow is a volume on one node in a list.
type nodeVolumeRow struct {
	ID, Name   string
	Node       link   // without a URL if the node was removed
	Services   []link // likewise
	Size       string // empty if it is unknown
	LastBackup time.Time
	Note       string
	// LeftBehind means that services have started on another node without this data.
	LeftBehind bool
}

// nodeVolumes returns the named volumes of all nodes, without their sizes.
func (s *source) nodeVolumes(ctx context.Context) ([]skepapi.NodeVolume, error) {
	ctx, cancel := context.WithTimeout(ctx, detailTime)
	defer cancel()
	return cached(ctx, s, "node volumes", func(ctx context.Context) (all []skepapi.NodeVolume, err error) {
		err = s.get(ctx, "/skep/volumes", nil, &all)
		return all, err
	})
}

// volumeID returns the ID of the row of a volume on a node.
func volumeID(o skepapi.NodeVolume) string { return "volume-" + o.NodeID + "-" + o.Name }

// volumeSizes returns the last known sizes by volumeID. It does not wait for the nodes.
func (s *source) volumeSizes() map[string]string {
	return cachedInBackground(s, "volume sizes", sizesEvery, func(ctx context.Context) (map[string]string, error) {
		var all []skepapi.NodeVolume
		err := s.get(ctx, "/skep/volumes", url.Values{"size": {"1"}}, &all)
		sizes := map[string]string{}
		for _, o := range all {
			if o.Size >= 0 {
				sizes[volumeID(o)] = bytesText(o.Size)
			}
		}
		return sizes, err
	})
}

// volumeRows describes the volumes for which match returns true, maxRows at most. sizes may be nil.
func (s *source) volumeRows(ctx context.Context, all []skepapi.NodeVolume, sizes map[string]string,
	match func(skepapi.NodeVolume) bool) (rows []nodeVolumeRow) {
	n, _ := s.names(ctx) // after an error there are no links
	serviceURLs := map[string]string{}
	for id, spec := range n.services {
		serviceURLs[spec.Name] = Path + "services/" + id
	}
	for _, o := range all {
		if o.Kept {
			o.Note = cmp.Or(o.Note, "stays with its service")
		}
		successor := successorOf(o, all)
		if successor.Name != "" {
			o.Note += ": " + joinNames(successor.Services) + " has started on " + successor.Node + " without this data"
		}
		if len(rows) == maxRows || !match(o) {
			continue
		}
		id := volumeID(o)
		row := nodeVolumeRow{ID: id, Name: o.Name, Node: link{Text: o.Node}, Size: sizes[id], LastBackup: o.LastBackup, Note: o.Note}
		if _, exists := n.nodes[o.NodeID]; exists {
			row.Node.URL = Path + "nodes/" + o.NodeID
			row.LeftBehind = successor.Name != ""
		}
		for _, name := range o.Services {
			row.Services = append(row.Services, link{name, serviceURLs[name]})
		}
		rows = append(rows, row)
	}
	return rows
}

// volumeList is the page of all volumes.
type volumeList struct {
	Rows  []nodeVolumeRow
	Moves []move
	Other table // what only the manager that answers lists: cluster volumes, anonymous ones and those of plugins
	Total int
	More  bool // there may be more rows than are shown
	Query string
	Err   string // why the volumes of the nodes are unknown
}

func showVolumes(ctx context.Context, v *visit) (*view, error) {
	other, err := v.table(ctx, "volumes", readVolumes)
	if err != nil {
		return nil, err
	}
	list := volumeList{Query: v.FormValue("q"), Other: table{Columns: []string{"Driver", "Scope", "Path"}}}
	info, _ := v.info(ctx) // after an error the manager's volumes are in both tables
	all, err := v.nodeVolumes(ctx)
	if err != nil && info.Swarm.ControlAvailable {
		list.Err = message(err)
	}
	if len(all) > 0 {
		list.Moves = currentMoves(ctx, v.source)
		list.Rows = v.volumeRows(ctx, all, v.volumeSizes(), func(o skepapi.NodeVolume) bool {
			return matches(list.Query, o.Name, o.Node, o.Note, strings.Join(o.Services, " "))
		})
	}
	listed := map[string]bool{} // the manager's own volumes that the table of all nodes has already
	for _, o := range all {
		listed[o.Name] = listed[o.Name] || o.NodeID == info.Swarm.NodeID
	}
	other = slices.DeleteFunc(slices.Clone(other), func(r tableRow) bool { return listed[r.Name] })
	list.Other.Rows = filterRows(other, list.Query)
	list.Total, list.More = len(all)+len(other), max(len(list.Rows), len(list.Other.Rows)) == maxRows
	return listView("volumes", "Volumes", list.Query, list), nil
}

// volumeLinks returns a link for each name that the page of volumes lists.
func (v *visit) volumeLinks(ctx context.Context) (out []link, err error) {
	rows, err := v.table(ctx, "volumes", readVolumes)
	all, _ := v.nodeVolumes(ctx) // the page of volumes shows the error
	var volumes []string
	for _, r := range rows {
		volumes = append(volumes, r.Name)
	}
	for _, o := range all {
		volumes = append(volumes, o.Name)
	}
	slices.SortFunc(volumes, compareNatural)
	for _, name := range slices.Compact(volumes) {
		out = append(out, link{name, Path + "volumes?q=" + url.QueryEscape(name)})
	}
	return out, err
}

// postedVolume returns the volume whose row has sent a form, and the volumes of all nodes.
func postedVolume(ctx context.Context, v *visit) (o skepapi.NodeVolume, all []skepapi.NodeVolume, err error) {
	if err := v.get(ctx, "/skep/volumes", nil, &all); err != nil {
		return o, nil, err
	}

	at := slices.IndexFunc(all, func(o skepapi.NodeVolume) bool { return volumeID(o) == v.text("id") })
	if at < 0 {
		return o, nil, errs.NotFoundf("the volume no longer exists")
	}

	return all[at], all, nil
}

// successorOf returns the volume with which services have started in place of one that was left behind. It is zero if
// there is none.
func successorOf(o skepapi.NodeVolume, all []skepapi.NodeVolume) skepapi.NodeVolume {
	if !o.LeftBehind {
		return skepapi.NodeVolume{}
	}

	at := slices.IndexFunc(all, func(other skepapi.NodeVolume) bool {
		return other.Name == o.Name && other.NodeID != o.NodeID && len(other.Services) > 0
	})
	if at < 0 {
		return skepapi.NodeVolume{}
	}

	return all[at]
}

// recoverVolume lets services return to the data that they have left behind on a node.
func recoverVolume(ctx context.Context, v *visit) (*change, error) {
	o, all, err := postedVolume(ctx, v)
	if err != nil {
		return nil, err
	}

	successor := successorOf(o, all)
	if successor.Name == "" {
		return nil, errs.Conflictf("no service runs without the data of %s on %s", o.Name, o.Node)
	}

	r, err := v.API.NodeInspect(ctx, o.NodeID, client.NodeInspectOptions{})
	switch {
	case err != nil:
		return nil, err
	case r.Node.Status.State != swarm.NodeStateReady:
		return nil, errs.Conflictf("node %s is down: start it first", o.Node)
	case r.Node.Spec.Availability != swarm.NodeAvailabilityActive:
		return nil, errs.Conflictf("node %s takes no tasks: activate it first", o.Node)
	}

	services := joinNames(successor.Services)
	request := skepapi.MoveRequest{Node: o.NodeID, Source: cluster.FromExisting}

	return &change{
		Title: "Use the data of " + o.Name + " on " + o.Node, Button: "Use this data", Said: services + " is moving to " + o.Node,
		Commands: equivalentCommand("volume", "move", "--existing", o.Name, o.Node),
		Warning:  "The tasks of " + services + " restart on " + o.Node + ", without what they have written on " + successor.Node + ".",
		Notes:    []string{"The volume on " + successor.Node + " is kept under another name."},
		apply:    v.request("POST", "/skep/volumes/"+url.PathEscape(o.Name)+"/move", request),
	}, nil
}

func removeVolume(ctx context.Context, v *visit) (*change, error) {
	o, all, err := postedVolume(ctx, v)
	if err != nil {
		return nil, err
	}

	backup := "It has no backup."
	if !o.LastBackup.IsZero() {
		backup = "Its last backup is from " + o.LastBackup.UTC().Format(cluster.BackupTime) + "."
	}
	c := &change{
		Title: "Remove the volume " + o.Name, Button: "Remove", Danger: true, Said: o.Name + " was removed",
		Warning: "This deletes its data on " + o.Node + ". " + backup, Commands: equivalentCommand("volume", "rm", "--node", o.Node, o.Name),
		apply: func(ctx context.Context) ([]string, error) {
			return nil, v.call(ctx, "DELETE", "/skep/volumes/"+url.PathEscape(o.Name), url.Values{"node": {o.NodeID}}, nil, nil)
		},
	}
	if len(o.Services) > 0 {
		c.Warning += " It was last used by " + joinNames(o.Services) + "."
	}
	if successor := successorOf(o, all); successor.Name != "" {
		c.warn("The volume on " + successor.Node + " does not have this data: " + joinNames(successor.Services) + " has started there without it.")
	}

	return c, nil
}
