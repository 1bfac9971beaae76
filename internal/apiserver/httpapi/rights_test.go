package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	apiimage "github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// TestEveryRouteHasARight fails for a route without a row in the table of rights, and for a row without a route.
func TestEveryRouteHasARight(t *testing.T) {
	known := map[string]bool{}
	for _, rt := range (&Server{}).routes() {
		known[rt.pattern] = true
		need, found := access.Rights()[rt.pattern]
		reportsPush := rt.pattern == "POST /skep/images/pushed" || rt.pattern == "POST /skep/stacks/{name}/poll"
		webhook := reportsPush && need.Role == cluster.RoleWebhook // only operate and admin include it
		if !found {
			t.Errorf("%s has no row in access/rights.go: say which role may use it", rt.pattern)
		}
		if rt.effect == writes && !need.Role.Includes(operate) && !webhook {
			t.Errorf("%s changes something and is open to the role %s", rt.pattern, need.Role)
		}
	}
	for pattern := range access.Rights() {
		if !known[pattern] {
			t.Errorf("rights.go has %s, which is no route", pattern)
		}
	}
}

const read, logs, operate, admin = cluster.RoleRead, cluster.RoleLogs, cluster.RoleOperate, cluster.RoleAdmin

// The two stacks of the tests. A client is limited to the first one.
const own, foreign = "own", "foreign"

func stackLabel(stack string) map[string]string { return map[string]string{cluster.LabelStack: stack} }

// hostOfTwo is the engine, images and volumes of a host with objects of both stacks. What it does not implement
// panics, which is an answer with the status 500.
type hostOfTwo struct {
	Engine
	options container.HostConfig // of all containers
	created engine.CreateRequest
}

func (h *hostOfTwo) RequestedMAC(string) string { return "" }

func (h *hostOfTwo) Inspect(_ context.Context, ref string, _ bool) (container.InspectResponse, error) {
	stack, kind, _ := strings.Cut(ref, "-")
	if kind != "container" || stack != own && stack != foreign {
		return container.InspectResponse{}, errs.NotFoundf("No such container: %s", ref)
	}
	return container.InspectResponse{ID: ref, State: &container.State{}, HostConfig: &h.options, Config: &container.Config{Labels: stackLabel(stack), Env: []string{"PASSWORD=hunter2"}}}, nil
}

func (h *hostOfTwo) List(context.Context, engine.ListOptions) (all []container.Summary, err error) {
	for _, stack := range []string{foreign, own} {
		all = append(all, container.Summary{ID: stack + "-container", ImageID: stack + "-image", Labels: stackLabel(stack)})
	}
	return all, nil
}

func (h *hostOfTwo) ExecInspect(_ context.Context, id string) (container.ExecInspectResponse, error) {
	return container.ExecInspectResponse{ID: id, ContainerID: strings.TrimSuffix(id, "-exec") + "-container"}, nil
}

func (h *hostOfTwo) Create(_ context.Context, req engine.CreateRequest) (container.CreateResponse, error) {
	h.created = req
	return container.CreateResponse{ID: "new"}, nil
}

type imagesOfTwo struct{ ImageStore }

func (imagesOfTwo) Inspect(_ context.Context, ref string, _ image.InspectOptions) (img image.Inspected, err error) {
	img.ID = ref
	return img, nil
}

func (imagesOfTwo) List(context.Context, image.ListOptions) ([]apiimage.Summary, error) {
	return []apiimage.Summary{{ID: "foreign-image"}, {ID: "own-image"}}, nil
}

type volumesOfTwo struct{ Volumes }

func (volumesOfTwo) Inspect(_ context.Context, name string) (volume.Volume, error) {
	stack, kind, _ := strings.Cut(name, "-")
	if kind != "volume" {
		return volume.Volume{}, errs.NotFoundf("get %s: no such volume", name)
	}
	return volume.Volume{Name: name, Labels: stackLabel(stack)}, nil
}

func (volumesOfTwo) List(context.Context, Filters) (volume.ListResponse, error) {
	return volume.ListResponse{Volumes: []volume.Volume{{Name: "foreign-volume", Labels: stackLabel(foreign)}, {Name: "own-volume", Labels: stackLabel(own)}}}, nil
}

// twoStacks returns the API of a manager with objects of both stacks. Writes to the swarm fail once it has them.
func twoStacks(t *testing.T) (*Server, *hostOfTwo) {
	t.Helper()
	var entries [][]byte
	m := newReader(nil, &entries)
	m.leads = true
	fill(t, m)
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	for _, stack := range []string{own, foreign} {
		notes := func(kind string) swarm.Annotations {
			return swarm.Annotations{Name: stack + "-" + kind, Labels: stackLabel(stack)}
		}
		_, err := m.api.Configs.Create(ctx, swarm.ConfigSpec{Annotations: notes("config"), Data: []byte("hunter2")})
		ok(err)
		_, err = m.api.Secrets.Create(ctx, swarm.SecretSpec{Annotations: notes("secret"), Data: []byte("hunter2")})
		ok(err)
		_, err = m.api.Networks.Create(ctx, network.CreateRequest{Name: stack + "-network", Driver: "overlay", Labels: stackLabel(stack)})
		ok(err)
		use := &volume.AccessMode{Scope: volume.ScopeSingleNode, Sharing: volume.SharingNone, MountVolume: &volume.TypeMount{}}
		_, err = m.api.Volumes.Create(ctx, volume.CreateRequest{Name: stack + "-volume", Driver: "csi",
			Labels: stackLabel(stack), ClusterVolumeSpec: &volume.ClusterVolumeSpec{AccessMode: use}})
		ok(err)
		spec := swarm.ServiceSpec{Annotations: notes("service"), TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "busybox:1", Env: []string{"PASSWORD=hunter2"}}}}
		spec.Labels["traefik.enable"] = "true" // so that the status of the gateway lists it
		made, err := m.api.Services.Create(ctx, spec, control.ServiceOptions{})
		ok(err)
		job := swarm.ServiceSpec{Annotations: notes("job"), TaskTemplate: spec.TaskTemplate, Mode: swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}}
		_, err = m.api.Services.Create(ctx, job, control.ServiceOptions{})
		ok(err)
		ok(m.Propose(ctx, store.CreateTask(&cluster.Task{ID: stack + "-task", ServiceID: made.ID, SpecVersion: m.store.View().Service(made.ID).SpecVersion, Slot: 1, Desired: cluster.StateRunning,
			NodeID: m.store.View().Nodes()[0].ID})))
		name := stack + "-data"
		volumes := []cluster.TransferVolume{{Name: name, Labels: stackLabel(stack)}}
		m.health.Set(health.Site, stack+"-service", "its requests fail")
		ok(m.Propose(ctx,
			store.PutVolume(&cluster.LocalVolume{Name: name, Copies: []cluster.VolumeCopy{{NodeID: "m1", Labels: stackLabel(stack)}}}),
			store.Configs.Create(&cluster.Config{ID: stack + "-revision", Spec: &swarm.ConfigSpec{Annotations: swarm.Annotations{
				Name: cluster.RevisionName(stack, 1), Labels: map[string]string{cluster.LabelStack: stack, "skep.stack.revision": "1"},
			}}}),
			store.Stacks.Create(&cluster.Stack{Name: stack, Oldest: 1, Revision: 1}),
			store.Revisions.Create(&cluster.Revision{Stack: stack, Number: 1, ConfigID: stack + "-revision", Phase: cluster.Served}),
			store.Alerts.Create(&cluster.Alert{ID: name, Problem: cluster.Problem{Name: stack + "-service", ServiceID: made.ID, Stack: stack}}),
			store.Timeline.Create(&cluster.TimelineEntry{ID: name, Happening: cluster.Happening{Title: name, Stack: stack}}),
			store.Mutes.Create(&cluster.Mute{ID: name, Target: "stack/" + stack, Stack: stack, Until: time.Now().Add(time.Hour)}),
			store.Transfers.Create(&cluster.Transfer{ID: name, Volumes: volumes, Phase: cluster.TransferDone}),
			store.Backups.Create(&cluster.Backup{ID: name, Kind: cluster.BackupVolumes, Target: "s3",
				Labels: stackLabel(stack), Volumes: volumes, Snapshot: "s"})))
	}
	ok(m.Propose(ctx, store.BackupTargets.Create(&cluster.BackupTarget{ID: "s3", Name: "s3", Passphrase: "hunter2"})))
	ok(m.Propose(ctx, store.Receivers.Create(&cluster.Receiver{ID: "r", ReceiverSpec: cluster.ReceiverSpec{Name: "r", URL: "https://h/hunter2"}})))
	m.full = errors.New("no writes")
	s, host := m.server(), &hostOfTwo{}
	s.Engine, s.Images, s.Volumes, s.Doctor, s.Usage = host, imagesOfTwo{}, volumesOfTwo{}, noMember{}, noMember{}
	return s, host
}

// bodies are valid requests. LABELS is replaced by those of a stack, and STACK by its name.
var bodies = map[string]string{
	"POST /containers/create":            `{"Image":"a","Labels":LABELS}`,
	"POST /containers/{id}/exec":         `{"Cmd":["a"]}`,
	"POST /containers/{id}/update":       `{}`,
	"POST /networks/create":              `{"Name":"n","Driver":"overlay","Labels":LABELS}`,
	"POST /networks/{id}/connect":        `{"Container":"own-container"}`,
	"POST /networks/{id}/disconnect":     `{"Container":"own-container"}`,
	"POST /volumes/create":               `{"Name":"v","Labels":LABELS}`,
	"PUT /volumes/{name}":                `{"Spec":{}}`,
	"POST /services/create":              `{"Name":"s","Labels":LABELS,"TaskTemplate":{"ContainerSpec":{"Image":"a"}}}`,
	"POST /services/{id}/update":         `{"Name":"own-service","Labels":LABELS,"TaskTemplate":{"ContainerSpec":{"Image":"a"}}}`,
	"POST /secrets/create":               `{"Name":"s","Data":"eA==","Labels":LABELS}`,
	"POST /secrets/{id}/update":          `{"Name":"own-secret","Labels":LABELS}`,
	"POST /configs/create":               `{"Name":"s","Data":"eA==","Labels":LABELS}`,
	"POST /configs/{id}/update":          `{"Name":"own-config","Labels":LABELS}`,
	"POST /swarm/check":                  `{"Networks":[{"Name":"n","Driver":"overlay","Labels":LABELS}]}`,
	"POST /skep/volumes/{name}/move":     `{}`,
	"POST /skep/backups/restore":         `{"Service":"STACK-data"}`,
	"POST /skep/backups/{id}/restore":    `{}`,
	"POST /skep/alerts/mute":             `{"Target":"STACK-service","For":1}`,
	"POST /skep/stacks/{name}/revisions": `{"Cause":"hand","Content":{"Name":"STACK.revision.1","Labels":LABELS}}`,
	"POST /auth":                         `{}`,
}

// objects are the names of the objects in paths, without the stack.
var objects = map[access.Target]string{
	access.OnContainer: "container", access.InsideContainer: "container", access.OnExec: "exec", access.OnService: "service", access.OnTask: "task",
	access.OnNetwork: "network", access.OnVolume: "volume", access.OnSecret: "secret", access.OnConfig: "config", access.OnImage: "image",
	access.OnData: "data",
}

// requestFor returns a request for a route, about an object of a stack.
func requestFor(pattern string, on access.Target, stack string) *http.Request {
	method, path, _ := strings.Cut(pattern, " ")
	path = strings.Replace(path, "/skep/files/{name}", "/skep/files/"+stack, 1)
	path = strings.Replace(path, "/skep/stacks/{name}/build", "/skep/stacks/"+stack+"/build", 1)
	for _, param := range []string{"{id}", "{name}", "{name...}", "{checkpoint}"} {
		path = strings.ReplaceAll(path, param, stack+"-"+objects[on])
	}
	if strings.HasSuffix(path, "/logs") {
		path += "?stdout=1"
	} else if method == "DELETE" && on == access.OnData {
		path += "?node=m1"
	} else if method != "GET" {
		path += "?version=1"
	}
	body := strings.NewReplacer("LABELS", fmt.Sprintf(`{%q:%q}`, cluster.LabelStack, stack), "STACK", stack).Replace(bodies[pattern])
	r := httptest.NewRequest(method, path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	return r
}

func answer(t *testing.T, h http.Handler, r *http.Request, id *access.Identity) (int, string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(access.WithIdentity(r.Context(), id), time.Hour) // ends streams
	defer cancel()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r.WithContext(ctx))
	body, err := io.ReadAll(w.Result().Body)
	if err != nil {
		t.Fatal(err)
	}
	return w.Code, string(body)
}

// TestRights sends a request to every route with every role, for the whole swarm and for one stack, about objects
// of that stack and of another one, and compares the answers with the table of rights.
func TestRights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := twoStacks(t)
		h := s.Handler()
		for pattern, need := range access.Rights() {
			for _, role := range cluster.Roles() {
				for _, stacks := range [][]string{nil, {own}} {
					for _, stack := range []string{own, foreign} {
						id := &access.Identity{Name: "test", ClientRights: cluster.ClientRights{Role: role, Stacks: stacks}}
						s.guard.Begin(id, "").CreatedExec(own + "-exec")
						if stacks == nil {
							s.guard.Begin(id, "").CreatedExec(foreign + "-exec")
						}
						code, body := answer(t, h, requestFor(pattern, need.On, stack), id)
						other := stacks != nil && stack == foreign
						_, object := objects[need.On]
						what := fmt.Sprintf("%s of the stack %s as %s for %q: %d %.300s", pattern, stack, role, stacks, code, body)
						switch {
						case !role.Includes(need.Role), stacks != nil && need.On == access.Whole, other && (need.On == access.InBody || need.On == access.OnFiles):
							if code != http.StatusForbidden {
								t.Errorf("is not refused: %s", what)
							}
							if other && role.Includes(need.Role) && need.On == access.Whole && !strings.Contains(body, "for the whole swarm") {
								t.Errorf("does not say which role is needed: %s", what)
							}
						case pattern == "POST /skep/access/{id}/remove-second-factor": // no role is enough
							if code != http.StatusForbidden {
								t.Errorf("is not refused: %s", what)
							}
						case other && object:
							if code != http.StatusNotFound {
								t.Errorf("shows that it exists: %s", what)
							}
						case code == http.StatusForbidden, code == http.StatusNotFound && object:
							t.Errorf("is refused: %s", what)
						}
						if stacks != nil && stack == own && need.On != access.NoObject && strings.Contains(body, foreign) {
							t.Errorf("shows another stack: %s", what)
						}
						empty := pattern == "GET /events" || pattern == "GET /skep/seals" || pattern == "GET /skep/losses"
						if need.On == access.OnList && role.Includes(need.Role) && !empty && !strings.Contains(body, own) {
							t.Errorf("lacks the client's objects: %s", what)
						}
						if !role.Includes(operate) && (strings.Contains(body, "hunter2") || strings.Contains(body, "aHVudGVyMg")) {
							t.Errorf("shows a password: %s", what)
						}
						if strings.Contains(body, "SWMTKN-1") && !id.Unrestricted() {
							t.Errorf("shows a join token: %s", what)
						}
					}
				}
			}
		}
	})
}

// TestRightsInASeal sends a request to every route as the client of a sealed stack, whose socket claims the role admin.
func TestRightsInASeal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := twoStacks(t)
		s.Seals = func() cluster.Seals { return cluster.Seals{own: {}, foreign: {}} }
		h := s.Handler()
		id := &access.Identity{Name: "test", ClientRights: cluster.ClientRights{Role: admin, Stacks: []string{own}}}
		for pattern, need := range access.Rights() {
			if need.Sealed && (need.On == access.Whole || need.Role == admin) {
				t.Errorf("%s is open to the clients of sealed stacks, and is for admins or the whole swarm", pattern)
			}
			code, body := answer(t, h, requestFor(pattern, need.On, own), id)
			if !need.Sealed && code != http.StatusForbidden || need.On != access.NoObject && strings.Contains(body, foreign) {
				t.Errorf("%s: %d %.300s", pattern, code, body)
			}
		}
		if code, body := answer(t, h, requestFor("GET /containers/{id}/json", access.OnContainer, own), id); code != http.StatusNotFound {
			t.Errorf("a container that is no task: %d %.300s", code, body)
		}
		seals, err := access.Show(t.Context(), s.guard.Begin(id, "GET /skep/seals"), []skepapi.SealStatus{{Stack: foreign}, {Stack: own}})
		if err != nil || len(seals) != 1 || seals[0].Stack != own {
			t.Errorf("the client sees the seals %v: %v", seals, err)
		}
	})
}

// TestOnlyAdminReachesTheHost sends requests that give a container access to its host.
func TestOnlyAdminReachesTheHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, host := twoStacks(t)
		h := s.Handler()
		svc := func(more string) string {
			return `{"Name":"s","TaskTemplate":{"ContainerSpec":{"Image":"a",` + more + `}}}`
		}
		for _, c := range []struct{ path, body string }{
			{"/containers/create", `{"Image":"a","HostConfig":{"Binds":["/etc:/x:ro"]}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"Binds":["/srv/../etc:/x"]}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"Mounts":[{"Type":"bind","Source":"/etc","Target":"/x"}]}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"Mounts":[{"Type":"volume","Source":"v","Target":"/x","VolumeOptions":{"DriverConfig":{"Options":{"type":"none","o":"bind","device":"/"}}}}]}}`},
			{"/containers/create", `{"Image":"a","hostconfig":{"privileged":true}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"Devices":[{"PathOnHost":"/dev/sda"}]}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"PidMode":"host"}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"NetworkMode":"host"}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"CapAdd":["SYS_ADMIN"]}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"CapAdd":["all"]}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"SecurityOpt":["seccomp=unconfined"]}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"MaskedPaths":[]}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"CgroupParent":"/"}}`},
			{"/containers/create", `{"Image":"a","HostConfig":{"LogConfig":{"Type":"syslog","Config":{"syslog-address":"unix:///run/docker.sock"}}}}`},
			{"/containers/own-container/update", `{"DeviceCgroupRules":["a *:* rwm"]}`},
			{"/containers/own-container/exec", `{"Cmd":["a"],"Privileged":true}`},
			{"/services/create", svc(`"Mounts":[{"Type":"bind","Source":"/etc","Target":"/x"}]`)},
			{"/services/create", svc(`"CapabilityAdd":["CAP_SYS_ADMIN"]`)},
			{"/services/create", svc(`"Labels":{"skep.privileged":"true"}`)},
			{"/services/create", svc(`"Privileges":{"Seccomp":{"Mode":"unconfined"}}`)},
			{"/services/create", `{"Name":"s","TaskTemplate":{"Networks":[{"Target":"host"}],"ContainerSpec":{"Image":"a"}}}`},
			{"/services/create", `{"Name":"s","Labels":{"skep.publish.float":"10.0.0.1"},"TaskTemplate":{"ContainerSpec":{"Image":"a"}}}`},
			{"/volumes/create", `{"Name":"v","DriverOpts":{"type":"none","o":"bind","device":"/"}}`},
			{"/volumes/create", `{"Name":"v","DriverOpts":{"type":"nfs","o":"addr=a,bind","device":"/"}}`},
			{"/volumes/create", `{"Name":"v","DriverOpts":{"type":"ext4","device":"/dev/sda1"}}`},
			{"/networks/create", `{"Name":"n","Driver":"macvlan","Options":{"parent":"eth0"}}`},
			{"/secrets/create", `{"Name":"s","Data":"eA==","Labels":{"skep.registry":"hub.example"}}`},
		} {
			for _, role := range []cluster.Role{operate, admin} {
				for _, stacks := range [][]string{nil, {own}} {
					r := httptest.NewRequest("POST", c.path, strings.NewReader(c.body))
					r.Header.Set("Content-Type", "application/json")
					code, body := answer(t, h, r, &access.Identity{Name: "test", ClientRights: cluster.ClientRights{Role: role, Stacks: stacks, HostPaths: []string{"/srv"}}})
					if (code == http.StatusForbidden) != (role == operate) || role == operate && !strings.Contains(body, "needs the role admin") {
						t.Errorf("%s %s as %s for %q: %d %s", c.path, c.body, role, stacks, code, body)
					}
				}
			}
		}
		operator := &access.Identity{Name: "test", ClientRights: cluster.ClientRights{Role: operate, Stacks: []string{own}, HostPaths: []string{"/srv"}}}
		enter := func() int {
			code, _ := answer(t, h, requestFor("POST /containers/{id}/exec", access.InsideContainer, own), operator)
			return code
		}
		for path, refused := range map[string]bool{"/srv": false, "/run/docker.sock": true} {
			host.options.Binds = []string{path + ":/x"}
			if code := enter(); (code == http.StatusForbidden) != refused {
				t.Errorf("exec in a container with %s: %d", path, code)
			}
		}
	})
}

// TestOwnObjects: a new object of a limited client gets the label of its stack, and cannot use what belongs to others.
func TestOwnObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, host := twoStacks(t)
		h := s.Handler()
		operator := &access.Identity{Name: "test", ClientRights: cluster.ClientRights{Role: operate, Stacks: []string{own}}}
		post := func(path, body string) (int, string) {
			r := httptest.NewRequest("POST", path, strings.NewReader(body))
			r.Header.Set("Content-Type", "application/json")
			return answer(t, h, r, operator)
		}
		if code, body := post("/containers/create", `{"Image":"a","HostConfig":{"Mounts":[{"Type":"volume","Source":"own-volume","Target":"/x"}]}}`); code != http.StatusCreated {
			t.Fatalf("%d %s", code, body)
		}
		made := host.created.Request
		if made.Labels[cluster.LabelStack] != own || host.created.Origin.VolumeLabels("v", nil)[cluster.LabelStack] != own {
			t.Errorf("the container lacks the label: %+v", made)
		}
		for _, c := range []struct {
			path, body string
			refused    bool
		}{
			{"/containers/create", `{"Image":"a","HostConfig":{"Binds":["foreign-volume:/x"]}}`, true},
			{"/containers/create", `{"Image":"a","HostConfig":{"NetworkMode":"foreign-network"}}`, true},
			{"/containers/create", `{"Image":"a","HostConfig":{"VolumesFrom":["foreign-container"]}}`, true},
			{"/containers/create", `{"Image":"a","HostConfig":{"PidMode":"container:foreign-container"}}`, true},
			{"/containers/create", `{"Image":"a","HostConfig":{"PidMode":"container:own-container"}}`, false},
			{"/networks/own-network/connect", `{"Container":"foreign-container"}`, true},
			{"/services/create", `{"Name":"s","TaskTemplate":{"Networks":[{"Target":"foreign-network"}],"ContainerSpec":{"Image":"a"}}}`, true},
			{"/services/create", `{"Name":"s","TaskTemplate":{"Networks":[{"Target":"own-network"}],"ContainerSpec":{"Image":"a"}}}`, false},
			{"/services/create", `{"Name":"s","TaskTemplate":{"ContainerSpec":{"Image":"a","Secrets":[{"SecretID":"foreign-secret"}]}}}`, true},
			{"/services/create", `{"Name":"s","TaskTemplate":{"ContainerSpec":{"Image":"a","Mounts":[{"Type":"volume","Source":"foreign_data","Target":"/x"}]}}}`, true},
			{"/services/create", `{"Name":"s","TaskTemplate":{"ContainerSpec":{"Image":"a","Mounts":[{"Type":"volume","Source":"own_data","Target":"/x"}]}}}`, false},
			{"/services/create", `{"Name":"s","Labels":{"skep.weight":"foreign-service=90"},"TaskTemplate":{"ContainerSpec":{"Image":"a"}}}`, true},
		} {
			code, body := post(c.path, c.body)
			if refused := code == http.StatusForbidden || code == http.StatusNotFound; refused != c.refused {
				t.Errorf("%s %s: %d %s", c.path, c.body, code, body)
			}
		}
	})
}

// TestAHookIsAChangeOfTheContainer: its command runs with the rights of the service's tasks.
func TestAHookIsAChangeOfTheContainer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var entries [][]byte
		m := newReader(nil, &entries)
		m.leads = true
		fill(t, m)
		spec := swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "a", CapabilityAdd: []string{"CAP_SYS_ADMIN"}}}}
		made, err := m.api.Services.Create(t.Context(), spec, control.ServiceOptions{})
		if err != nil {
			t.Fatal(err)
		}
		svc, err := m.api.Services.Get(t.Context(), made.ID, false)
		if err != nil {
			t.Fatal(err)
		}
		m.full = errors.New("no writes")
		for label, refused := range map[string]bool{"skep.scale": false, "team": true, "skep.hook.pre-update": true, "skep.hook.post-update": true} {
			svc.Spec.Labels = map[string]string{label: "sh"}
			body, err := json.Marshal(svc.Spec)
			if err != nil {
				t.Fatal(err)
			}
			r := httptest.NewRequest("POST", "/services/"+made.ID+"/update?version=1", bytes.NewReader(body))
			r.Header.Set("Content-Type", "application/json")
			code, text := answer(t, m.server().Handler(), r, &access.Identity{Name: "test", ClientRights: cluster.ClientRights{Role: operate}})
			if (code == http.StatusForbidden) != refused {
				t.Errorf("the label %s: %d %s", label, code, text)
			}
		}
	})
}

func TestADryRunNeedsTheRightsOfItsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := twoStacks(t)
		h := s.Handler()
		id := &access.Identity{Name: "test", ClientRights: cluster.ClientRights{Role: operate, Stacks: []string{own}}}

		for _, c := range []struct{ stack, body string }{
			{own, `{"Seal":{}}`}, {own, `{"Follow":{}}`}, {own, `{"Draft":{}}`}, {foreign, `{"Values":{}}`}, {foreign, `{"Settings":{}}`},
		} {
			r := httptest.NewRequest("POST", "/skep/stacks/"+c.stack+"/dry-run", strings.NewReader(c.body))
			r.Header.Set("Content-Type", "application/json")
			if code, body := answer(t, h, r, id); code != http.StatusForbidden {
				t.Errorf("%s for the stack %s: %d %s", c.body, c.stack, code, body)
			}
		}
	})
}
