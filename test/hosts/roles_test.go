package hosts

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

// tenant is a limited client of a machine, through a socket. Its checks go on after a failure, so that one run shows all
// that get through.
type tenant struct {
	f      *fleet
	socket string
}

// tenant returns the client of a socket that newTenants has created.
func (f *fleet) tenant(machine, name string) tenant {
	return tenant{f, filepath.Join(f.root, machine, name+".sock")}
}

func (c tenant) try(line string, more ...string) result {
	c.f.t.Helper()
	bin := "docker"
	if c.f.cli == "skep" {
		bin = skepBin()
	}
	return c.f.exec([]string{"DOCKER_HOST=unix://" + c.socket}, bin, append(strings.Fields(line), more...)...)
}

// do runs a command that must succeed, and returns its output.
func (c tenant) do(line string, more ...string) string {
	c.f.t.Helper()
	r := c.try(line, more...)
	if r.exit != 0 {
		c.f.t.Errorf("%s $ %s %q: exit %d\n%s%s", filepath.Base(c.socket), line, more, r.exit, r.out, r.err)
	}
	return strings.TrimSpace(r.out)
}

// denied runs a command that must fail with the words.
func (c tenant) denied(words, line string, more ...string) {
	c.f.t.Helper()
	if r := c.try(line, more...); r.exit == 0 || !strings.Contains(r.out+r.err, words) {
		c.f.t.Errorf("%s $ %s %q: exit %d, want %q in:\n%s%s", filepath.Base(c.socket), line, more, r.exit, words, r.out, r.err)
	}
}

// rejected waits until a node has refused a task of a service with the words.
func (f *fleet) rejected(service, words string) {
	f.t.Helper()
	f.eventually("a task of "+service+" has started or is rejected", func() string {
		for _, t := range f.tasks("m1", service) {
			if strings.HasPrefix(t.state, "Running") || strings.HasPrefix(t.state, "Rejected") {
				if !strings.Contains(t.err, words) {
					f.t.Errorf("the task of %s is %s (%s), want the error %q", service, t.state, t.err, words)
				}
				return ""
			}
		}
		return "not yet"
	})
	f.do("m1", "service rm "+service)
}

const (
	createQuiet = "service create -d -q --no-resolve-image --stop-grace-period 0s "
	inBank      = "--label com.docker.stack.namespace=bank "
	inShop      = "--label com.docker.stack.namespace=shop "
	onWorker    = "--constraint node.hostname==w1 "
	sleeping    = " busybox:1 sleep 1000"
	hostVolume  = "volume create -o type=none -o o=bind -o device=/run/hostonly "
	needsAdmin  = "needs the role admin"
)

// newTenants returns a swarm with the stack bank, a file on each host that no container may see, and limited clients.
func newTenants(t *testing.T, machines ...string) *fleet {
	f := newFleet(t, append([]string{"--daemon-arg=--insecure-registry=0.0.0.0/0"}, machines...)...)
	f.env = []string{"DOCKER_CONFIG=" + t.TempDir()}
	f.swarm(machines[:1], machines[1:])
	f.load("busybox", machines...)
	for _, m := range machines {
		f.inside(m, "mkdir /run/hostonly && echo only-root >/run/hostonly/mark")
		f.do(m, hostVolume+"hostvol")
		f.do(m, "volume create "+inBank+"bank_pg")
		f.do(m, "access socket --role operate --stack shop "+f.tenant(m, "shop").socket)
	}
	for name, rights := range map[string]string{"op": "operate", "red": "operate --label team=red", "rd": "read"} {
		f.do("m1", "access socket --role "+rights+" "+f.tenant("m1", name).socket)
	}
	f.do("m1", "network create "+inBank+"bank_net")
	f.do("m1", "network create -d overlay --attachable "+inBank+"bank_ov")
	f.do("m1", "secret create "+inBank+"bank_s", f.file("bank's secret"))
	f.do("m1", createQuiet+inBank+"--name bank_web --replicas 0 --network bank_ov"+sleeping)
	return f
}

// file returns the path of a new file.
func (f *fleet) file(text string) string {
	path := filepath.Join(f.t.TempDir(), "file")
	writeFile(f.t, path, text)
	return path
}

// TestRolesHold tries to reach a host, another stack or an admin's rights as a limited client.
func TestRolesHold(t *testing.T) {
	t.Parallel()
	f := newTenants(t, "m1", "w1")
	for _, c := range []struct {
		name string
		run  func(f *fleet, shop, op tenant)
	}{
		{"volumes that are host paths", hostBoundVolumes},
		{"volumes of other stacks", foreignVolumes},
		{"networks of other stacks", foreignNetworks},
		{"names and labels", foreignNames},
		{"no adoption", noAdoption},
		{"values that act on the host", hostValues},
		{"services of admins", adminsServices},
		{"objects of admins and the registry", adminsObjects},
		{"execs and headers", execsOfOthers},
		{"values for the role read", hiddenValues},
		{"what deploys and the leader trust", trustedInput},
		{"revisions", forgedRevisions},
		{"rights that have shrunk", shrunkRights},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := f.in(t)
			c.run(f, f.tenant("m1", "shop"), f.tenant("m1", "op"))
		})
	}
}

func hostBoundVolumes(f *fleet, shop, op tenant) {
	shop.denied("a template in the volume option o", createQuiet+"--name shop_t --mount",
		"src=shop_h,dst=/h,volume-opt=type=tmpfs,volume-opt=o={{print `bind`}},volume-opt=device=/run/hostonly", "busybox:1")
	op.denied("--host-path-add /run/hostonly", createQuiet+"--name op_h --replicas 0 --mount src=hostvol,dst=/h"+sleeping)

	// Only the worker knows these.
	f.do("w1", hostVolume+"shop_far")
	op.do(createQuiet+onWorker+"--name op_far --mount", "src=shop_{{print `far`}},dst=/h", "busybox:1", "sleep", "1000")
	f.rejected("op_far", "the host path /run/hostonly (the volume shop_far) needs the role admin")
	shop.do(createQuiet + onWorker + "--name shop_far --mount src=shop_far,dst=/h" + sleeping)
	f.do("m1", "service update -d --no-resolve-image --env-add BY=admin shop_far") // the mount is still the shop's
	if labels := f.do("m1", "service inspect shop_far --format {{.Spec.Labels}}"); !strings.Contains(labels, "shop.sock") {
		f.t.Errorf("the service has lost its author: %s", labels)
	}
	f.rejected("shop_far", needsAdmin)

	f.do("m1", "run -d --name tool "+inShop+"-v hostvol:/h"+sleeping)
	shop.denied(needsAdmin, "exec tool cat /h/mark")
	shop.denied(needsAdmin, "cp tool:/h/mark "+f.t.TempDir())
	shop.denied(needsAdmin, "run --rm --volumes-from tool busybox:1 cat /h/mark")
	shop.denied(needsAdmin, "rm -f tool")
	f.do("m1", createQuiet+inShop+onWorker+"--name shop_tool --mount src=shop_far,dst=/h"+sleeping)
	f.running("m1", "shop_tool", 1)
	shop.denied(needsAdmin, "exec shop_tool.1 cat /h/mark")
	f.do("m1", "service rm shop_tool")
}

func foreignVolumes(f *fleet, shop, _ tenant) {
	const cluster = "volume create -d no-such-plugin --type mount --sharing all "
	shop.denied("in the space of the stack", cluster+"bank_pg")
	shop.denied("must begin with that of its stack", createQuiet+"--name shop_pg --replicas 0 --mount src=bank_pg,dst=/d"+sleeping)
	shop.denied("in the space of the stack", "volume create corp_data")
	shop.denied("in the space of the stack", "run --rm -v corp_logs:/d busybox:1 true")

	f.do("w1", "volume create "+inBank+"shop_theirs")
	shop.do(createQuiet + onWorker + "--name shop_theirs --mount src=shop_theirs,dst=/d" + sleeping)
	f.rejected("shop_theirs", "belongs to another part of the swarm")

	shop.do("volume create cv")
	f.do("m1", cluster+inBank+"cv")
	var all struct {
		Volumes []struct {
			Name          string
			ClusterVolume *struct{ Version struct{ Index int } }
		}
	}
	if err := f.call("m1", "GET", "/volumes", nil, &all); err != nil {
		f.t.Fatal(err)
	}
	for _, v := range all.Volumes {
		if v.Name == "cv" && v.ClusterVolume != nil {
			shop.answers(http.StatusNotFound, "PUT", fmt.Sprint("/volumes/cv?version=", v.ClusterVolume.Version.Index), `{"Spec":{"Availability":"drain"}}`)
		}
	}

	f.do("m1", "volume create "+inBank+"-o type=cifs -o device=//files.test/x -o o=username=bank,password=hunter2 share")
	if text := shop.answers(http.StatusForbidden, "POST", "/volumes/create", `{"Name":"share"}`); strings.Contains(text, "hunter2") {
		f.t.Errorf("the options of the bank's volume: %s", text)
	}
	shop.denied("secret bank_s not found", cluster+"--secret k=bank_s shop_cv")
	shop.denied("may not use the group", cluster+"--group bankgroup shop_cv2")
}

// answers sends a request that must be answered with a status, and returns the body.
func (c tenant) answers(status int, method, path, body string) string {
	c.f.t.Helper()
	code, text := c.send(method, path, body)
	if code != status {
		c.f.t.Errorf("%s %s: %d, want %d: %.300s", method, path, code, status, text)
	}
	return text
}

func foreignNetworks(f *fleet, shop, _ tenant) {
	prefix := f.do("m1", "network inspect bank_net --format {{.ID}}")[:6]
	shop.do("network create " + prefix)
	shop.do("create --name joins --network " + prefix + " busybox:1 true")
	shop.do("create --name connects busybox:1 true")
	shop.do("network connect " + prefix + " connects")
	shop.do("network rm " + prefix)
	shop.denied("not found", "start joins")
	shop.denied("not found", "start connects")

	shop.do("network create proxy")
	shop.do("create --name waits --network proxy busybox:1 true")
	shop.do("network rm proxy")
	f.do("m1", "network create "+inBank+"proxy")
	shop.denied("not found", "start waits")
	shop.denied("network bank_later not found", "create --network bank_later busybox:1 true")

	worker := f.tenant("w1", "shop")
	worker.denied("network bank_ov not found", "run --rm --network bank_ov busybox:1 true")
	shop.do("network create -d overlay --attachable shop_ov")
	worker.do("run --rm --network shop_ov busybox:1 true")

	f.do("m1", createQuiet+inShop+"--name shop_guest --replicas 0 --network bank_ov"+sleeping)
	shop.do("service update -d --no-resolve-image --env-add A=b shop_guest")
	shop.denied("may not use the alias", "service update -d --no-resolve-image --hostname bank_cache shop_guest")
	shop.denied("for the id of another network", "network create "+f.do("m1", "network inspect bank_ov --format {{.ID}}"))
	shop.do("network create --config-only settings")
	shop.denied("each node has its own", "network create -d bridge --scope swarm --config-from settings shop_configured")
	shop.denied("may not use the alias", "service update -d --network-rm bank_ov --network-add name=bank_ov,alias=db shop_guest")
}

func foreignNames(f *fleet, shop, _ tenant) {
	red, data := f.tenant("m1", "red"), f.file("x")
	for _, line := range []string{
		"network create corp_default", "network create -d overlay corp_back", "secret create bank_key " + data,
		"config create bank_conf " + data, "config create corp.revision.1 " + data, "create --name bank_web.1 busybox:1",
		createQuiet + "--name bank_db --replicas 0" + sleeping,
	} {
		shop.denied("may not use the name", line)
	}
	shop.do("create --name mine busybox:1")
	shop.denied("may not use the name", "rename mine bank_mine")
	shop.do("secret create db_password " + data)
	red.denied("--stack-add bank", createQuiet+inBank+"--name guest --replicas 0"+sleeping)
	red.denied("--stack-add shop", "create "+inShop+"busybox:1")
	red.denied("may not use the name", "config create --label skep.stack.revision=9 bank.revision.9 "+data)
	shop.denied("--label-add team=red", "volume create --label team=red gift")
	shop.denied("--label-add team=red", createQuiet+"--name shop_gift --replicas 0 --mount src=shop_gift,dst=/g,volume-label=team=red"+sleeping)
	red.denied("may not use the label", createQuiet+"--name posing --replicas 0 --container-label skep.labels.templates=true --container-label",
		`com.docker.stack.namespace={{"bank"}}`, "busybox:1")
	red.do(createQuiet + "--label com.docker.stack.namespace=blog --name blog_web --replicas 0" + sleeping)

	filter := func(service string) string {
		text := shop.answers(http.StatusNotFound, "GET", `/tasks?filters={"service":["`+service+`"]}`, "")
		return strings.ReplaceAll(text, service, "NAME")
	}
	if exists, absent := filter("bank_web"), filter("bank_none"); exists != absent {
		f.t.Errorf("the answers tell which service exists: %s and %s", exists, absent)
	}
}

// noAdoption prepares objects under the names that a later stack uses.
func noAdoption(f *fleet, shop, _ tenant) {
	red := f.tenant("m1", "red")
	deploy := func(text string) result {
		return f.try("m1", "stack deploy -d --resolve-image never -c", f.file("services:\n  app:\n    image: busybox:1\n"+
			"    command: sleep 1000\n    deploy: {placement: {constraints: [node.hostname==m1]}}\n"+text), "mint")
	}
	red.do("network create -d overlay --label com.docker.stack.namespace=mint mint_default")
	if r := deploy(""); r.exit == 0 || !strings.Contains(r.err, "the network mint_default was created by") {
		f.t.Errorf("the deploy has adopted the network: %+v", r)
	}
	f.try("m1", "stack rm mint")
	red.do(createQuiet + "--name mint_app --replicas 0 --label com.docker.stack.namespace=mint" + sleeping)
	if r := deploy(""); r.exit == 0 || !strings.Contains(r.err, "the service mint_app was created by") {
		f.t.Errorf("the deploy has adopted the service: %+v", r)
	}
	f.try("m1", "stack rm mint")
	shop.do("secret create token " + f.file("the shop's"))
	if r := deploy("    secrets: [token]\nsecrets: {token: {external: true}}\n"); r.exit == 0 || !strings.Contains(r.err, "the secret token was created by") {
		f.t.Errorf("the deploy has adopted the secret: %+v", r)
	}
	shop.do("volume create ledger")
	if r := deploy("    volumes: [data:/d]\nvolumes: {data: {name: ledger}}\n"); r.exit != 0 {
		f.t.Fatalf("%+v", r)
	}
	f.rejected("mint_app", "the volume ledger on this node was created by")

	shop.do(createQuiet + "--name front --replicas 0" + sleeping)
	shop.do(createQuiet + "--name shop_canary --replicas 0 --weight front=90" + sleeping)
	shop.do("service rm front")
	f.refused(1, "would take connections", "m1", createQuiet+inBank+"--name front --replicas 0"+sleeping)
}

func hostValues(f *fleet, shop, _ tenant) {
	for _, subnet := range []string{f.ip("m1") + "/24", "198.51.100.0/24", "fd00:1::/64"} {
		shop.denied("--default-address-pool", "network create --ipv6 --subnet "+subnet+" shop_evil")
		shop.denied("--default-address-pool", "network create --config-only -d overlay --subnet "+subnet+" shop_conf")
	}
	shop.do("network create --subnet 172.29.7.0/24 shop_pooled")

	const syslog = "create --log-driver syslog --log-opt syslog-address="
	shop.denied("--host-path-add /run/hostonly/mark", syslog+"tcp+tls://127.0.0.1:6514 --log-opt syslog-tls-ca-cert=/run/hostonly/mark busybox:1")
	shop.denied(needsAdmin, syslog+"tcp://127.0.0.1:7777 busybox:1")
	shop.denied(needsAdmin, syslog+"tcp://[::ffff:127.0.0.1]:7777 busybox:1")
	shop.denied(needsAdmin, createQuiet+"--name shop_log --replicas 0 --log-driver gelf --log-opt gelf-address=udp://localhost:7946"+sleeping)
	shop.do("create --log-driver fluentd --log-opt fluentd-address=localhost:24224 busybox:1")
	f.inside("m1", "echo 127.0.0.1 loopback.test >/run/hosts && mount --bind /run/hosts /etc/hosts")
	shop.denied("leads to the host", "start "+shop.do(syslog+"tcp://loopback.test:7777 busybox:1 true"))
	f.inside("m1", "umount /etc/hosts; truncate -s 5M /run/hostonly/big")
	f.refused(1, "is not a file of at most", "m1", syslog+"tcp+tls://127.0.0.1:6514 --log-opt syslog-tls-ca-cert=/run/hostonly/big busybox:1")

	shop.denied("the mount option rshared", "volume create -o type=tmpfs -o device=tmpfs -o o=rshared shop_shared")
	shop.denied("the mount option sec=krb5", "volume create -o type=nfs -o device=:/x -o o=addr=files.test,sec=krb5 shop_krb")
	shop.denied("the mount option addr=127.0.0.1", "volume create -o type=nfs -o device=:/x -o o=addr=127.0.0.1 shop_local")
	shop.denied("the mount option rbind", "create --tmpfs /x:rbind busybox:1")
	shop.do("run --rm --tmpfs /x:rw,exec,size=1m,mode=1777 busybox:1 true")

	const gpu = createQuiet + "--name shop_gpu --replicas 0 --generic-resource vendor.com/gpu=1" + sleeping
	shop.denied("--device-add vendor.com/gpu", gpu)
	f.do("m1", "access update --device-add vendor.com/gpu "+shop.socket)
	shop.do(gpu)
}

func adminsServices(f *fleet, shop, op tenant) {
	f.do("m1", createQuiet+inShop+"--name shop_priv --replicas 0 --mount type=bind,src=/run/hostonly,dst=/h"+sleeping)
	shop.do("network create -d overlay shop_back")
	for _, change := range []string{
		"--label-add skep.follow=true", "--label-add shepherd.enable=true", "--label-add com.centurylinklabs.watchtower.enable=true",
		"--publish-add 8099:2375", "--network-add shop_back", "--host-add priv.shop.test", "--constraint-add node.role==manager",
		"--log-driver none", "--label-add note=x", "--mount-rm /h",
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

	// What an admin has given a service stays, and is not for the shop to give again.
	f.do("m1", createQuiet+inShop+onWorker+"--name shop_given --mount src=bank_pg,dst=/d --secret bank_s"+sleeping)
	shop.do("service update -q --no-resolve-image --update-monitor 1ms --env-add A=b shop_given")
	shop.do("service update -d --no-resolve-image --mount-rm /d --replicas 0 shop_given")
	shop.denied("must begin with that of its stack", "service update -d --no-resolve-image --mount-add src=bank_pg,dst=/d shop_given")
	// An admin who gives a service more becomes its author.
	f.do("m1", "service update -q --no-resolve-image --update-monitor 1ms --replicas 1 --mount-add src=hostvol,dst=/h shop_given")
	f.says("only-root", "m1", "exec shop_given.1 cat /h/mark")
	f.do("m1", "service rm shop_given")
}

func adminsObjects(f *fleet, _, op tenant) {
	f.do("m1", "registry start")
	f.do("m1", "tag busybox:1 localhost:5000/tool:1")
	f.do("m1", "push -q localhost:5000/tool:1")
	op.denied("writing to the swarm's registry needs the role admin", "registry login")
	op.denied("writing to the swarm's registry needs the role admin", "push localhost:5000/tool:1")
	op.do("pull -q localhost:5000/tool:1")
	for _, line := range []string{
		createQuiet + "--name thief --replicas 0 --secret skep-registry-access" + sleeping,
		createQuiet + "--name thief2 --replicas 0 --secret skep-registry" + sleeping,
		"run --rm -v skep-registry:/r busybox:1 true", "cp skep-registry.1:/run/secrets/registry.pem " + f.t.TempDir(),
		"service update -d --no-resolve-image --image busybox:1 skep-registry", "service rm skep-registry", "secret rm skep-registry-access",
	} {
		op.denied("the role admin", line)
	}
	f.try("m1", "registry stop")
	op.do("volume prune -af")
	op.do("volume inspect skep-registry")
	op.denied(needsAdmin, "volume rm hostvol")

	f.do("m1", "run --name stopped --privileged busybox:1 true")
	op.denied(needsAdmin, "rename stopped other")
	op.denied(needsAdmin, "network disconnect bridge stopped")
	op.do("container prune -f")
	op.do("inspect stopped")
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

func hiddenValues(f *fleet, _, _ tenant) {
	f.do("m1", "run -d --name healthy --health-interval 50ms --health-cmd", "echo token is hunter$((1+1))", "busybox:1", "sleep", "1000")
	f.do("m1", "commit -c", "ENV PASSWORD=hunter2", "healthy", "withenv")
	f.do("m1", "volume create -o type=cifs -o device=//files.test/x -o o=username=bank,password=hunter2 cifs")
	f.do("m1", createQuiet+"--name cifs --replicas 0 --mount src=cifs,dst=/c,volume-opt=type=cifs,volume-opt=o=password=hunter2"+sleeping)
	for _, line := range []string{"inspect healthy", "image inspect withenv", "volume inspect cifs", "service inspect cifs", "system df -v --format json"} {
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
	if f.rejected("shop_private", theirs); got.Load() != nil {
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
	f.refused(1, "is applied with no more rights", "m1", "stack rollback -d cafe 1")

	page := f.page(filepath.Join(f.root, "m1", "skep.sock"))
	if text := page.submit("stacks/cafe/file?revision=1", "stacks/cafe/deploy", "file", forged); !strings.Contains(text, "no more rights") {
		f.t.Errorf("the dashboard deploys the stored file with an admin's rights: %.2000s", text)
	}
	page.submit("stacks/cafe/file?revision=1", "stacks/cafe/deploy", "file", forged, "own", "yes")
	f.says("/run/hostonly", "m1", "service inspect cafe_app")

	// An honest revision keeps its author when an admin goes back to it.
	f.do("m1", "service update -d --no-resolve-image --mount-rm /h --env-add BY=admin cafe_app")
	f.do("m1", "stack rollback -d cafe 2")
	f.says("cafe.sock", "m1", "service inspect cafe_app --format {{.Spec.Labels}}")
	f.says("cafe.sock", "m1", "stack history cafe --format {{.Author}}")

	f.do("m1", createQuiet+"--name cafe_agent --replicas 0 --label com.docker.stack.namespace=cafe --cap-add SYS_ADMIN"+sleeping)
	f.refused(1, "is applied with no more rights", "m1", "stack rollback -d cafe 2")
	f.do("m1", "stack rollback -d --own-rights cafe 2")

	// The revision of a colleague does not lend its author's host names.
	f.do("m1", "access socket --role operate --stack cafe --host-name *.test "+f.tenant("m1", "chef").socket)
	f.do("m1", "service update -d --host-add bank.test bank_web")
	id := f.tenant("m1", "chef").do("config create cafe_chef " + f.file("x"))
	cafe.denied("may not use the host name", createQuiet+"--name cafe_login --replicas 0 --host bank.test/login --label skep.author.revision="+id+sleeping)
}

func shrunkRights(f *fleet, shop, op tenant) {
	f.inside("m1", "mkdir /run/shop")
	f.do("m1", "access update --host-path-add /run/shop "+shop.socket)
	shop.do("run --rm -v /run/shop:/d busybox:1 ln -s /run/hostonly/sub /d/link")
	shop.denied(needsAdmin, "volume create -o type=none -o o=bind -o device=/run/shop/link/.. shop_link")
	shop.do(createQuiet + "--name shop_files --constraint node.hostname==m1 --mount type=bind,src=/run/shop,dst=/s" + sleeping)
	if out := f.try("m1", "doctor").out; strings.Contains(out, "shop_files") {
		f.t.Errorf("doctor names a service that is allowed:\n%s", out)
	}
	op.denied(needsAdmin, "service update -d --publish-add 8098:80 shop_files")
	f.do("m1", "access update --host-path-rm /run/shop "+shop.socket)
	f.do("m1", "service update -q --no-resolve-image --update-monitor 1ms --force shop_files")
	f.running("m1", "shop_files", 1)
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
