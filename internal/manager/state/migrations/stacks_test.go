package migrations

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// stacksStored is when convertedStacks writes its objects.
var stacksStored = time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)

// convertedStacks returns a state with the given objects after a conversion. It writes one change at a time and converts
// again, as leaders do that crash.
func convertedStacks(t *testing.T, convert func(store.View) ([]store.Change, error), objects ...store.Change) store.View {
	t.Helper()
	st := store.New()
	for changes, round := objects, 0; len(changes) > 0; round++ {
		if round > len(objects) {
			t.Fatal("the conversion changes converted objects")
		}
		if err := st.Apply(st.View().Index()+1, store.Entry{At: stacksStored, Changes: changes}); err != nil {
			t.Fatal(err)
		}

		next, err := convert(st.View())
		if err != nil {
			t.Fatal(err)
		}
		changes = next[:min(len(next), 1)]
	}

	return st.View()
}

// fields is a JSON object as an earlier release has stored it.
type fields = map[string]any

func encoded(t *testing.T, value any) json.RawMessage {
	t.Helper()
	data, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}

	return data
}

func specInStack(stack string, mounts ...mount.Mount) swarm.ServiceSpec {
	return swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: stack + "_web", Labels: map[string]string{cluster.LabelStack: stack}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "web", Mounts: mounts}},
	}
}

var uploadedFiles = imageref.Files{Stack: "shop", Layer: digest.FromString("files"), Size: 5}.Ref()

func seededMount(folder string) mount.Mount {
	labels := map[string]string{cluster.LabelFolder: folder, cluster.LabelSeed: uploadedFiles}
	return mount.Mount{Type: mount.TypeVolume, Source: "data", Target: "/data", VolumeOptions: &mount.VolumeOptions{Labels: labels}}
}

// oldRevision returns the creation of a revision with one service. Its id is its name.
func oldRevision(t *testing.T, number int, text string, spec swarm.ServiceSpec) store.Change {
	t.Helper()
	stack := &compose.Stack{Name: spec.Labels[cluster.LabelStack], Services: []compose.Service{{Name: "web", Spec: spec}}}
	config, err := (&revision.Content{Number: number, Stack: stack, Texts: []compose.Text{{Content: text}}}).Spec()
	if err != nil {
		t.Fatal(err)
	}
	config.Data = withField(config.Data, "Note", "note")

	return store.Configs.Create(&cluster.Config{ID: config.Name, Spec: &config})
}

func TestOldVariablesGetTheWriterThatTheSealImplies(t *testing.T) {
	values := cluster.StackValues{
		Variables: map[string]string{"OLD": "1", "KNOWN": "2", "CHANGED": "3"},
		Site:      cluster.StackSite{HostName: "shop.test"},
		Writers: map[string]cluster.VariableWriter{
			"KNOWN": {Client: "dev", Sum: cluster.VariableSum("2")}, "CHANGED": {Sum: cluster.VariableSum("before")},
		},
	}
	v := convertedStacks(t, convertStackRecords,
		store.Stacks.Create(&cluster.Stack{Name: "open", Values: values, PreviewValues: values}),
		store.Stacks.Create(&cluster.Stack{Name: "sealed", Values: values, PreviewValues: values, Seal: &cluster.Seal{}}))

	for name, client := range map[string]string{"open": "", "sealed": cluster.UnknownWriter} {
		want := values
		want.Writers = map[string]cluster.VariableWriter{"KNOWN": values.Writers["KNOWN"]}
		for variable, value := range map[string]string{"OLD": "1", "CHANGED": "3", cluster.HostVariable: "shop.test"} {
			want.Writers[variable] = cluster.VariableWriter{Client: client, Sum: cluster.VariableSum(value)}
		}

		if s := store.Stacks.Get(v, name); !reflect.DeepEqual(s.Values, want) || !reflect.DeepEqual(s.PreviewValues, want) {
			t.Errorf("%s: %+v and %+v, want %+v", name, s.Values, s.PreviewValues, want)
		}
	}
}

func TestOldDeploysGetTheCommitsOfTheirRuns(t *testing.T) {
	later, earlier := stacksStored.Add(time.Minute), stacksStored.Add(-time.Minute)
	cases := []struct {
		name   string
		deploy formerDeploy
		run    formerRun
		want   string // the commit, and whether it has migrated
	}{
		{"served", formerDeploy{Outcome: outcomeServed}, formerRun{Commit: "a", Ended: later}, "a true"},
		{"superseded", formerDeploy{Outcome: outcomeSuperseded}, formerRun{Commit: "b", Ended: later}, "b false"},
		{"after a removal", formerDeploy{Outcome: outcomeServed}, formerRun{Commit: "c", Ended: earlier}, " false"},
		{"of 1.3", formerDeploy{Outcome: outcomeFailed, Commit: "d"}, formerRun{Commit: "other", Ended: later}, "d false"},
		{"pending", formerDeploy{Outcome: outcomeDeploying}, formerRun{Commit: "e"}, "e true"},
	}
	var deploys []formerDeploy
	var runs []formerRun
	var objects []store.Change
	for i, c := range cases {
		c.deploy.Revision, c.deploy.ConfigID, c.run.Revision = i+1, cluster.RevisionName("shop", i+1), i+1
		deploys, runs = append(deploys, c.deploy), append(runs, c.run)
		objects = append(objects, oldRevision(t, i+1, "", specInStack("shop")))
	}

	s := &cluster.Stack{Name: "shop", FormerHistory: cluster.FormerHistory{Deploys: encoded(t, deploys), Runs: encoded(t, runs)}}
	v := convertedStacks(t, convertStackRecords, append(objects, store.Stacks.Create(s))...)
	deploys = decoded[[]formerDeploy](store.Stacks.Get(v, "shop").Deploys)
	for i := range cases {
		d := deploys[i]
		if got := fmt.Sprint(d.Commit, " ", d.Progress.Migrates); got != cases[i].want {
			t.Errorf("%s: got %q, want %q", cases[i].name, got, cases[i].want)
		}
	}
}

func TestAnOldOpenDeployKeepsTheLimitsOfItsClient(t *testing.T) {
	rights := &cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"old"}}
	stack := func(name string, open fields) store.Change {
		former := cluster.FormerHistory{Deploys: encoded(t, []fields{{"Started": stacksStored}}), Open: encoded(t, open)}
		return store.Stacks.Create(&cluster.Stack{Name: name, FormerHistory: former})
	}
	v := convertedStacks(t, convertStackRecords,
		stack("old", fields{"Rights": rights, "Order": fields{}, "Fallback": 3}), stack("new", fields{"Order": fields{"Started": stacksStored}}))

	type openDeploy struct {
		Client   cluster.Submitter
		Order    *struct{}
		Fallback int
	}
	open := decoded[openDeploy](store.Stacks.Get(v, "old").Open)
	if !reflect.DeepEqual(open.Client.Rights, rights) || open.Order != nil || open.Fallback != 3 {
		t.Errorf("of 1.2: %+v", open)
	}
	if open = decoded[openDeploy](store.Stacks.Get(v, "new").Open); open.Client.Rights != nil || open.Order == nil {
		t.Errorf("of 1.3: %+v", open)
	}
}

func TestAnOldGitSourceAcceptsTheSeedsThatItHas(t *testing.T) {
	service := func(stack string, m mount.Mount) store.Change {
		return store.Services.Create(&cluster.Service{ID: stack, Spec: new(specInStack(stack, m))})
	}
	v := convertedStacks(t, convertStackRecords,
		store.Stacks.Create(&cluster.Stack{Name: "shop", Follow: &cluster.StackFollow{}}),
		store.Stacks.Create(&cluster.Stack{Name: "preview", Preview: &cluster.StackPreview{Of: "shop"}}),
		store.Stacks.Create(&cluster.Stack{Name: "plain", Follow: &cluster.StackFollow{}}),
		store.Stacks.Create(&cluster.Stack{Name: "new", Follow: &cluster.StackFollow{HoldsAll: true}}),
		service("shop", seededMount("./data")), service("preview", seededMount("./trial")), service("new", seededMount("./new")),
		service("plain", mount.Mount{Type: mount.TypeVolume, Source: "db", VolumeOptions: &mount.VolumeOptions{}}))

	for name, want := range map[string]string{"shop": "[./data ./trial] false", "plain": "[] true", "new": "[] true"} {
		f := store.Stacks.Get(v, name).Follow
		if got := fmt.Sprint(f.AcceptedSeeds, f.HoldsAll); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

func TestOldRevisionsGetTheirBlankVariablesAndOwners(t *testing.T) {
	const text = "$BARE ${BRACED} ${BARE} ${DEFAULT:-$INNER} $$ESCAPED $${ESCAPED} ${STORED}"
	upload := mount.Mount{Type: mount.TypeImage, Source: uploadedFiles, Target: "/conf"}
	v := convertedStacks(t, convertStackRevisions,
		store.Stacks.Create(&cluster.Stack{Name: "plain", Values: cluster.StackValues{Variables: map[string]string{"STORED": ""}}}),
		store.Configs.Create(&cluster.Config{ID: "other", Spec: &swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "other"}, Data: []byte("{}")}}),
		oldRevision(t, 1, text, specInStack("plain")),
		oldRevision(t, 1, "$A", specInStack("files", upload)), oldRevision(t, 2, "", specInStack("files")),
		oldRevision(t, 1, "", specInStack("seeded", seededMount("./data"))))

	for id, want := range map[string]struct {
		unset      []string
		ownersKept bool
	}{
		"plain.revision.1":  {[]string{"BARE", "BRACED", "INNER"}, true},
		"files.revision.1":  {[]string{"A"}, false},
		"files.revision.2":  {nil, false},
		"seeded.revision.1": {nil, false},
	} {
		var r struct {
			revision.Content
			Note string
		}
		if err := json.Unmarshal(store.Configs.Get(v, id).Spec.Data, &r); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(r.Unset, want.unset) || r.Stack.Services[0].OwnersKept != want.ownersKept || r.Note != "note" {
			t.Errorf("%s: %+v with %+v", id, r, r.Stack.Services[0])
		}
	}
}

func TestOldGrantsStayConfinedAfterTheirPreviews(t *testing.T) {
	running := cluster.PreviewName("shop", "cart")
	cases := map[string]struct {
		stacks     []string // the last is asked about
		recorded   map[string]bool
		wasPreview bool
	}{
		"running":              {[]string{running}, nil, true},
		"ended":                {[]string{"shop-gone-abcdef"}, nil, true},
		"ended and used since": {[]string{"shop", "shop-used-abcdef"}, nil, true},
		"similar and in use":   {[]string{"shop-used-abcdef"}, nil, false},
		"similar and of 1.3":   {[]string{"shop-gone-abcdef"}, map[string]bool{"shop-gone-abcdef": false}, false},
		"of a longer name":     {[]string{"shopping-abcdef"}, nil, false},
	}
	objects := []store.Change{
		store.Stacks.Create(&cluster.Stack{Name: "shop", Seal: &cluster.Seal{}, PreviewAgeKey: "key"}),
		store.Stacks.Create(&cluster.Stack{Name: running, Seal: &cluster.Seal{}, Preview: &cluster.StackPreview{Of: "shop"}}),
		store.LocalVolumes.Create(&cluster.LocalVolume{Name: "shop-used-abcdef_data", Copies: []cluster.VolumeCopy{{}}}),
	}
	for name, c := range cases {
		rights := cluster.ClientRights{Role: cluster.RoleOperate, Stacks: c.stacks, Previews: c.recorded}
		objects = append(objects, store.Grants.Create(&cluster.Grant{ID: name, Name: name, ClientRights: rights}))
	}

	v := convertedStacks(t, convertPreviewGrants, objects...)
	for name, c := range cases {
		g := store.Grants.Get(v, name)
		if got, recorded := g.Previews[c.stacks[len(c.stacks)-1]]; !recorded || got != c.wasPreview || g.SessionVersion() != 1 {
			t.Errorf("%s: %+v", name, g)
		}
	}
}
