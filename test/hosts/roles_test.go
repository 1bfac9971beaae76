package hosts

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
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
		{"local networks and links", localNetworks},
		{"names in common networks", namesInCommonNetworks},
		{"names and labels", foreignNames},
		{"no adoption", noAdoption},
		{"values that act on the host", hostValues},
		{"services of admins", adminsServices},
		{"volumes that an admin lends", borrowedVolumes},
		{"connections that an admin lends", lentConnections},
		{"a former owner", formerOwner},
		{"objects of admins and the registry", adminsObjects},
		{"execs and headers", execsOfOthers},
		{"values for the role read", hiddenValues},
		{"what deploys and the leader trust", trustedInput},
		{"revisions", forgedRevisions},
		{"specs behind a hook", specsBehindHooks},
		{"rights that have shrunk", shrunkRights},
		{"explanations", explanations},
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
	shop.do(createQuiet + onWorker + "--name shop_far --mount src=shop_z,dst=/z --mount src=shop_far,dst=/h" + sleeping)
	op.do("service update -d --no-resolve-image --label-rm com.docker.stack.namespace shop_far")
	f.cli = "docker" // it sorts the mounts, which are still the shop's
	f.do("m1", "service update -d --no-resolve-image --env-add BY=admin --mount-add type=bind,src=/run/lock,dst=/a shop_far")
	f.cli = "skep"
	if labels := f.do("m1", "service inspect shop_far --format {{.Spec.Labels}}"); !strings.Contains(labels, "shop.sock") {
		f.t.Errorf("the service has lost its author: %s", labels)
	}
	f.rejected("shop_far", needsAdmin)

	// A mount keeps the rights of its writer when a wider client becomes the author.
	f.do("w1", "volume create "+inBank+"shop_lent")
	for name, volume := range map[string]string{"shop_widened": "shop_lent", "shop_capable": "shop_far"} {
		shop.do(createQuiet+onWorker+"--replicas 0 --name "+name+" --mount", "dst=/h{{printf `%p` .}},src="+volume, "busybox:1", "sleep", "1000")
		op.do("service update -d --no-resolve-image --env-add BY=op " + name)
	}
	op.do("service scale -d shop_widened=1")
	f.rejected("shop_widened", "belongs to another part of the swarm")
	f.do("m1", "service update -d --no-resolve-image --cap-add SYS_NICE shop_capable")
	f.do("m1", "service update -d --no-resolve-image --env-add BY=admin --replicas 1 shop_capable")
	f.rejected("shop_capable", needsAdmin)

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

func foreignVolumes(f *fleet, shop, op tenant) {
	const cluster = "volume create -d no-such-plugin --type mount --sharing all "
	shop.denied("in the space of the stack", cluster+"bank_pg")
	shop.denied("must begin with that of its stack", createQuiet+"--name shop_pg --replicas 0 --mount src=bank_pg,dst=/d"+sleeping)
	shop.denied("in the space of the stack", "volume create corp_data")
	shop.denied("in the space of the stack", "run --rm -v corp_logs:/d busybox:1 true")

	f.do("w1", "volume create "+inBank+"shop_theirs")
	shop.do(createQuiet + onWorker + "--name shop_theirs --mount src=shop_theirs,dst=/d" + sleeping)
	f.rejected("shop_theirs", "belongs to another part of the swarm")

	// A wider client's update does not make a gift of the mounts that it keeps.
	red := f.tenant("m1", "red")
	red.do(createQuiet + "--replicas 0 --name guess --label com.docker.stack.namespace=far --mount src=far_pg,dst=/d" + sleeping)
	op.do("service update -d --no-resolve-image --env-add BY=op guess")
	red.denied("may not use the volume", "service update -d --no-resolve-image --label-rm skep.author --label-rm com.docker.stack.namespace --env-add A=b guess")

	// What an admin lends read-only is neither filled from the client's image nor created as the client's.
	f.do("m1", "volume create "+inBank+"bank_in")
	shop.do(createQuiet + "--name shop_borrows --replicas 0 --constraint node.hostname==m1" + sleeping)
	f.do("m1", "service update -d --no-resolve-image --mount-add src=bank_in,dst=/in,readonly --mount-add src=bank_new,dst=/new,readonly shop_borrows")
	shop.do("service update -d --no-resolve-image --mount-rm /in --mount-add src=bank_in,dst=/var,readonly --replicas 1 shop_borrows")
	f.running("m1", "shop_borrows", 1)
	if files := f.do("m1", "run --rm -v bank_in:/in busybox:1 ls /in"); files != "" {
		f.t.Errorf("the shop's image has written to the bank's volume: %s", files)
	}
	shop.denied("may not use", "run --rm -v bank_new:/d busybox:1 true")
	f.do("m1", "service rm shop_borrows guess")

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
	shop.denied("for the id of another", cluster+strings.Repeat("a", 25))
	red.do(cluster + "--label com.docker.stack.namespace=blog --group blog_g blog_cv")
	shop.denied("the volume option path", cluster+"-o path=/run/hostonly shop_cv3")
	const access = `{"Name":"shop_cv4","Driver":"no-such-plugin","ClusterVolumeSpec":{"AccessMode":{"MountVolume":%s}}}`
	shop.answers(http.StatusForbidden, "POST", "/volumes/create", fmt.Sprintf(access, `{"FsType":"proc"}`))
	shop.answers(http.StatusCreated, "POST", "/volumes/create", fmt.Sprintf(access, `{"FsType":"ext4","MountFlags":["discard"]}`))
	shop.do(createQuiet + "--name shop_grouped --replicas 0 --mount type=cluster,src=group:shop_g,dst=/d" + sleeping)
	red.denied("may not use the volume", createQuiet+"--name grouped --replicas 0 --label com.docker.stack.namespace=group:bank "+
		"--mount type=cluster,src=group:bank_g,dst=/d"+sleeping)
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

	// Managers do not know the networks of a worker.
	f.do("w1", "network create "+inBank+"dbnet")
	shop.do("network create -d overlay dbnet")
	shop.do(createQuiet + onWorker + "--name shop_same --network dbnet" + sleeping)
	f.running("m1", "shop_same", 1)
	f.do("w1", "run --rm --network dbnet busybox:1 true")
	f.do("m1", "service rm shop_same")

	worker := f.tenant("w1", "shop")
	worker.denied("network bank_ov not found", "run --rm --network bank_ov busybox:1 true")
	shop.do("network create -d overlay --attachable shop_ov")
	worker.do("run --rm --network shop_ov busybox:1 true")

	// A worker does not know the overlays that it has no container in.
	f.do("m1", "network create -d overlay --attachable "+inBank+"backend")
	worker.do("network create backend")
	worker.do("network create unique")
	worker.do("run --rm --network backend busybox:1 true")
	f.do("w1", "run -d --name joining --network unique busybox:1 sleep 1000")
	f.refused(125, "is ambiguous", "w1", "run --rm --network backend busybox:1 true")
	f.refused(1, "is ambiguous", "w1", "network connect backend joining")
	worker.do("network rm backend")
	f.do("w1", "network connect backend joining")
	f.do("m1", "network create -d overlay --attachable --label com.docker.stack.namespace=shop_us shop_us_default")
	worker.do("network create shop_us_default")
	f.refused(125, "is ambiguous", "w1", "run --rm --network shop_us_default busybox:1 true")

	// A name would win against the short id of another object.
	for line, id := range map[string]string{
		"create --name %s busybox:1":        f.do("w1", "ps -q --filter name=joining"),
		"network create %s":                 f.do("m1", "network ls -q --filter name=bank_net"),
		createQuiet + "--name %s busybox:1": f.do("m1", createQuiet+inBank+"--name bank_short --replicas 0"+sleeping)[:12],
	} {
		shop.denied("the id of", fmt.Sprintf(line, id))
	}
	shop.do("network create notifications")
	shop.denied(needsAdmin, "network create -d overlay default")

	f.do("m1", createQuiet+inShop+"--name shop_guest --replicas 0 --network bank_ov"+sleeping)
	shop.do("service update -d --no-resolve-image --env-add A=b shop_guest")
	f.do("m1", "run -d --name guest --network bank_net "+inShop+"busybox:1 sleep 1000")
	shop.denied("may not use the alias", "rename guest api.payments.test")
	shop.denied("the id of another", "network create "+f.do("m1", "network inspect bank_ov --format {{.ID}}"))
	shop.do("network create --config-only settings")
	shop.denied("nodes configure themselves", "network create -d bridge --scope swarm --config-from settings shop_configured")
	shop.denied("may not use the alias", "service update -d --network-rm bank_ov --network-add name=bank_ov,alias=db shop_guest")
}

func foreignNames(f *fleet, shop, _ tenant) {
	red, data := f.tenant("m1", "red"), f.file("x")
	for _, line := range []string{
		"network create corp_default", "network create -d overlay corp_back", "secret create bank_key " + data,
		"config create bank_conf " + data, "config create corp.revision.1 " + data, "create --name bank_web.1 busybox:1",
		createQuiet + "--name bank_db --replicas 0" + sleeping, createQuiet + "--name BANK_db --replicas 0" + sleeping,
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
func noAdoption(f *fleet, shop, op tenant) {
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

	red.do("volume create --label com.docker.stack.namespace=pg pg_data")
	if r := deploy("    volumes: [data:/d]\nvolumes: {data: {name: pg_data}}\n"); r.exit != 0 {
		f.t.Fatalf("%+v", r)
	}
	f.rejected("mint_app", "the volume pg_data on this node was created by")

	red.do("volume create --label com.docker.stack.namespace=late late_db")
	red.do("network create --label com.docker.stack.namespace=late late_default")
	late := f.tenant("m1", "late")
	f.do("m1", "access socket --role operate --stack late "+late.socket)
	late.denied("was created by", "create -v late_db:/d busybox:1")
	late.denied("was created by", "create --network late_default busybox:1")
	f.do("w1", "access socket --role operate --label team=red "+f.tenant("w1", "red").socket)
	f.tenant("w1", "red").denied("--stack-add corp", "volume create --label com.docker.stack.namespace=corp corp_z")

	shop.do(createQuiet + "--name handed --constraint node.hostname==m1" + sleeping)
	f.running("m1", "handed", 1)
	f.do("m1", "service update -d --label-add com.docker.stack.namespace=late handed")
	shop.denied("No such container", "exec "+f.do("m1", "ps -q --filter name=handed")+" true")
	late.do("service update -d --no-resolve-image --env-add A=b handed")

	red.do(createQuiet + "--name relabelled --constraint node.hostname==m1" + sleeping)
	f.running("m1", "relabelled", 1)
	f.do("m1", "service update -d --label-rm team --label-add com.docker.stack.namespace=bank relabelled")
	red.denied("No such container", "exec "+f.do("m1", "ps -q --filter name=relabelled")+" true")

	shop.do(createQuiet + onWorker + "--name handed-far" + sleeping)
	task := "handed-far.1." + f.running("m1", "handed-far", 1)[0].id
	f.tenant("w1", "shop").do("exec " + task + " true")
	f.do("m1", "service update -d --label-add com.docker.stack.namespace=late handed-far")
	f.eventually("the former owner cannot enter the task on its worker", func() string {
		if r := f.tenant("w1", "shop").try("exec " + task + " true"); !strings.Contains(r.err, "No such container") {
			return fmt.Sprintf("%+v", r)
		}
		return ""
	})

	shop.do(createQuiet + "--name front --replicas 0" + sleeping)
	shop.do(createQuiet + "--name shop_canary --replicas 0 --weight front=90" + sleeping)
	shop.do("service rm front")
	for _, n := range []string{"1", "2"} { // also the previous spec has another author
		op.do("service update -d --no-resolve-image --env-add N=" + n + " shop_canary")
	}
	f.refused(1, "would take connections", "m1", createQuiet+inBank+"--name front --replicas 0"+sleeping)
}

func hostValues(f *fleet, shop, op tenant) {
	f.do("m1", "network create --config-only --subnet 198.51.100.0/24 lan")
	op.denied("--default-address-pool", "network create --config-from lan bridged")
	shop.answers(http.StatusForbidden, "POST", "/containers/create", `{"Image": "busybox:1", "HostConfig": {"ReadonlyPaths":
		["/sys/devices/system/cpu/cpu0/thermal_throttle", "/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"]}}`)
	// The paths that are masked by default can be links in a volume.
	shop.do("run --rm -v shop_sys:/v busybox:1 sh -c", "mkdir -p /v/devices/virtual /v/fs/cgroup; ln -s / /v/firmware; ln -s /proc /v/devices/virtual/powercap")
	shop.try("run -d --name linked_sys -v shop_sys:/sys busybox:1 sleep 1000")
	if r := shop.try("exec linked_sys sh -c", "echo 63 >/proc/sys/net/ipv4/ip_default_ttl"); r.exit == 0 {
		f.t.Error("/proc/sys is writable")
	}
	shop.denied("the sysctl", "create --sysctl net.netfilter.nf_hooks_lwtunnel=0 busybox:1")
	shop.denied("the sysctl", createQuiet+"--name shop_tuned --replicas 0 --sysctl net.nf_conntrack_max=1"+sleeping)
	shop.do("create --sysctl net.core.somaxconn=1024 busybox:1")
	shop.denied("publishing the port 2377", createQuiet+"--name shop_raft --replicas 0 -p 2377:80"+sleeping)
	shop.denied("publishing at the address", "create -p [ff05::1]:5515:5515/udp busybox:1")
	shop.denied("publishing at the address", "network create -o com.docker.network.bridge.host_binding_ipv4=239.1.1.1 shop_group")
	f.do("m1", createQuiet+inShop+"--name shop_git --replicas 0 -p 22:22 --label skep.publish.address=192.0.2.1"+sleeping)
	shop.do("service update -d --no-resolve-image --env-add A=b shop_git")
	for _, wider := range []string{"--label-rm skep.publish.address", "--publish-add 22:22/udp"} {
		shop.denied("publishing the port 22", "service update -d --no-resolve-image "+wider+" shop_git")
	}
	shop.denied("publishing the port 7946", "create -p 7940-7950:80/udp busybox:1")
	f.do("m1", "run -d --name annotated --annotation a=b busybox:1 sleep 1000")
	op.denied(needsAdmin, "exec annotated true")
	op.do("create --name renamed busybox:1")
	op.denied("looks like the id of", "rename renamed "+strings.Repeat("a", 64))
	shop.denied("which is no device", "create --device-read-bps /dev/../run/hostonly/mark:1mb busybox:1")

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
	f.do("m1", "network create --internal "+inBank+"bank_closed")
	f.do("m1", createQuiet+inBank+"--name bank_open --constraint node.hostname==m1 -p 8123:80"+sleeping)
	for _, c := range []string{
		f.do("m1", "run -d "+inBank+"busybox:1 sleep 1000"), f.do("m1", "run -d --network bank_closed "+inBank+"busybox:1 sleep 1000"),
		f.container(f.running("m1", "bank_open", 1)[0]), // in the ingress network and on the gateway bridge
	} {
		for addr := range strings.FieldsSeq(f.do("m1", "exec "+c+" sh -c", `ip -o -4 addr | awk '$2 != "lo" {sub("/.*", "", $4); print $4}'`)) {
			shop.denied("leads to a container", "start "+shop.do(syslog+"udp://"+addr+":6379 busybox:1 true"))
		}
	}
	shop.denied("publishing at the address", "create -p 127.128.0.8:9000:80 busybox:1")
	shop.denied("publishing at the address", createQuiet+"--name shop_inner --replicas 0 -p 9000:80 --label skep.publish.address=127.128.0.8"+sleeping)
	f.inside("m1", "umount /etc/hosts; truncate -s 5M /run/hostonly/big")
	f.refused(1, "is not a file of at most", "m1", syslog+"tcp+tls://127.0.0.1:6514 --log-opt syslog-tls-ca-cert=/run/hostonly/big busybox:1")

	shop.denied("the mount option rshared", "volume create -o type=tmpfs -o device=tmpfs -o o=rshared shop_shared")
	shop.denied("the mount option sec=krb5", "volume create -o type=nfs -o device=:/x -o o=addr=files.test,sec=krb5 shop_krb")
	shop.denied("the mount option addr=127.0.0.1", "volume create -o type=nfs -o device=:/x -o o=addr=127.0.0.1 shop_local")
	shop.answers(http.StatusForbidden, "POST", "/containers/create",
		`{"Image":"busybox:1","HostConfig":{"MaskedPaths":["/proc/kcore","/proc/keys","/proc/timer_list","/sys/firmware"]}}`)
	const readonly = `{"Image":"busybox:1","HostConfig":{"ReadonlyPaths":[%s"/proc/sys","/proc/bus","/proc/fs","/proc/irq","/proc/sysrq-trigger"]}}`
	shop.answers(http.StatusForbidden, "POST", "/containers/create", fmt.Sprintf(readonly, `"/",`))
	shop.answers(http.StatusCreated, "POST", "/containers/create", fmt.Sprintf(readonly, ""))
	shop.denied("the mount option rbind", "create --tmpfs /x:rbind busybox:1")
	shop.denied("the mount option tmpcopyup", "create --tmpfs /x:tmpcopyup busybox:1")
	f.do("m1", createQuiet+inBank+"--name bank_direct --replicas 0 -p mode=host,published=9001,target=80"+sleeping)
	shop.denied("has in host mode", createQuiet+"--name shop_queued --replicas 0 -p mode=host,published=9001,target=80"+sleeping)
	shop.do(createQuiet + "--name shop_direct --replicas 0 -p mode=host,published=9001,target=80,protocol=udp" + sleeping)
	shop.do("run --rm --tmpfs /x:rw,exec,size=1m,mode=1777 busybox:1 true")

	const gpu = createQuiet + "--name shop_gpu --replicas 0 --generic-resource vendor.com/gpu=1" + sleeping
	shop.denied("--device-add vendor.com/gpu", gpu)
	f.do("m1", "access update --device-add vendor.com/gpu "+shop.socket)
	shop.do(gpu)
	f.do("m1", "access socket --role operate --device vendor.com/fpga "+f.tenant("m1", "lab").socket)
	f.prints("m1", "access ls", "vendor.com/fpga")
}
