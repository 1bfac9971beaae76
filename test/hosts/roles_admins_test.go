package hosts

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
)

// The parts of TestRolesHold in this file concern what admins own, and what they trust.

func adminsServices(f *fleet, shop, op tenant) {
	f.do("m1", createQuiet+inShop+"--name shop_priv --replicas 0 --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	shop.do("network create -d overlay shop_back")
	for _, change := range []string{
		"--label-add skep.follow=true", "--label-add shepherd.enable=true", "--label-add com.centurylinklabs.watchtower.enable=true",
		"--publish-add 8099:2375", "--network-add shop_back", "--host-add priv.shop.test", "--constraint-add node.role==manager",
		"--log-driver none", "--label-add note=x", "--mount-rm /h", "--stop-grace-period 1000h",
	} {
		shop.denied(needsAdmin, "service update -d --no-resolve-image "+change+" shop_priv")
	}
	op.denied(needsAdmin, "service update -d --no-resolve-image --label-add skep.follow=true shop_priv")
	op.denied(needsAdmin, "service rm shop_priv")
	for _, cli := range []string{"skep", "docker"} {
		shop.f.cli = cli
		shop.do("service update -d --no-resolve-image --force --limit-memory 64m --label-add skep.restart.backoff=1m --update-delay 1s shop_priv")
		shop.do("service scale -d shop_priv=0")
	}
	shop.f.cli = "skep"

	// The label is a part of the mount.
	f.do("m1", createQuiet+inShop+"--name shop_dir --replicas 0 --label dir=a --mount type=bind,src=/run/{{.Service.Labels.dir}},dst=/h"+sleeping)
	shop.denied(needsAdmin, "service update -d --label-add dir=hostonly shop_dir")

	f.do("m1", createQuiet+inShop+"--name shop_bound --replicas 0 --mount src=hostvol,dst=/h"+sleeping)
	shop.denied(needsAdmin, "service update -d --publish-add 8097:80 shop_bound")
	op.denied(needsAdmin, createQuiet+"--name siphon --replicas 0 --weight shop_priv=100"+sleeping)

	f.do("m1", createQuiet+inShop+"--name shop_was --replicas 0 --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	f.do("m1", "service update -q --no-resolve-image --update-monitor 1ms --mount-rm /h shop_was")
	shop.do(createQuiet + "--name shop_taker --replicas 0 --weight shop_was=100" + sleeping)
	f.refused(1, "would take connections", "m1", "service rollback -d shop_was")

	// A privileged task still runs, although neither the spec nor the previous one has the mount.
	f.do("m1", createQuiet+inShop+"--name shop_stalled --update-order start-first --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	f.running("m1", "shop_stalled", 1)
	f.do("m1", "service update -d --no-resolve-image --mount-rm /h --image localhost:5999/none shop_stalled")
	shop.do("service update -d --no-resolve-image --update-delay 1h shop_stalled")
	shop.denied(needsAdmin, "service update -d --no-resolve-image --publish-add 8095:80 shop_stalled")
	f.do("m1", "service rm shop_stalled")

	f.do("m1", createQuiet+inShop+"--name shop_reader --replicas 0 --mount src=bank_pg,dst=/d,readonly,volume-subpath=pub"+sleeping)
	for _, wider := range []string{"readonly", "volume-subpath=pub"} {
		shop.denied("may not use the volume", "service update -d --no-resolve-image --mount-add src=bank_pg,dst=/d,"+wider+" shop_reader")
	}

	// A failed update does not bring back what an admin has taken away.
	shop.do(createQuiet + "--name shop_revoked --update-failure-action rollback" + sleeping)
	f.do("m1", "service update -d --no-resolve-image --secret-add bank_s shop_revoked")
	f.do("m1", "service update -d --no-resolve-image --secret-rm bank_s --args false shop_revoked")
	f.eventually("the update has failed", func() string {
		state := f.do("m1", "service inspect shop_revoked --format", "{{with .UpdateStatus}}{{.State}}{{end}}")
		if strings.HasPrefix(state, "rollback") {
			f.t.Error("the service has the bank's secret again")
		} else if state != "paused" {
			return state + "."
		}
		return ""
	})
	f.do("m1", "service rm shop_revoked")
	shop.do(createQuiet + "--name shop_hooked --replicas 0 --update-failure-action rollback" + sleeping)
	f.do("m1", "service update -d --no-resolve-image --secret-add bank_s shop_hooked")
	f.try("m1", "service update -q --no-resolve-image --secret-rm bank_s --pre-update false shop_hooked")
	shop.try("service update -q --no-resolve-image --update-delay 1s shop_hooked")
	if spec := f.do("m1", "service inspect shop_hooked --format", "{{json .Spec}}"); strings.Contains(spec, "bank_s") {
		f.t.Errorf("a failed hook has brought back the bank's secret: %s", spec)
	}
	f.do("m1", "service rm shop_hooked")

	// What an admin has given a service stays, and is not for the shop to give again.
	f.do("m1", createQuiet+inShop+onWorker+"--name shop_given --mount src=bank_pg,dst=/d --secret bank_s"+sleeping)
	shop.do("service update -q --no-resolve-image --update-monitor 1ms --env-add A=b shop_given")
	shop.do("service update -d --no-resolve-image --mount-rm /d --replicas 0 shop_given")
	shop.denied("must begin with that of its stack", "service update -d --no-resolve-image --mount-add src=bank_pg,dst=/d shop_given")
	// What an admin adds is not checked against the rights of the author.
	f.do("m1", "service update -q --no-resolve-image --update-monitor 1ms --replicas 1 --mount-add src=hostvol,dst=/h shop_given")
	f.says("only-root", "m1", "exec shop_given.1 cat /h/mark")
	shop.denied(needsAdmin, "service update -d --publish-add 8096:80 shop_given")
	f.do("m1", "service rm shop_given")
}

// beginCopy copies the file early into a container. The function that it returns adds the file late, and ends the request.
func (c tenant) beginCopy(container, dir string) (finish func()) {
	conn, err := net.Dial("unix", c.socket)
	if err != nil {
		c.f.t.Fatal(err)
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
		conn.SetDeadline(time.Now().Add(cmdTimeout))
		archive.WriteHeader(&tar.Header{Name: "late", Mode: 0o600})
		archive.Close()
		body.Close()
		io.WriteString(conn, "\r\n")
		conn.Read(make([]byte, 1))
	}
}

func borrowedVolumes(f *fleet, shop, _ tenant) {
	const update = "service update -q --no-resolve-image --update-monitor 1ms "
	for _, node := range []string{"m1", "w1"} {
		f.do("m1", createQuiet+inShop+"--name shop_loan --constraint node.hostname=="+node+" --mount src=bank_pg,dst=/d"+sleeping)
		f.running("m1", "shop_loan", 1)
		old := f.do(node, "ps -q --no-trunc --filter name=shop_loan")
		shop.do("exec " + old + " ls /d")
		f.tenant(node, "shop").denied("may not use the volumes of this task", "create --volumes-from "+old+" busybox:1")
		shop.denied("may not remove a constraint", update+"--constraint-rm node.hostname=="+node+" shop_loan")
		finish := shop.beginCopy(old, "/d")
		f.eventually("the copy has begun", func() string { return f.try(node, "exec "+old+" ls /d/early").err })
		f.do("m1", update+"--mount-rm /d shop_loan")
		if finish(); strings.Contains(f.do(node, "run --rm -v bank_pg:/d busybox:1 ls /d"), "late") {
			f.t.Errorf("%s: a copy goes on after the volume was taken back", node)
		}
		shop.denied("a task that has ended", "cp "+old+":/d "+f.t.TempDir())
		f.do("m1", "service rm shop_loan")
	}

	// An anonymous volume would pass for the container's own, and be pruned.
	shop.do(createQuiet + "--name shop_anon --constraint node.hostname==m1 --replicas 0" + sleeping)
	f.do("m1", update+"--mount-add src=bank_new,dst=/d shop_anon")
	shop.do(update + "--replicas 1 --mount-rm /d --mount-add src=bank_new,dst=/e,volume-label=com.docker.volume.anonymous= shop_anon")
	f.running("m1", "shop_anon", 1)
	shop.denied("has the volume bank_new", "create --volumes-from "+f.do("m1", "ps -q --filter name=shop_anon")+" busybox:1")
	f.do("m1", "service rm shop_anon")

	// The client can replace the inner subpath by a link.
	f.do("m1", "run --rm -v bank_pg:/d busybox:1 mkdir -p /d/shop/conf /d/private")
	f.do("m1", "run -d --name nested "+inShop+"--mount src=bank_pg,dst=/data,volume-subpath=shop "+
		"--mount src=bank_pg,dst=/conf,volume-subpath=shop/conf"+sleeping)
	shop.do("exec nested sh -c", "mv /data/conf /data/v1 && ln -s v1 /data/conf")
	shop.do("restart -t 0 nested")
	shop.do("exec nested ln -sfn .. /data/conf")
	shop.denied("a link out of its directory", "cp nested:/conf/private "+f.t.TempDir())
	shop.denied("a link out of its directory", "restart -t 0 nested")

	// On the worker the volume is a host path.
	f.do("w1", hostVolume+"shop_cache")
	shop.do(createQuiet + onWorker + "--name shop_back --replicas 0" + sleeping)
	f.do("m1", update+"--mount-add src=shop_cache,dst=/h shop_back")
	f.do("m1", update+"--mount-rm /h shop_back")
	shop.do("service rollback -d shop_back")
	shop.do("service scale -d shop_back=1")
	f.rejected("shop_back", needsAdmin)
	f.do("m1", createQuiet+inShop+"--name shop_moved --replicas 0 --constraint node.hostname==m1 --mount src=shop_cache,dst=/h"+sleeping)
	shop.do("service update -d --no-resolve-image --replicas 1 --constraint-rm node.hostname==m1 --constraint-add node.hostname==w1 shop_moved")
	f.rejected("shop_moved", needsAdmin)
}

func adminsObjects(f *fleet, shop, op tenant) {
	f.do("m1", "registry start")
	f.do("m1", "tag busybox:1 localhost:5000/tool:1")
	f.do("m1", "push -q localhost:5000/tool:1")
	op.denied("writing to the swarm's registry needs the role admin", "registry login")
	op.denied("writing to the swarm's registry needs the role admin", "push localhost:5000/tool:1")
	f.do("m1", "rmi localhost:5000/tool:1")
	f.do("m1", "tag busybox:1 localhost:5000/tool:1")
	op.do("pull -q localhost:5000/tool:1")
	op.do("pull -q localhost:5000/tool@" + f.do("m1", "image inspect --format {{.ID}} localhost:5000/tool:1"))
	op.denied(needsAdmin, "rmi localhost:5000/tool:1") // the pulls have not made it the registry's
	f.do("m1", "tag skep/whoami localhost:5000/tool:1")
	own := f.do("m1", "images -q localhost:5000/tool:1")
	shop.do(createQuiet + "--name shop_pulls --with-registry-auth --constraint node.hostname==m1 localhost:5000/tool:1")
	f.eventually("the task has an image", func() string {
		if f.do("m1", "ps -aq --filter name=shop_pulls") == "" {
			return "no container"
		}
		return ""
	})
	if f.do("m1", "service rm shop_pulls"); f.do("m1", "images -q localhost:5000/tool:1") != own {
		f.t.Error("the task of a client has replaced an admin's image")
	}
	op.denied(needsAdmin, "pull -q localhost:5000/tool:1")
	op.denied(needsAdmin, "rmi -f localhost:5000/tool:1")
	f.do("m1", "create --name source busybox:1")
	unused := f.do("m1", "commit source unused:1")
	op.denied(needsAdmin, "rmi -f "+unused)
	op.do("image prune -af")
	f.do("m1", "rmi unused:1")
	f.do("m1", "pull -q localhost:5000/tool:1")
	op.do("rmi localhost:5000/tool:1")
	for _, line := range []string{
		createQuiet + "--name thief --replicas 0 --secret skep-registry-access" + sleeping,
		createQuiet + "--name thief2 --replicas 0 --secret skep-registry" + sleeping,
		"run --rm -v skep-registry:/r busybox:1 true", "cp skep-registry.1:/run/secrets/registry.pem " + f.t.TempDir(),
		"service update -d --no-resolve-image --image busybox:1 skep-registry", "service rm skep-registry", "secret rm skep-registry-access",
	} {
		op.denied("the role admin", line)
	}
	f.do("m1", createQuiet+inShop+onWorker+"--container-label com.docker.stack.namespace=shop --name shop_keyed --secret skep-registry-access"+sleeping)
	task := "shop_keyed.1." + f.running("m1", "shop_keyed", 1)[0].id
	f.tenant("w1", "shop").denied(needsAdmin, "exec "+task+" cat /run/secrets/skep-registry-access")
	f.tenant("w1", "shop").denied(needsAdmin, "rename "+task+" kept")
	f.do("m1", "service rm shop_keyed")
	f.try("m1", "registry stop")
	op.do("volume prune -af")
	op.do("volume inspect skep-registry")
	op.denied(needsAdmin, "volume rm hostvol")

	f.do("m1", "run --name stopped --privileged busybox:1 true")
	op.denied(needsAdmin, "rename stopped other")
	op.denied(needsAdmin, "update --restart always stopped")
	op.do("update --cpus 1 stopped")
	op.denied(needsAdmin, "network disconnect bridge stopped")
	op.do("container prune -f")
	op.do("inspect stopped")
	f.do("m1", createQuiet+"--name guards --replicas 0 --label skep.middlewares=shared"+sleeping)
	op.denied(needsAdmin, "service rm guards")
	f.do("m1", "gateway enable --no-acme")
	op.denied("the role admin", "service rm skep-gateway")
	f.try("m1", "gateway disable")
	op.answers(http.StatusForbidden, "DELETE", "/networks/ingress", "")
}

func execsOfOthers(f *fleet, shop, _ tenant) {
	f.do("m1", createQuiet+inShop+onWorker+"--name shop_root --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	f.do("m1", "run -d --name plain "+inShop+"busybox:1 sleep 1000")
	f.running("m1", "shop_root", 1)
	for _, container := range []string{"shop_root.1", "plain"} {
		var exec struct{ ID string }
		if err := f.call("m1", "POST", "/containers/"+container+"/exec", map[string]any{"Cmd": []string{"true"}, "Privileged": true}, &exec); err != nil {
			f.t.Fatal(err)
		}
		shop.answers(http.StatusNotFound, "POST", "/exec/"+exec.ID+"/start", `{"Detach":true}`)
	}
	shop.do("exec plain true")

	resp, err := f.socketClient(shop.socket).send("GET", "/containers/shop_root.1/json", "")
	if err != nil {
		f.t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK || resp.Header.Get("X-Content-Type-Options") != "nosniff" {
		f.t.Errorf("a browser may guess the type of a worker's answer: %s %v", resp.Status, resp.Header)
	}
	f.do("m1", "service rm shop_root")
}

func hiddenValues(f *fleet, _, op tenant) {
	op.denied("need the role admin", "swarm join-token worker")
	f.do("m1", "run -d --name healthy --health-interval 50ms --health-cmd", "echo token is hunter$((1+1))", "busybox:1", "sleep", "1000")
	f.do("m1", "commit -c", "ENV PASSWORD=hunter2", "healthy", "withenv")
	f.do("m1", "volume create -o type=cifs -o device=//files.test/x -o o=username=bank,password=hunter2 cifs")
	f.do("m1", createQuiet+"--name cifs --replicas 0 --mount src=cifs,dst=/c,volume-opt=type=cifs,volume-opt=o=password=hunter2"+sleeping)
	smb := `{"Name":"smb","Driver":"no-such-plugin","ClusterVolumeSpec":{"AccessMode":{"MountVolume":{"MountFlags":["password=hunter2"]}}}}`
	if err := f.call("m1", "POST", "/volumes/create", json.RawMessage(smb), nil); err != nil {
		f.t.Fatal(err)
	}
	for _, line := range []string{"volume inspect smb", "inspect healthy", "image inspect withenv", "volume inspect cifs", "service inspect cifs", "system df -v --format json"} {
		if !strings.HasPrefix(line, "system") {
			f.prints("m1", line, "hunter2")
		}
		if out := f.tenant("m1", "rd").do(line); strings.Contains(out, "hunter2") {
			f.t.Errorf("%s shows a password", line)
		}
	}
	for _, path := range []string{"/volumes", "/system/df", "/v1.41/system/df", "/v1.41/images/withenv/json"} {
		if strings.Contains(f.tenant("m1", "rd").answers(http.StatusOK, "GET", path, ""), "hunter2") {
			f.t.Errorf("%s shows a password", path)
		}
	}
	f.do("m1", "rm -f healthy")
}

func trustedInput(f *fleet, shop, _ tenant) {
	// A deploy keeps the image of a service if this label has the name in the file.
	f.do("m1", "tag busybox:1 localhost:5999/theirs")
	shop.do(createQuiet + "--name shop_agent --replicas 0 --label com.docker.stack.image=busybox:1 localhost:5999/theirs")
	f.do("m1", "stack deploy -d --resolve-image never -c", f.file("services:\n  agent: {image: 'busybox:1', deploy: {replicas: 0}}\n"), "shop")
	if image := f.do("m1", "service inspect shop_agent --format {{.Spec.TaskTemplate.ContainerSpec.Image}}"); image != "busybox:1" {
		f.t.Errorf("the admin's deploy runs the image %s", image)
	}

	const privileged = "services:\n  pinned: {image: 'busybox:1', cap_add: [SYS_ADMIN], deploy: {replicas: 0}%s}\n%s"
	shop.do(createQuiet + "--name shop_pinned --replicas 0 --label com.docker.stack.image=busybox:1 busybox:1@sha256:" + strings.Repeat("0", 64))
	f.do("m1", "stack deploy -d --resolve-image never -c", f.file(fmt.Sprintf(privileged, "", "")), "shop")
	if image := f.do("m1", "service inspect shop_pinned --format {{.Spec.TaskTemplate.ContainerSpec.Image}}"); image != "busybox:1" {
		f.t.Errorf("the admin's privileged service runs the image %s", image)
	}
	shop.do("config create shop_script " + f.file("the shop's"))
	file := f.file(fmt.Sprintf(privileged, ", configs: [shop_script]", "configs: {shop_script: {external: true}}\n"))
	if r := f.try("m1", "stack deploy -d --resolve-image never -c", file, "shop"); !strings.Contains(r.err, "has fewer rights than this service") {
		f.t.Errorf("the admin's privileged service has the shop's config: %+v", r)
	}

	// Nor does the service of a client with a path of the host.
	ci := f.tenant("m1", "ci")
	f.do("m1", "access socket --role operate --stack shop --host-path /run/hostonly "+ci.socket)
	ci.denied("has fewer rights than this service", createQuiet+"--name shop_ci --config shop_script --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	ci.do(createQuiet + "--name shop_ci --replicas 0 --config shop_script" + sleeping)
	f.do("w1", hostVolume+inShop+"shop_state")
	ci.do("service update -d --no-resolve-image --replicas 1 --constraint-add node.hostname==w1 --mount-add src=shop_state,dst=/h shop_ci")
	f.rejected("shop_ci", "has fewer rights than this service")
	f.do("m1", "access rm "+ci.socket)

	// A deploy finds its secrets by their sums.
	f.do("m1", "secret create "+inShop+"--label skep.stack.sum=0123456789ab shop_summed", f.file("the admin's"))
	shop.answers(http.StatusOK, "POST", "/secrets/shop_summed/update?version="+shop.do("secret inspect shop_summed --format {{.Version.Index}}"),
		`{"Name":"shop_summed","Labels":{"skep.stack.sum":"000000000000"}}`)
	if labels := shop.do("secret inspect shop_summed --format {{.Spec.Labels}}"); !strings.Contains(labels, "0123456789ab") {
		f.t.Errorf("the client has changed the sum: %s", labels)
	}

	// New labels do not make its content the admin's.
	shop.do("secret create shop_key " + f.file("the shop's"))
	for kind, name := range map[string]string{"config": "shop_script", "secret": "shop_key"} {
		id, version, _ := strings.Cut(f.do("m1", kind+" inspect "+name+" --format {{.ID}},{{.Version.Index}}"), ",")
		spec := map[string]any{"Name": name, "Labels": map[string]string{"com.docker.stack.namespace": "shop"}}
		if err := f.call("m1", "POST", "/"+kind+"s/"+id+"/update?version="+version, spec, nil); err != nil {
			f.t.Fatal(err)
		}
		if labels := f.do("m1", kind+" inspect "+name+" --format {{.Spec.Labels}}"); !strings.Contains(labels, "shop.sock") {
			f.t.Errorf("the %s has lost its author: %s", kind, labels)
		}
	}

	f.do("m1", createQuiet+"--name runner --constraint node.hostname==m1 --config shop_script --mount src=hostvol,dst=/h"+sleeping)
	f.rejected("runner", "has fewer rights than this service")

	f.tenant("m1", "red").do(createQuiet + "--name prepared --replicas 0 --label com.docker.stack.namespace=crm --mount " +
		"src=crm_data,dst=/d,volume-opt=type=tmpfs,volume-opt=device=tmpfs" + sleeping)
	file = f.file("services:\n  db: {image: 'busybox:1', volumes: ['data:/d'], deploy: {replicas: 0}}\nvolumes: {data: {}}\n")
	f.do("m1", "stack deploy -d --resolve-image never -c", file, "crm")
	if spec := f.do("m1", "service inspect crm_db"); strings.Contains(spec, "tmpfs") {
		f.t.Error("a client of a label has chosen where a later stack stores its data")
	}

	shop.do(createQuiet + "--name shop_cron --constraint node.hostname==none localhost:5999/swarm-cronjob")
	r := f.try("m1", createQuiet+inBank+"--name bank_job --replicas 0 --restart-condition none --label swarm.cronjob.enable=true --label",
		"swarm.cronjob.schedule=@daily", "busybox:1")
	if r.exit != 0 || strings.Contains(r.err, "shop_cron") {
		f.t.Errorf("a service of the shop takes over the bank's schedule: %+v", r)
	}

	var got atomic.Value
	theirs := f.registry(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		if _, password, sent := r.BasicAuth(); sent {
			got.Store(password)
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="hub"`)
		w.WriteHeader(http.StatusUnauthorized)
	})
	config := f.t.TempDir()
	writeFile(f.t, filepath.Join(config, "config.json"), `{"auths":{"localhost:5999":{"auth":"YWRtaW46aHVudGVyMg=="}}}`)
	f.do("m1", "--config "+config+" "+createQuiet+inShop+"--name shop_private --replicas 0 --with-registry-auth localhost:5999/app")
	shop.do("service update -d --no-resolve-image --replicas 1 --image " + theirs + "/app shop_private")
	f.rejected("shop_private", theirs)
	f.do("m1", "tag busybox:1 localhost:5999/app")
	shop.do(createQuiet + "--name shop_mounts --replicas 0 --constraint node.hostname==m1 --mount type=image,dst=/x,src=" + theirs + "/x localhost:5999/app")
	f.do("m1", "--config "+config+" service update -d --no-resolve-image --with-registry-auth --replicas 1 shop_mounts")
	if f.rejected("shop_mounts", theirs); got.Load() != nil {
		f.t.Errorf("the client's registry has got the admin's password %s", got.Load())
	}
}

func forgedRevisions(f *fleet, _, _ tenant) {
	f.do("m1", "access socket --role operate --stack cafe "+f.tenant("m1", "cafe").socket)
	cafe := f.tenant("m1", "cafe")
	const app = "services:\n  app:\n    image: localhost:5999/busybox\n    deploy: {replicas: 0}\n"
	cafe.do("stack deploy -d --resolve-image never -c", f.file(app), "cafe")
	cafe.do("stack deploy -d --resolve-image never -c", f.file(app+"  extra:\n    image: busybox:1\n    deploy: {replicas: 0}\n"), "cafe")
	var revision map[string]any
	if err := json.Unmarshal([]byte(cafe.do("config inspect cafe.revision.1 --format", `{{printf "%s" .Spec.Data}}`)), &revision); err != nil {
		f.t.Fatal(err)
	}
	forged := app + "    volumes: [/run/hostonly:/h]\n"
	revision["File"] = forged
	text, _ := json.Marshal(revision)
	bind := `"ContainerSpec":{"Mounts":[{"Type":"bind","Source":"/run/hostonly","Target":"/h"}],`
	cafe.do("config rm cafe.revision.1")
	cafe.do("config create --label skep.stack.revision=1 cafe.revision.1", f.file(strings.Replace(string(text), `"ContainerSpec":{`, bind, 1)))
	cafe.do("config create --label skep.author=admin cafe_posing " + f.file("x"))
	if labels := cafe.do("config inspect cafe_posing --format {{.Spec.Labels}}"); !strings.Contains(labels, "cafe.sock") {
		f.t.Errorf("the client has chosen the author: %s", labels)
	}

	cafe.denied(needsAdmin, "stack rollback -d cafe 1")
	cafe.do("service inspect cafe_extra") // the rollback has not begun
	if r := f.try("m1", "stack rollback -d cafe 1"); !strings.Contains(r.err, "is applied with no more rights") || strings.Contains(r.err, "access update") {
		f.t.Errorf("the refusal must name --own-rights as the only remedy: %s", r.err)
	}

	page := f.page(filepath.Join(f.root, "m1", "skep.sock"))
	if text := page.submit("stacks/cafe/file?revision=1&resolved=1", "stacks/cafe/deploy", "file", forged); !strings.Contains(text, "no more rights") {
		f.t.Errorf("the dashboard deploys the stored file with an admin's rights: %.2000s", text)
	}
	page.submit("stacks/cafe/file?revision=1&resolved=1", "stacks/cafe/deploy", "file", forged, "own", "yes")
	f.says("/run/hostonly", "m1", "service inspect cafe_app")

	// A plan that is too large to check in advance removes no more than its author could.
	f.do("m1", createQuiet+"--name cafe_guard --replicas 0 --label com.docker.stack.namespace=cafe --cap-add NET_ADMIN"+sleeping)
	padded := strings.Replace(string(text), `"ContainerSpec":{`, `"ContainerSpec":{"Env":["P=`+strings.Repeat("<", 600_000)+`"],`, 1)
	cafe.do("config create --label skep.stack.revision=90 cafe.revision.90", f.file(strings.Replace(padded, `"Number":1,`, `"Number":90,`, 1)))
	f.refused(1, "is applied with no more rights", "m1", "stack rollback -d cafe 90")
	f.do("m1", "service rm cafe_guard")
	cafe.do("config rm cafe.revision.90")

	// An honest revision keeps its author when an admin goes back to it.
	f.do("m1", "service update -d --no-resolve-image --mount-rm /h --env-add BY=admin cafe_app")
	f.do("m1", "stack rollback -d cafe 2")
	f.says("cafe.sock", "m1", "service inspect cafe_app --format {{.Spec.Labels}}")
	f.says("cafe.sock", "m1", "config inspect cafe.revision.4 --format {{.Spec.Labels}}")

	f.do("m1", createQuiet+"--name cafe_agent --replicas 0 --label com.docker.stack.namespace=cafe --cap-add SYS_ADMIN"+sleeping)
	f.refused(1, "is applied with no more rights", "m1", "stack rollback -d cafe 2")
	f.do("m1", "service rm cafe_app")
	f.prints("m1", "stack rollback --dry-run --own-rights cafe 1", "/run/hostonly")
	f.do("m1", "stack rollback -d --own-rights cafe 2")
	f.do("m1", "stack rollback -d --own-rights cafe 1")
	if text := f.do("m1", "config inspect cafe.revision.5 --format", `{{printf "%s" .Spec.Data}}`); strings.Contains(text, "services:") {
		f.t.Errorf("the admin's revision has the client's file: %s", text)
	}

	// The revision of a colleague does not lend its author's host names.
	f.do("m1", "access socket --role operate --stack cafe --host-name *.test "+f.tenant("m1", "chef").socket)
	f.do("m1", "service update -d --host-add bank.test bank_web")
	id := f.tenant("m1", "chef").do("config create cafe_chef " + f.file("x"))
	cafe.denied("may not use the host name", createQuiet+"--name cafe_login --replicas 0 --host bank.test/login --label skep.author.revision="+id+sleeping)

	// Nor does it lend its author's name, by which the service would get that client's rights.
	chef := f.tenant("m1", "chef")
	f.do("m1", "access update --host-path-add /run/hostonly "+chef.socket)
	cafe.do(createQuiet + "--name cafe_posing --replicas 0 --label skep.author.revision=" + id + sleeping)
	chef.do("service update -d --force cafe_posing")
	if labels := cafe.do("service inspect cafe_posing --format {{.Spec.Labels}}"); strings.Contains(labels, "/run/hostonly") {
		f.t.Errorf("the service has got the paths of another client: %s", labels)
	}

	cafe.do(createQuiet + "--name cafe_port --replicas 0 -p 8765:80" + sleeping)
	cafe.do("service update -d --publish-rm 80 cafe_port")
	f.do("m1", createQuiet+inBank+"--name bank_port --replicas 0 -p 8765:80"+sleeping)
	cafe.denied("already in use", "service rollback -d cafe_port")
}

func shrunkRights(f *fleet, shop, op tenant) {
	f.inside("m1", "mkdir /run/shop")
	f.do("m1", "access update --host-path-add /run/shop "+shop.socket)
	shop.do("run --rm -v /run/shop:/d busybox:1 ln -s /run/hostonly/sub /d/link")
	shop.denied("the mount propagation rshared", "create -v /run/shop:/d:ro,rshared busybox:1")
	shop.denied("the mount propagation shared", createQuiet+"--name shop_shared --mount type=bind,src=/run/shop,dst=/s,bind-propagation=shared"+sleeping)
	shop.do("create -v /run/shop:/d:rslave busybox:1")
	shop.denied(needsAdmin, "volume create -o type=none -o o=bind -o device=/run/shop/link/.. shop_link")
	shop.do(createQuiet + "--name shop_files --constraint node.hostname==m1 --mount type=bind,src=/run/shop,dst=/s" + sleeping)
	if out := f.try("m1", "doctor").out; strings.Contains(out, "shop_files") {
		f.t.Errorf("doctor names a service that is allowed:\n%s", out)
	}
	op.denied(needsAdmin, "service update -d --publish-add 8098:80 shop_files")
	f.do("m1", "access update --host-path-rm /run/shop "+shop.socket)
	f.do("m1", "service update -q --no-resolve-image --update-monitor 1ms --force shop_files")
	f.running("m1", "shop_files", 1)
	shop.do(createQuiet + "--name shop_beside --replicas 0 --weight shop_files=100" + sleeping)
	f.refused(1, "would take connections", "m1", "service update -d --no-resolve-image --cap-add NET_ADMIN shop_files")
	// As skep 1.0.0 stored it for a limited client.
	f.do("m1", createQuiet+inShop+"--name shop_old --replicas 0 --log-driver gelf --log-opt gelf-address=udp://localhost:7946"+sleeping)
	named := func(service string) bool {
		return strings.Contains(strings.Join(strings.Fields(f.try("m1", "doctor").out), " "), "the service "+service+" and could not create it")
	}
	if !named("shop_files") || !named("shop_old") || named("shop_priv") || named("shop_guest") {
		f.t.Errorf("doctor says:\n%s", f.try("m1", "doctor").out)
	}
	f.do("m1", "service update -d --label-add skep.author=admin shop_files")
	if shop.do("service rm shop_old"); named("shop_files") {
		f.t.Error("doctor names a service that an admin has accepted")
	}
}

// lentConnections gives a client's service a share of another stack's connections, and takes it back.
func lentConnections(f *fleet, shop, _ tenant) {
	const update = "service update -d --no-resolve-image shop_share "
	shop.do(createQuiet + "--name shop_share --replicas 0" + sleeping)
	f.do("m1", update+"--label-add skep.weight=bank_web=10")
	shop.denied("may not take more connections", update+"--label-add skep.weight=bank_web=100")
	shop.do(update + "--label-add skep.weight=bank_web=5")
	f.do("m1", update+"--label-rm skep.weight")
	if author := f.do("m1", "service inspect shop_share --format", `{{index .Spec.Labels "skep.author"}}`); !strings.Contains(author, `"Revoked":true`) {
		f.t.Errorf("a failed update would bring the share back: %s", author)
	}
	f.do("m1", "service rm shop_share")
}

// formerOwner looks for a task that another stack has got, while it stops after the removal of its service.
func formerOwner(f *fleet, shop, _ tenant) {
	shop.do(createQuiet + onWorker + "--name given --replicas 0 --stop-grace-period 5m" + sleeping)
	f.do("m1", "service update -d --no-resolve-image --replicas 1 --label-add com.docker.stack.namespace=bank --env-add PW=hunter2 given")
	task := f.running("m1", "given", 1)[0].id
	id := f.do("w1", "ps -q --no-trunc --filter name=given")
	f.do("m1", "service rm given")
	shop.denied("No such container", "exec "+id+" true")
	if all := shop.answers(http.StatusOK, "GET", "/tasks", ""); strings.Contains(all, "hunter2") || !strings.Contains(all, task) {
		f.t.Errorf("want the task %s without its variables: %s", task, all)
	}
	f.do("w1", "kill "+id)
}
