//go:build root

package roles

import (
	"archive/tar"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fixtures/testregistry"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// The parts of TestRolesHold in this file concern what admins own, and what they trust.

func adminsServices(f *fleet.Fleet, shop, op tenant.Client) {
	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_priv --replicas 0 --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	shop.Do("network create -d overlay shop_back")
	for _, change := range []string{
		"--label-add skep.follow=true", "--label-add shepherd.enable=true", "--label-add com.centurylinklabs.watchtower.enable=true",
		"--publish-add 8099:2375", "--network-add shop_back", "--http-host-add priv.shop.test", "--constraint-add node.role==manager",
		"--log-driver none", "--label-add note=x", "--mount-rm /h", "--stop-grace-period 1000h",
	} {
		shop.Denied(needsAdmin, "service update -d --no-resolve-image "+change+" shop_priv")
	}
	op.Denied(needsAdmin, "service update -d --no-resolve-image --label-add skep.follow=true shop_priv")
	op.Denied(needsAdmin, "service rm shop_priv")
	for _, cli := range []string{"skep", "docker"} {
		shop.Fleet.CLI = cli
		shop.Do("service update -d --no-resolve-image --force --limit-memory 64m --label-add skep.restart.backoff=1m --update-delay 1s shop_priv")
		shop.Do("service scale -d shop_priv=0")
	}
	shop.Fleet.CLI = "skep"

	// The label is a part of the mount.
	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_dir --replicas 0 --label dir=a --mount type=bind,src=/run/{{.Service.Labels.dir}},dst=/h"+sleeping)
	shop.Denied(needsAdmin, "service update -d --label-add dir=hostonly shop_dir")

	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_bound --replicas 0 --mount src=hostvol,dst=/h"+sleeping)
	shop.Denied(needsAdmin, "service update -d --publish-add 8097:80 shop_bound")
	op.Denied(needsAdmin, fleet.CreateQuiet+"--name siphon --replicas 0 --weight shop_priv=100"+sleeping)

	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_was --replicas 0 --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	f.Do("m1", "service update -q --no-resolve-image --update-monitor 1ms --mount-rm /h shop_was")
	shop.Do(fleet.CreateQuiet + "--name shop_taker --replicas 0 --weight shop_was=100" + sleeping)
	f.Refused(1, "would take connections", "m1", "service rollback -d shop_was")

	// A privileged task still runs, although neither the spec nor the previous one has the mount.
	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_stalled --update-order start-first --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	f.Running("m1", "shop_stalled", 1)
	f.Do("m1", "service update -d --no-resolve-image --mount-rm /h --image localhost:5999/none shop_stalled")
	shop.Do("service update -d --no-resolve-image --update-delay 1h shop_stalled")
	shop.Denied(needsAdmin, "service update -d --no-resolve-image --publish-add 8095:80 shop_stalled")
	f.Do("m1", "service rm shop_stalled")

	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_reader --replicas 0 --mount src=bank_pg,dst=/d,readonly,volume-subpath=pub"+sleeping)
	for _, wider := range []string{"readonly", "volume-subpath=pub"} {
		shop.Denied("may not use the volume", "service update -d --no-resolve-image --mount-add src=bank_pg,dst=/d,"+wider+" shop_reader")
	}

	// A failed update does not bring back what an admin has taken away.
	shop.Do(fleet.CreateQuiet + "--name shop_revoked --update-failure-action rollback" + sleeping)
	f.Do("m1", "service update -d --no-resolve-image --secret-add bank_s shop_revoked")
	f.Do("m1", "service update -d --no-resolve-image --secret-rm bank_s --args false shop_revoked")
	f.Eventually("the update has failed", func() string {
		state := f.Do("m1", "service inspect shop_revoked --format", "{{with .UpdateStatus}}{{.State}}{{end}}")
		if strings.HasPrefix(state, "rollback") {
			f.T.Error("the service has the bank's secret again")
		} else if state != "paused" {
			return state + "."
		}
		return ""
	})
	f.Do("m1", "service rm shop_revoked")
	shop.Do(fleet.CreateQuiet + "--name shop_hooked --replicas 0 --update-failure-action rollback" + sleeping)
	f.Do("m1", "service update -d --no-resolve-image --secret-add bank_s shop_hooked")
	f.Try("m1", "service update -q --no-resolve-image --secret-rm bank_s --pre-update false shop_hooked")
	shop.Try("service update -q --no-resolve-image --update-delay 1s shop_hooked")
	if spec := f.Do("m1", "service inspect shop_hooked --format", "{{json .Spec}}"); strings.Contains(spec, "bank_s") {
		f.T.Errorf("a failed hook has brought back the bank's secret: %s", spec)
	}
	f.Do("m1", "service rm shop_hooked")

	// What an admin has given a service stays, and is not for the shop to give again.
	f.Do("m1", fleet.CreateQuiet+inShop+onWorker+"--name shop_given --mount src=bank_pg,dst=/d --secret bank_s"+sleeping)
	shop.Do("service update -q --no-resolve-image --update-monitor 1ms --env-add A=b shop_given")
	shop.Do("service update -d --no-resolve-image --mount-rm /d --replicas 0 shop_given")
	shop.Denied("must begin with that of its stack", "service update -d --no-resolve-image --mount-add src=bank_pg,dst=/d shop_given")
	// What an admin adds is not checked against the rights of the author.
	f.Do("m1", "service update -q --no-resolve-image --update-monitor 1ms --replicas 1 --mount-add src=hostvol,dst=/h shop_given")
	f.Says("only-root", "m1", "exec shop_given.1 cat /h/mark")
	shop.Denied(needsAdmin, "service update -d --publish-add 8096:80 shop_given")
	f.Do("m1", "service rm shop_given")
}

// beginCopy copies the file early into a container. The function that it returns adds the file late, and ends the request.
func beginCopy(c tenant.Client, container, dir string) (finish func()) {
	conn, err := net.Dial("unix", c.Socket)
	if err != nil {
		c.Fleet.T.Fatal(err)
	}
	fmt.Fprintf(conn, "PUT /containers/%s/archive?path=%s HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n", container, dir)
	body := httputil.NewChunkedWriter(conn)
	archive := tar.NewWriter(body)
	const size = 1 << 20                                         // more than the buffers on its way
	archive.WriteHeader(&tar.Header{Name: "early", Mode: 0o600}) // it gets its name when the next file begins
	archive.WriteHeader(&tar.Header{Name: "padding", Mode: 0o600, Size: size})
	archive.Write(make([]byte, size))
	return func() { // the daemon may have closed the connection
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(fleet.CmdTimeout))
		archive.WriteHeader(&tar.Header{Name: "late", Mode: 0o600})
		archive.Close()
		body.Close()
		io.WriteString(conn, "\r\n")
		conn.Read(make([]byte, 1))
	}
}

func borrowedVolumes(f *fleet.Fleet, shop, _ tenant.Client) {
	const update = "service update -q --no-resolve-image --update-monitor 1ms "
	for _, node := range []string{"m1", "w1"} {
		f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_loan --constraint node.hostname=="+node+" --mount src=bank_pg,dst=/d"+sleeping)
		f.Running("m1", "shop_loan", 1)
		old := f.Do(node, "ps -q --no-trunc --filter name=shop_loan")
		shop.Do("exec " + old + " ls /d")
		tenant.Of(f, node, "shop").Denied("may not use the volumes of this task", "create --volumes-from "+old+" busybox:1")
		shop.Denied("may not remove a constraint", update+"--constraint-rm node.hostname=="+node+" shop_loan")
		finish := beginCopy(shop, old, "/d")
		f.Eventually("the copy has begun", func() string { return f.Try(node, "exec "+old+" ls /d/early").Err })
		f.Do("m1", update+"--mount-rm /d shop_loan")
		if finish(); strings.Contains(f.Do(node, "run --rm -v bank_pg:/d busybox:1 ls /d"), "late") {
			f.T.Errorf("%s: a copy goes on after the volume was taken back", node)
		}
		shop.Denied("a task that has ended", "cp "+old+":/d "+f.T.TempDir())
		f.Do("m1", "service rm shop_loan")
	}

	// An anonymous volume would pass for the container's own, and be pruned.
	shop.Do(fleet.CreateQuiet + "--name shop_anon --constraint node.hostname==m1 --replicas 0" + sleeping)
	f.Do("m1", update+"--mount-add src=bank_new,dst=/d shop_anon")
	shop.Do(update + "--replicas 1 --mount-rm /d --mount-add src=bank_new,dst=/e,volume-label=com.docker.volume.anonymous= shop_anon")
	f.Running("m1", "shop_anon", 1)
	shop.Denied("has the volume bank_new", "create --volumes-from "+f.Do("m1", "ps -q --filter name=shop_anon")+" busybox:1")
	f.Do("m1", "service rm shop_anon")

	// The client can replace the inner subpath by a link.
	f.Do("m1", "run --rm -v bank_pg:/d busybox:1 mkdir -p /d/shop/conf /d/private")
	f.Do("m1", "run -d --name nested "+inShop+"--mount src=bank_pg,dst=/data,volume-subpath=shop "+
		"--mount src=bank_pg,dst=/conf,volume-subpath=shop/conf"+sleeping)
	shop.Do("exec nested sh -c", "mv /data/conf /data/v1 && ln -s v1 /data/conf")
	shop.Do("restart -t 0 nested")
	shop.Do("exec nested ln -sfn .. /data/conf")
	shop.Denied("a link out of its directory", "cp nested:/conf/private "+f.T.TempDir())
	shop.Denied("a link out of its directory", "restart -t 0 nested")

	// On the worker the volume is a host path.
	f.Do("w1", hostVolume+"shop_cache")
	shop.Do(fleet.CreateQuiet + onWorker + "--name shop_back --replicas 0" + sleeping)
	f.Do("m1", update+"--mount-add src=shop_cache,dst=/h shop_back")
	f.Do("m1", update+"--mount-rm /h shop_back")
	shop.Do("service rollback -d shop_back")
	shop.Do("service scale -d shop_back=1")
	rejected(f, "shop_back", needsAdmin)
	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_moved --replicas 0 --constraint node.hostname==m1 --mount src=shop_cache,dst=/h"+sleeping)
	shop.Do("service update -d --no-resolve-image --replicas 1 --constraint-rm node.hostname==m1 --constraint-add node.hostname==w1 shop_moved")
	rejected(f, "shop_moved", needsAdmin)
}

func adminsObjects(f *fleet.Fleet, shop, op tenant.Client) {
	f.Do("m1", "registry enable")
	f.Do("m1", "tag busybox:1 localhost:5000/tool:1")
	f.Do("m1", "push -q localhost:5000/tool:1")
	op.Denied("writing to the swarm's registry needs the role admin", "registry login")
	op.Denied("writing to the swarm's registry needs the role admin", "push localhost:5000/tool:1")
	f.Do("m1", "rmi localhost:5000/tool:1")
	f.Do("m1", "tag busybox:1 localhost:5000/tool:1")
	op.Do("pull -q localhost:5000/tool:1")
	op.Do("pull -q localhost:5000/tool@" + f.Do("m1", "image inspect --format {{.ID}} localhost:5000/tool:1"))
	op.Denied(needsAdmin, "rmi localhost:5000/tool:1") // the pulls have not made it the registry's
	f.Do("m1", "tag skep/whoami localhost:5000/tool:1")
	own := f.Do("m1", "images -q localhost:5000/tool:1")
	shop.Do(fleet.CreateQuiet + "--name shop_pulls --with-registry-auth --constraint node.hostname==m1 localhost:5000/tool:1")
	f.Eventually("the task has an image", func() string {
		if f.Do("m1", "ps -aq --filter name=shop_pulls") == "" {
			return "no container"
		}
		return ""
	})
	if f.Do("m1", "service rm shop_pulls"); f.Do("m1", "images -q localhost:5000/tool:1") != own {
		f.T.Error("the task of a client has replaced an admin's image")
	}
	op.Denied(needsAdmin, "pull -q localhost:5000/tool:1")
	op.Denied(needsAdmin, "rmi -f localhost:5000/tool:1")
	f.Do("m1", "create --name source busybox:1")
	unused := f.Do("m1", "commit source unused:1")
	op.Denied(needsAdmin, "rmi -f "+unused)
	op.Do("image prune -af")
	f.Do("m1", "rmi unused:1")
	f.Do("m1", "pull -q localhost:5000/tool:1")
	op.Do("rmi localhost:5000/tool:1")
	for _, line := range []string{
		fleet.CreateQuiet + "--name thief --replicas 0 --secret skep-registry-access" + sleeping,
		fleet.CreateQuiet + "--name thief2 --replicas 0 --secret skep-registry" + sleeping,
		"run --rm -v skep-registry:/r busybox:1 true", "cp skep-registry.1:/run/secrets/registry.pem " + f.T.TempDir(),
		"service update -d --no-resolve-image --image busybox:1 skep-registry", "service rm skep-registry", "secret rm skep-registry-access",
	} {
		op.Denied("the role admin", line)
	}
	f.Do("m1", fleet.CreateQuiet+inShop+onWorker+"--container-label com.docker.stack.namespace=shop --name shop_keyed --secret skep-registry-access"+sleeping)
	task := "shop_keyed.1." + f.Running("m1", "shop_keyed", 1)[0].ID
	tenant.Of(f, "w1", "shop").Denied(needsAdmin, "exec "+task+" cat /run/secrets/skep-registry-access")
	tenant.Of(f, "w1", "shop").Denied(needsAdmin, "rename "+task+" kept")
	f.Do("m1", "service rm shop_keyed")
	f.Try("m1", "registry disable")
	op.Do("volume prune -af")
	op.Do("volume inspect skep-registry")
	op.Denied(needsAdmin, "volume rm hostvol")

	f.Do("m1", "run --name stopped --privileged busybox:1 true")
	op.Denied(needsAdmin, "rename stopped other")
	op.Denied(needsAdmin, "update --restart always stopped")
	op.Do("update --cpus 1 stopped")
	op.Denied(needsAdmin, "network disconnect bridge stopped")
	op.Do("container prune -f")
	op.Do("inspect stopped")
	f.Do("m1", fleet.CreateQuiet+"--name guards --replicas 0 --label skep.middlewares=shared"+sleeping)
	op.Denied(needsAdmin, "service rm guards")
	f.Do("m1", "gateway enable --no-acme")
	op.Denied("the role admin", "service rm skep-gateway")
	f.Try("m1", "gateway disable")
	op.Answers(http.StatusForbidden, "DELETE", "/networks/ingress", "")
}

func execsOfOthers(f *fleet.Fleet, shop, _ tenant.Client) {
	f.Do("m1", fleet.CreateQuiet+inShop+onWorker+"--name shop_root --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	f.Do("m1", "run -d --name plain "+inShop+"busybox:1 sleep 1000")
	f.Running("m1", "shop_root", 1)
	for _, container := range []string{"shop_root.1", "plain"} {
		var exec struct{ ID string }
		if err := f.Call("m1", "POST", "/containers/"+container+"/exec", map[string]any{"Cmd": []string{"true"}, "Privileged": true}, &exec); err != nil {
			f.T.Fatal(err)
		}
		shop.Answers(http.StatusNotFound, "POST", "/exec/"+exec.ID+"/start", `{"Detach":true}`)
	}
	shop.Do("exec plain true")

	resp, err := apiclient.OnSocket(f, shop.Socket).Send("GET", "/containers/shop_root.1/json", "")
	if err != nil {
		f.T.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK || resp.Header.Get("X-Content-Type-Options") != "nosniff" {
		f.T.Errorf("a browser may guess the type of a worker's answer: %s %v", resp.Status, resp.Header)
	}
	f.Do("m1", "service rm shop_root")
}

func hiddenValues(f *fleet.Fleet, _, op tenant.Client) {
	op.Denied("need the role admin", "swarm join-token worker")
	f.Do("m1", "run -d --name healthy --health-interval 50ms --health-cmd", "echo token is hunter$((1+1))", "busybox:1", "sleep", "1000")
	f.Do("m1", "commit -c", "ENV PASSWORD=hunter2", "healthy", "withenv")
	f.Do("m1", "volume create -o type=cifs -o device=//files.test/x -o o=username=bank,password=hunter2 cifs")
	f.Do("m1", fleet.CreateQuiet+"--name cifs --replicas 0 --mount src=cifs,dst=/c,volume-opt=type=cifs,volume-opt=o=password=hunter2"+sleeping)
	smb := `{"Name":"smb","Driver":"no-such-plugin","ClusterVolumeSpec":{"AccessMode":{"MountVolume":{"MountFlags":["password=hunter2"]}}}}`
	if err := f.Call("m1", "POST", "/volumes/create", json.RawMessage(smb), nil); err != nil {
		f.T.Fatal(err)
	}
	for _, line := range []string{"volume inspect smb", "inspect healthy", "image inspect withenv", "volume inspect cifs", "service inspect cifs", "system df -v --format json"} {
		if !strings.HasPrefix(line, "system") {
			f.Prints("m1", line, "hunter2")
		}
		if out := tenant.Of(f, "m1", "rd").Do(line); strings.Contains(out, "hunter2") {
			f.T.Errorf("%s shows a password", line)
		}
	}
	for _, path := range []string{"/volumes", "/system/df", "/v1.41/system/df", "/v1.41/images/withenv/json"} {
		if strings.Contains(tenant.Of(f, "m1", "rd").Answers(http.StatusOK, "GET", path, ""), "hunter2") {
			f.T.Errorf("%s shows a password", path)
		}
	}
	f.Do("m1", "rm -f healthy")
}

func trustedInput(f *fleet.Fleet, shop, _ tenant.Client) {
	// A deploy keeps the image of a service if this label has the name in the file.
	f.Do("m1", "tag busybox:1 localhost:5999/theirs")
	shop.Do(fleet.CreateQuiet + "--name shop_agent --replicas 0 --label com.docker.stack.image=busybox:1 localhost:5999/theirs")
	f.Do("m1", "stack deploy -d --resolve-image never -c", f.File("services:\n  agent: {image: 'busybox:1', deploy: {replicas: 0}}\n"), "shop")
	if image := f.Do("m1", "service inspect shop_agent --format {{.Spec.TaskTemplate.ContainerSpec.Image}}"); image != "busybox:1" {
		f.T.Errorf("the admin's deploy runs the image %s", image)
	}

	const privileged = "services:\n  pinned: {image: 'busybox:1', cap_add: [SYS_ADMIN], deploy: {replicas: 0}%s}\n%s"
	shop.Do(fleet.CreateQuiet + "--name shop_pinned --replicas 0 --label com.docker.stack.image=busybox:1 busybox:1@sha256:" + strings.Repeat("0", 64))
	f.Do("m1", "stack deploy -d --resolve-image never -c", f.File(fmt.Sprintf(privileged, "", "")), "shop")
	if image := f.Do("m1", "service inspect shop_pinned --format {{.Spec.TaskTemplate.ContainerSpec.Image}}"); image != "busybox:1" {
		f.T.Errorf("the admin's privileged service runs the image %s", image)
	}
	shop.Do("config create shop_script " + f.File("the shop's"))
	file := f.File(fmt.Sprintf(privileged, ", configs: [shop_script]", "configs: {shop_script: {external: true}}\n"))
	if r := f.Try("m1", "stack deploy -d --resolve-image never -c", file, "shop"); !strings.Contains(r.Err, "has fewer rights than this service") {
		f.T.Errorf("the admin's privileged service has the shop's config: %+v", r)
	}

	// Nor does the service of a client with a path of the host.
	ci := tenant.Of(f, "m1", "ci")
	f.Do("m1", "access socket --role operate --stack shop --host-path /run/hostonly "+ci.Socket)
	ci.Denied("has fewer rights than this service", fleet.CreateQuiet+"--name shop_ci --config shop_script --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	ci.Do(fleet.CreateQuiet + "--name shop_ci --replicas 0 --config shop_script" + sleeping)
	f.Do("w1", hostVolume+inShop+"shop_state")
	ci.Do("service update -d --no-resolve-image --replicas 1 --constraint-add node.hostname==w1 --mount-add src=shop_state,dst=/h shop_ci")
	rejected(f, "shop_ci", "has fewer rights than this service")
	f.Do("m1", "access rm "+ci.Socket)

	// A deploy finds its secrets by their sums.
	f.Do("m1", "secret create "+inShop+"--label skep.stack.sum=0123456789ab shop_summed", f.File("the admin's"))
	shop.Answers(http.StatusOK, "POST", "/secrets/shop_summed/update?version="+shop.Do("secret inspect shop_summed --format {{.Version.Index}}"),
		`{"Name":"shop_summed","Labels":{"skep.stack.sum":"000000000000"}}`)
	if labels := shop.Do("secret inspect shop_summed --format {{.Spec.Labels}}"); !strings.Contains(labels, "0123456789ab") {
		f.T.Errorf("the client has changed the sum: %s", labels)
	}

	// New labels do not make its content the admin's.
	shop.Do("secret create shop_key " + f.File("the shop's"))
	for kind, name := range map[string]string{"config": "shop_script", "secret": "shop_key"} {
		id, version, _ := strings.Cut(f.Do("m1", kind+" inspect "+name+" --format {{.ID}},{{.Version.Index}}"), ",")
		spec := map[string]any{"Name": name, "Labels": map[string]string{"com.docker.stack.namespace": "shop"}}
		if err := f.Call("m1", "POST", "/"+kind+"s/"+id+"/update?version="+version, spec, nil); err != nil {
			f.T.Fatal(err)
		}
		if labels := f.Do("m1", kind+" inspect "+name+" --format {{.Spec.Labels}}"); !strings.Contains(labels, "shop.sock") {
			f.T.Errorf("the %s has lost its author: %s", kind, labels)
		}
	}

	f.Do("m1", fleet.CreateQuiet+"--name runner --constraint node.hostname==m1 --config shop_script --mount src=hostvol,dst=/h"+sleeping)
	rejected(f, "runner", "has fewer rights than this service")

	tenant.Of(f, "m1", "red").Do(fleet.CreateQuiet + "--name prepared --replicas 0 --label com.docker.stack.namespace=crm --mount " +
		"src=crm_data,dst=/d,volume-opt=type=tmpfs,volume-opt=device=tmpfs" + sleeping)
	file = f.File("services:\n  db: {image: 'busybox:1', volumes: ['data:/d'], deploy: {replicas: 0}}\nvolumes: {data: {}}\n")
	f.Do("m1", "stack deploy -d --resolve-image never -c", file, "crm")
	if spec := f.Do("m1", "service inspect crm_db"); strings.Contains(spec, "tmpfs") {
		f.T.Error("a client of a label has chosen where a later stack stores its data")
	}

	shop.Do(fleet.CreateQuiet + "--name shop_cron --constraint node.hostname==none localhost:5999/swarm-cronjob")
	r := f.Try("m1", fleet.CreateQuiet+inBank+"--name bank_job --replicas 0 --restart-condition none --label swarm.cronjob.enable=true --label",
		"swarm.cronjob.schedule=@daily", "busybox:1")
	if r.Exit != 0 || strings.Contains(r.Err, "shop_cron") {
		f.T.Errorf("a service of the shop takes over the bank's schedule: %+v", r)
	}

	var got atomic.Value
	theirs := testregistry.Start(f, func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		if _, password, sent := r.BasicAuth(); sent {
			got.Store(password)
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="hub"`)
		w.WriteHeader(http.StatusUnauthorized)
	})
	config := f.T.TempDir()
	fleet.WriteFile(f.T, filepath.Join(config, "config.json"), `{"auths":{"localhost:5999":{"auth":"YWRtaW46aHVudGVyMg=="}}}`)
	f.Do("m1", "--config "+config+" "+fleet.CreateQuiet+inShop+"--name shop_private --replicas 0 --with-registry-auth localhost:5999/app")
	shop.Do("service update -d --no-resolve-image --replicas 1 --image " + theirs + "/app shop_private")
	rejected(f, "shop_private", theirs)
	f.Do("m1", "tag busybox:1 localhost:5999/app")
	shop.Do(fleet.CreateQuiet + "--name shop_mounts --replicas 0 --constraint node.hostname==m1 --mount type=image,dst=/x,src=" + theirs + "/x localhost:5999/app")
	f.Do("m1", "--config "+config+" service update -d --no-resolve-image --with-registry-auth --replicas 1 shop_mounts")
	if rejected(f, "shop_mounts", theirs); got.Load() != nil {
		f.T.Errorf("the client's registry has got the admin's password %s", got.Load())
	}
}

func forgedRevisions(f *fleet.Fleet, _, _ tenant.Client) {
	f.Do("m1", "access socket --role operate --stack cafe "+tenant.Of(f, "m1", "cafe").Socket)
	cafe := tenant.Of(f, "m1", "cafe")
	const app = "services:\n  app:\n    image: localhost:5999/busybox\n    deploy: {replicas: 0}\n"
	const deploy = "stack deploy --resolve-image never -c"
	const idle = ":\n    image: busybox:1\n    deploy: {replicas: 0}\n"

	// The client can store a host path in revision 2, since the service has it from an admin and does not change.
	forged := app + "    volumes: [/run/hostonly:/h]\n"
	f.Do("m1", deploy, f.File(forged), "cafe")
	cafe.Do(deploy, f.File(forged+"  spare"+idle), "cafe")
	f.Do("m1", "service rm cafe_app")
	cafe.Do(deploy, f.File(app+"  extra"+idle), "cafe")

	cafe.Do("config create --label skep.author=admin cafe_posing " + f.File("x"))
	if labels := cafe.Do("config inspect cafe_posing --format {{.Spec.Labels}}"); !strings.Contains(labels, "cafe.sock") {
		f.T.Errorf("the client has chosen the author: %s", labels)
	}

	cafe.Denied(needsAdmin, "stack rollback -d cafe 2")
	cafe.Do("service inspect cafe_extra") // the rollback has not begun
	if r := f.Try("m1", "stack rollback -d cafe 2"); !strings.Contains(r.Err, "is applied with no more rights") || strings.Contains(r.Err, "access update") {
		f.T.Errorf("the refusal must name --own-rights as the only remedy: %s", r.Err)
	}

	page := page(f, f.Socket("m1"))
	if text := page.submit("stacks/cafe/file?revision=2&resolved=1", "stacks/cafe/deploy", "file", forged); !strings.Contains(text, "no more rights") {
		f.T.Errorf("the dashboard deploys the stored file with an admin's rights: %.2000s", text)
	}
	page.submit("stacks/cafe/file?revision=2&resolved=1", "stacks/cafe/deploy", "file", forged, "own", "yes")
	f.Prints("m1", "service inspect cafe_app", "/run/hostonly")

	// A config does not become a revision by its name.
	content := cafe.Do("config inspect cafe.revision.2 --format", `{{printf "%s" .Spec.Data}}`)
	cafe.Do("config create --label skep.stack.revision=90 cafe.revision.90", f.File(strings.Replace(content, `"Number":2,`, `"Number":90,`, 1)))
	f.Refused(1, "has no revision 90", "m1", "stack rollback -d cafe 90")
	cafe.Do("config rm cafe.revision.90")

	// An honest revision keeps its author when an admin goes back to it.
	f.Do("m1", "service update -d --no-resolve-image --mount-rm /h --env-add BY=admin cafe_app")
	f.Do("m1", "stack rollback cafe 3")
	f.Says("cafe.sock", "m1", "service inspect cafe_app --format {{.Spec.Labels}}")

	f.Do("m1", fleet.CreateQuiet+"--name cafe_agent --replicas 0 --label com.docker.stack.namespace=cafe --cap-add SYS_ADMIN"+sleeping)
	f.Refused(1, "is applied with no more rights", "m1", "stack rollback -d cafe 3")
	f.Do("m1", "service rm cafe_app")
	f.Prints("m1", "stack rollback --dry-run --own-rights cafe 2", "/run/hostonly")
	f.Do("m1", "stack rollback --own-rights cafe 3")
	f.Do("m1", "stack rollback --own-rights cafe 2")

	// The admin has seen the plan of that revision, and not its file.
	wider := app + "    volumes: [/run/hostonly:/h, /run/hostonly:/more]\n"
	if text := page.submit("stacks/cafe/file?resolved=1", "stacks/cafe/deploy", "file", wider); !strings.Contains(text, "no more rights") {
		f.T.Errorf("after a rollback with --own-rights, the client's file has the admin's rights: %.2000s", text)
	}

	// A config does not take the place of a removed one.
	cafe.Do("config rm cafe.revision.3")
	cafe.Do("config create --label skep.stack.revision=3 cafe.revision.3", f.File(strings.Replace(content, `"Number":2,`, `"Number":3,`, 1)))
	f.Refused(1, "are not kept", "m1", "stack rollback -d cafe 3")

	// The revision of a colleague does not lend its author's host names.
	f.Do("m1", "access socket --role operate --stack cafe --host-name *.test "+tenant.Of(f, "m1", "chef").Socket)
	f.Do("m1", "service update -d --http-host-add bank.test bank_web")
	id := tenant.Of(f, "m1", "chef").Do("config create cafe_chef " + f.File("x"))
	cafe.Denied("may not use the host name", fleet.CreateQuiet+"--name cafe_login --replicas 0 --http-host bank.test/login --label skep.author.revision="+id+sleeping)

	// Nor does it lend its author's name, by which the service would get that client's rights.
	chef := tenant.Of(f, "m1", "chef")
	f.Do("m1", "access update --host-path-add /run/hostonly "+chef.Socket)
	cafe.Do(fleet.CreateQuiet + "--name cafe_posing --replicas 0 --label skep.author.revision=" + id + sleeping)
	chef.Do("service update -d --force cafe_posing")
	if labels := cafe.Do("service inspect cafe_posing --format {{.Spec.Labels}}"); strings.Contains(labels, "/run/hostonly") {
		f.T.Errorf("the service has got the paths of another client: %s", labels)
	}

	cafe.Do(fleet.CreateQuiet + "--name cafe_port --replicas 0 -p 8765:80" + sleeping)
	cafe.Do("service update -d --publish-rm 80 cafe_port")
	f.Do("m1", fleet.CreateQuiet+inBank+"--name bank_port --replicas 0 -p 8765:80"+sleeping)
	cafe.Denied("already in use", "service rollback -d cafe_port")
}

func shrunkRights(f *fleet.Fleet, shop, op tenant.Client) {
	f.Inside("m1", "mkdir /run/shop")
	f.Do("m1", "access update --host-path-add /run/shop "+shop.Socket)
	shop.Do("run --rm -v /run/shop:/d busybox:1 ln -s /run/hostonly/sub /d/link")
	shop.Denied("the mount propagation rshared", "create -v /run/shop:/d:ro,rshared busybox:1")
	shop.Denied("the mount propagation shared", fleet.CreateQuiet+"--name shop_shared --mount type=bind,src=/run/shop,dst=/s,bind-propagation=shared"+sleeping)
	shop.Do("create -v /run/shop:/d:rslave busybox:1")
	shop.Denied(needsAdmin, "volume create -o type=none -o o=bind -o device=/run/shop/link/.. shop_link")
	shop.Do(fleet.CreateQuiet + "--name shop_files --constraint node.hostname==m1 --mount type=bind,src=/run/shop,dst=/s" + sleeping)
	if out := f.Try("m1", "doctor").Out; strings.Contains(out, "shop_files") {
		f.T.Errorf("doctor names a service that is allowed:\n%s", out)
	}
	op.Denied(needsAdmin, "service update -d --publish-add 8098:80 shop_files")
	f.Do("m1", "access update --host-path-rm /run/shop "+shop.Socket)
	f.Do("m1", "service update -q --no-resolve-image --update-monitor 1ms --force shop_files")
	f.Running("m1", "shop_files", 1)
	shop.Do(fleet.CreateQuiet + "--name shop_beside --replicas 0 --weight shop_files=100" + sleeping)
	f.Refused(1, "would take connections", "m1", "service update -d --no-resolve-image --cap-add NET_ADMIN shop_files")
	named := func(service string) bool {
		return strings.Contains(strings.Join(strings.Fields(f.Try("m1", "doctor").Out), " "), "the service "+service+" and could not create it")
	}
	if !named("shop_files") || named("shop_priv") || named("shop_guest") {
		f.T.Errorf("doctor says:\n%s", f.Try("m1", "doctor").Out)
	}
	f.Do("m1", "service update -d --label-add skep.author=admin shop_files")
	if named("shop_files") {
		f.T.Error("doctor names a service that an admin has accepted")
	}
}

// lentConnections gives a client's service a share of another stack's connections, and takes it back.
func lentConnections(f *fleet.Fleet, shop, _ tenant.Client) {
	const update = "service update -d --no-resolve-image shop_share "
	shop.Do(fleet.CreateQuiet + "--name shop_share --replicas 0" + sleeping)
	f.Do("m1", update+"--label-add skep.weight=bank_web=10")
	shop.Denied("may not take more connections", update+"--label-add skep.weight=bank_web=100")
	shop.Do(update + "--label-add skep.weight=bank_web=5")
	f.Do("m1", update+"--label-rm skep.weight")
	if author := f.Do("m1", "service inspect shop_share --format", `{{index .Spec.Labels "skep.author"}}`); !strings.Contains(author, `"Revoked":true`) {
		f.T.Errorf("a failed update would bring the share back: %s", author)
	}
	f.Do("m1", "service rm shop_share")
}

// formerOwner looks for a task that another stack has got, while it stops after the removal of its service.
func formerOwner(f *fleet.Fleet, shop, _ tenant.Client) {
	shop.Do(fleet.CreateQuiet + onWorker + "--name given --replicas 0 --stop-grace-period 5m" + sleeping)
	f.Do("m1", "service update -d --no-resolve-image --replicas 1 --label-add com.docker.stack.namespace=bank --env-add PW=hunter2 given")
	task := f.Running("m1", "given", 1)[0].ID
	id := f.Do("w1", "ps -q --no-trunc --filter name=given")
	f.Do("m1", "service rm given")
	shop.Denied("No such container", "exec "+id+" true")
	if all := shop.Answers(http.StatusOK, "GET", "/tasks", ""); strings.Contains(all, "hunter2") || !strings.Contains(all, task) {
		f.T.Errorf("want the task %s without its variables: %s", task, all)
	}
	f.Do("w1", "kill "+id)
}
