//go:build root

package roles

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// rejected waits until a node has refused a task of a service with the words.
func rejected(f *fleet.Fleet, service, words string) {
	f.T.Helper()
	f.Eventually("a task of "+service+" has started or is rejected", func() string {
		for _, t := range f.Tasks("m1", service) {
			if strings.HasPrefix(t.State, "Running") || strings.HasPrefix(t.State, "Rejected") {
				if !strings.Contains(t.Err, words) {
					f.T.Errorf("the task of %s is %s (%s), want the error %q", service, t.State, t.Err, words)
				}
				return ""
			}
		}
		return "not yet"
	})
	f.Do("m1", "service rm "+service)
}

const (
	inBank     = "--label com.docker.stack.namespace=bank "
	inShop     = "--label com.docker.stack.namespace=shop "
	onWorker   = "--constraint node.hostname==w1 "
	sleeping   = " busybox:1 sleep 1000"
	hostVolume = "volume create -o type=none -o o=bind -o device=/run/hostonly "
	needsAdmin = "needs the role admin"
)

// newTenants returns a swarm with the stack bank, a file on each host that no container may see, and limited clients.
func newTenants(t *testing.T, machines ...string) *fleet.Fleet {
	f := fleet.New(t, append([]string{"--daemon-arg=--insecure-registry=0.0.0.0/0"}, machines...)...)
	f.Env = []string{"DOCKER_CONFIG=" + t.TempDir()}
	f.Swarm(machines[:1], machines[1:])
	f.Load("busybox", machines...)
	for _, m := range machines {
		f.Inside(m, "mkdir /run/hostonly && echo only-root >/run/hostonly/mark")
		f.Do(m, hostVolume+"hostvol")
		f.Do(m, "volume create "+inBank+"bank_pg")
		f.Do(m, "access socket --role operate --stack shop "+tenant.Of(f, m, "shop").Socket)
	}
	for name, rights := range map[string]string{"op": "operate", "red": "operate --label team=red", "rd": "read"} {
		f.Do("m1", "access socket --role "+rights+" "+tenant.Of(f, "m1", name).Socket)
	}
	f.Do("m1", "network create "+inBank+"bank_net")
	f.Do("m1", "network create -d overlay --attachable "+inBank+"bank_ov")
	f.Do("m1", "secret create "+inBank+"bank_s", f.File("bank's secret"))
	f.Do("m1", fleet.CreateQuiet+inBank+"--name bank_web --replicas 0 --network bank_ov"+sleeping)
	return f
}

// TestRolesHold tries to reach a host, another stack or an admin's rights as a limited client.
func TestRolesHold(t *testing.T) {
	fleet.ParallelLong(t)
	f := newTenants(t, "m1", "w1")
	for _, c := range []struct {
		name string
		run  func(f *fleet.Fleet, shop, op tenant.Client)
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
		{"rights that have shrunk", shrunkRights},
		{"explanations", explanations},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := f.In(t)
			c.run(f, tenant.Of(f, "m1", "shop"), tenant.Of(f, "m1", "op"))
		})
	}
}

func hostBoundVolumes(f *fleet.Fleet, shop, op tenant.Client) {
	shop.Denied("a template in the volume option o", fleet.CreateQuiet+"--name shop_t --mount",
		"src=shop_h,dst=/h,volume-opt=type=tmpfs,volume-opt=o={{print `bind`}},volume-opt=device=/run/hostonly", "busybox:1")
	op.Denied("--host-path-add /run/hostonly", fleet.CreateQuiet+"--name op_h --replicas 0 --mount src=hostvol,dst=/h"+sleeping)

	// Only the worker knows these.
	f.Do("w1", hostVolume+"shop_far")
	op.Do(fleet.CreateQuiet+onWorker+"--name op_far --mount", "src=shop_{{print `far`}},dst=/h", "busybox:1", "sleep", "1000")
	rejected(f, "op_far", "the host path /run/hostonly (the volume shop_far) needs the role admin")
	shop.Do(fleet.CreateQuiet + onWorker + "--name shop_far --mount src=shop_z,dst=/z --mount src=shop_far,dst=/h" + sleeping)
	op.Do("service update -d --no-resolve-image --label-rm com.docker.stack.namespace shop_far")
	f.CLI = "docker" // it sorts the mounts, which are still the shop's
	f.Do("m1", "service update -d --no-resolve-image --env-add BY=admin --mount-add type=bind,src=/run/lock,dst=/a shop_far")
	f.CLI = "skep"
	if labels := f.Do("m1", "service inspect shop_far --format {{.Spec.Labels}}"); !strings.Contains(labels, "shop.sock") {
		f.T.Errorf("the service has lost its author: %s", labels)
	}
	rejected(f, "shop_far", needsAdmin)

	// A mount keeps the rights of its writer when a wider client becomes the author.
	f.Do("w1", "volume create "+inBank+"shop_lent")
	for name, volume := range map[string]string{"shop_widened": "shop_lent", "shop_capable": "shop_far"} {
		shop.Do(fleet.CreateQuiet+onWorker+"--replicas 0 --name "+name+" --mount", "dst=/h{{printf `%p` .}},src="+volume, "busybox:1", "sleep", "1000")
		op.Do("service update -d --no-resolve-image --env-add BY=op " + name)
	}
	op.Do("service scale -d shop_widened=1")
	rejected(f, "shop_widened", "belongs to another part of the swarm")
	f.Do("m1", "service update -d --no-resolve-image --cap-add SYS_NICE shop_capable")
	f.Do("m1", "service update -d --no-resolve-image --env-add BY=admin --replicas 1 shop_capable")
	rejected(f, "shop_capable", needsAdmin)

	f.Do("m1", "run -d --name tool "+inShop+"-v hostvol:/h"+sleeping)
	shop.Denied(needsAdmin, "exec tool cat /h/mark")
	shop.Denied(needsAdmin, "cp tool:/h/mark "+f.T.TempDir())
	shop.Denied(needsAdmin, "run --rm --volumes-from tool busybox:1 cat /h/mark")
	shop.Denied(needsAdmin, "rm -f tool")
	f.Do("m1", fleet.CreateQuiet+inShop+onWorker+"--name shop_tool --mount src=shop_far,dst=/h"+sleeping)
	f.Running("m1", "shop_tool", 1)
	shop.Denied(needsAdmin, "exec shop_tool.1 cat /h/mark")
	f.Do("m1", "service rm shop_tool")
}

func foreignVolumes(f *fleet.Fleet, shop, op tenant.Client) {
	const cluster = "volume create -d no-such-plugin --type mount --sharing all "
	shop.Denied("in the space of the stack", cluster+"bank_pg")
	shop.Denied("must begin with that of its stack", fleet.CreateQuiet+"--name shop_pg --replicas 0 --mount src=bank_pg,dst=/d"+sleeping)
	shop.Denied("in the space of the stack", "volume create corp_data")
	shop.Denied("in the space of the stack", "run --rm -v corp_logs:/d busybox:1 true")

	f.Do("w1", "volume create "+inBank+"shop_theirs")
	shop.Do(fleet.CreateQuiet + onWorker + "--name shop_theirs --mount src=shop_theirs,dst=/d" + sleeping)
	rejected(f, "shop_theirs", "belongs to another part of the swarm")

	// A wider client's update does not make a gift of the mounts that it keeps.
	red := tenant.Of(f, "m1", "red")
	red.Do(fleet.CreateQuiet + "--replicas 0 --name guess --label com.docker.stack.namespace=far --mount src=far_pg,dst=/d" + sleeping)
	op.Do("service update -d --no-resolve-image --env-add BY=op guess")
	red.Denied("may not use the volume", "service update -d --no-resolve-image --label-rm skep.author --label-rm com.docker.stack.namespace --env-add A=b guess")

	// What an admin lends read-only is neither filled from the client's image nor created as the client's.
	f.Do("m1", "volume create "+inBank+"bank_in")
	shop.Do(fleet.CreateQuiet + "--name shop_borrows --replicas 0 --constraint node.hostname==m1" + sleeping)
	f.Do("m1", "service update -d --no-resolve-image --mount-add src=bank_in,dst=/in,readonly --mount-add src=bank_new,dst=/new,readonly shop_borrows")
	shop.Do("service update -d --no-resolve-image --mount-rm /in --mount-add src=bank_in,dst=/var,readonly --replicas 1 shop_borrows")
	f.Running("m1", "shop_borrows", 1)
	if files := f.Do("m1", "run --rm -v bank_in:/in busybox:1 ls /in"); files != "" {
		f.T.Errorf("the shop's image has written to the bank's volume: %s", files)
	}
	shop.Denied("may not use", "run --rm -v bank_new:/d busybox:1 true")
	f.Do("m1", "service rm shop_borrows guess")

	shop.Do("volume create cv")
	f.Do("m1", cluster+inBank+"cv")
	var all struct {
		Volumes []struct {
			Name          string
			ClusterVolume *struct{ Version struct{ Index int } }
		}
	}
	if err := f.Call("m1", "GET", "/volumes", nil, &all); err != nil {
		f.T.Fatal(err)
	}
	for _, v := range all.Volumes {
		if v.Name == "cv" && v.ClusterVolume != nil {
			shop.Answers(http.StatusNotFound, "PUT", fmt.Sprint("/volumes/cv?version=", v.ClusterVolume.Version.Index), `{"Spec":{"Availability":"drain"}}`)
		}
	}

	f.Do("m1", "volume create "+inBank+"-o type=cifs -o device=//files.test/x -o o=username=bank,password=hunter2 share")
	if text := shop.Answers(http.StatusForbidden, "POST", "/volumes/create", `{"Name":"share"}`); strings.Contains(text, "hunter2") {
		f.T.Errorf("the options of the bank's volume: %s", text)
	}
	shop.Denied("secret bank_s not found", cluster+"--secret k=bank_s shop_cv")
	shop.Denied("may not use the group", cluster+"--group bankgroup shop_cv2")
	shop.Denied("for the id of another", cluster+strings.Repeat("a", 25))
	red.Do(cluster + "--label com.docker.stack.namespace=blog --group blog_g blog_cv")
	shop.Denied("the volume option path", cluster+"-o path=/run/hostonly shop_cv3")
	const access = `{"Name":"shop_cv4","Driver":"no-such-plugin","ClusterVolumeSpec":{"AccessMode":{"MountVolume":%s}}}`
	shop.Answers(http.StatusForbidden, "POST", "/volumes/create", fmt.Sprintf(access, `{"FsType":"proc"}`))
	shop.Answers(http.StatusCreated, "POST", "/volumes/create", fmt.Sprintf(access, `{"FsType":"ext4","MountFlags":["discard"]}`))
	shop.Do(fleet.CreateQuiet + "--name shop_grouped --replicas 0 --mount type=cluster,src=group:shop_g,dst=/d" + sleeping)
	red.Denied("may not use the volume", fleet.CreateQuiet+"--name grouped --replicas 0 --label com.docker.stack.namespace=group:bank "+
		"--mount type=cluster,src=group:bank_g,dst=/d"+sleeping)
}

func foreignNetworks(f *fleet.Fleet, shop, _ tenant.Client) {
	prefix := f.Do("m1", "network inspect bank_net --format {{.ID}}")[:6]
	shop.Do("network create " + prefix)
	shop.Do("create --name joins --network " + prefix + " busybox:1 true")
	shop.Do("create --name connects busybox:1 true")
	shop.Do("network connect " + prefix + " connects")
	shop.Do("network rm " + prefix)
	shop.Denied("not found", "start joins")
	shop.Denied("not found", "start connects")

	shop.Do("network create proxy")
	shop.Do("create --name waits --network proxy busybox:1 true")
	shop.Do("network rm proxy")
	f.Do("m1", "network create "+inBank+"proxy")
	shop.Denied("not found", "start waits")
	shop.Denied("network bank_later not found", "create --network bank_later busybox:1 true")

	// Managers do not know the networks of a worker.
	f.Do("w1", "network create "+inBank+"dbnet")
	shop.Do("network create -d overlay dbnet")
	shop.Do(fleet.CreateQuiet + onWorker + "--name shop_same --network dbnet" + sleeping)
	f.Running("m1", "shop_same", 1)
	f.Do("w1", "run --rm --network dbnet busybox:1 true")
	f.Do("m1", "service rm shop_same")

	worker := tenant.Of(f, "w1", "shop")
	worker.Denied("network bank_ov not found", "run --rm --network bank_ov busybox:1 true")
	shop.Do("network create -d overlay --attachable shop_ov")
	worker.Do("run --rm --network shop_ov busybox:1 true")

	// A worker does not know the overlays that it has no container in.
	f.Do("m1", "network create -d overlay --attachable "+inBank+"backend")
	worker.Do("network create backend")
	worker.Do("network create unique")
	worker.Do("run --rm --network backend busybox:1 true")
	f.Do("w1", "run -d --name joining --network unique busybox:1 sleep 1000")
	f.Refused(125, "is ambiguous", "w1", "run --rm --network backend busybox:1 true")
	f.Refused(1, "is ambiguous", "w1", "network connect backend joining")
	worker.Do("network rm backend")
	f.Do("w1", "network connect backend joining")
	f.Do("m1", "network create -d overlay --attachable --label com.docker.stack.namespace=shop_us shop_us_default")
	worker.Do("network create shop_us_default")
	f.Refused(125, "is ambiguous", "w1", "run --rm --network shop_us_default busybox:1 true")

	// A name would win against the short id of another object.
	for line, id := range map[string]string{
		"create --name %s busybox:1":              f.Do("w1", "ps -q --filter name=joining"),
		"network create %s":                       f.Do("m1", "network ls -q --filter name=bank_net"),
		fleet.CreateQuiet + "--name %s busybox:1": f.Do("m1", fleet.CreateQuiet+inBank+"--name bank_short --replicas 0"+sleeping)[:12],
	} {
		shop.Denied("the id of", fmt.Sprintf(line, id))
	}
	shop.Do("network create notifications")
	shop.Denied(needsAdmin, "network create -d overlay default")

	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_guest --replicas 0 --network bank_ov"+sleeping)
	shop.Do("service update -d --no-resolve-image --env-add A=b shop_guest")
	f.Do("m1", "run -d --name guest --network bank_net "+inShop+"busybox:1 sleep 1000")
	shop.Denied("may not use the alias", "rename guest api.payments.test")
	shop.Denied("the id of another", "network create "+f.Do("m1", "network inspect bank_ov --format {{.ID}}"))
	shop.Do("network create --config-only settings")
	shop.Denied("nodes configure themselves", "network create -d bridge --scope swarm --config-from settings shop_configured")
	shop.Denied("may not use the alias", "service update -d --network-rm bank_ov --network-add name=bank_ov,alias=db shop_guest")
}

func foreignNames(f *fleet.Fleet, shop, _ tenant.Client) {
	red, data := tenant.Of(f, "m1", "red"), f.File("x")
	for _, line := range []string{
		"network create corp_default", "network create -d overlay corp_back", "secret create bank_key " + data,
		"config create bank_conf " + data, "config create corp.revision.1 " + data, "create --name bank_web.1 busybox:1",
		fleet.CreateQuiet + "--name bank_db --replicas 0" + sleeping, fleet.CreateQuiet + "--name BANK_db --replicas 0" + sleeping,
	} {
		shop.Denied("may not use the name", line)
	}
	shop.Do("create --name mine busybox:1")
	shop.Denied("may not use the name", "rename mine bank_mine")
	shop.Do("secret create db_password " + data)
	red.Denied("--stack-add bank", fleet.CreateQuiet+inBank+"--name guest --replicas 0"+sleeping)
	red.Denied("--stack-add shop", "create "+inShop+"busybox:1")
	red.Denied("may not use the name", "config create --label skep.stack.revision=9 bank.revision.9 "+data)
	shop.Denied("--label-add team=red", "volume create --label team=red gift")
	shop.Denied("--label-add team=red", fleet.CreateQuiet+"--name shop_gift --replicas 0 --mount src=shop_gift,dst=/g,volume-label=team=red"+sleeping)
	red.Denied("may not use the label", fleet.CreateQuiet+"--name posing --replicas 0 --container-label skep.labels.templates=true --container-label",
		`com.docker.stack.namespace={{"bank"}}`, "busybox:1")
	red.Do(fleet.CreateQuiet + "--label com.docker.stack.namespace=blog --name blog_web --replicas 0" + sleeping)

	filter := func(service string) string {
		text := shop.Answers(http.StatusNotFound, "GET", `/tasks?filters={"service":["`+service+`"]}`, "")
		return strings.ReplaceAll(text, service, "NAME")
	}
	if exists, absent := filter("bank_web"), filter("bank_none"); exists != absent {
		f.T.Errorf("the answers tell which service exists: %s and %s", exists, absent)
	}
}

// noAdoption prepares objects under the names that a later stack uses.
func noAdoption(f *fleet.Fleet, shop, op tenant.Client) {
	red := tenant.Of(f, "m1", "red")
	deploy := func(text string) fleet.Result {
		return f.Try("m1", "stack deploy -d --resolve-image never -c", f.File("services:\n  app:\n    image: busybox:1\n"+
			"    command: sleep 1000\n    deploy: {placement: {constraints: [node.hostname==m1]}}\n"+text), "mint")
	}
	red.Do("network create -d overlay --label com.docker.stack.namespace=mint mint_default")
	if r := deploy(""); r.Exit == 0 || !strings.Contains(r.Err, "the network mint_default was created by") {
		f.T.Errorf("the deploy has adopted the network: %+v", r)
	}
	f.Try("m1", "stack rm mint")
	red.Do(fleet.CreateQuiet + "--name mint_app --replicas 0 --label com.docker.stack.namespace=mint" + sleeping)
	if r := deploy(""); r.Exit == 0 || !strings.Contains(r.Err, "the service mint_app was created by") {
		f.T.Errorf("the deploy has adopted the service: %+v", r)
	}
	f.Try("m1", "stack rm mint")
	shop.Do("secret create token " + f.File("the shop's"))
	if r := deploy("    secrets: [token]\nsecrets: {token: {external: true}}\n"); r.Exit == 0 || !strings.Contains(r.Err, "the secret token was created by") {
		f.T.Errorf("the deploy has adopted the secret: %+v", r)
	}
	shop.Do("volume create ledger")
	if r := deploy("    volumes: [data:/d]\nvolumes: {data: {name: ledger}}\n"); r.Exit != 0 {
		f.T.Fatalf("%+v", r)
	}
	rejected(f, "mint_app", "the volume ledger on this node was created by")

	red.Do("volume create --label com.docker.stack.namespace=pg pg_data")
	if r := deploy("    volumes: [data:/d]\nvolumes: {data: {name: pg_data}}\n"); r.Exit != 0 {
		f.T.Fatalf("%+v", r)
	}
	rejected(f, "mint_app", "the volume pg_data on this node was created by")

	red.Do("volume create --label com.docker.stack.namespace=late late_db")
	red.Do("network create --label com.docker.stack.namespace=late late_default")
	late := tenant.Of(f, "m1", "late")
	f.Do("m1", "access socket --role operate --stack late "+late.Socket)
	late.Denied("was created by", "create -v late_db:/d busybox:1")
	late.Denied("was created by", "create --network late_default busybox:1")
	f.Do("w1", "access socket --role operate --label team=red "+tenant.Of(f, "w1", "red").Socket)
	tenant.Of(f, "w1", "red").Denied("--stack-add corp", "volume create --label com.docker.stack.namespace=corp corp_z")

	shop.Do(fleet.CreateQuiet + "--name handed --constraint node.hostname==m1" + sleeping)
	f.Running("m1", "handed", 1)
	f.Do("m1", "service update -d --label-add com.docker.stack.namespace=late handed")
	shop.Denied("No such container", "exec "+f.Do("m1", "ps -q --filter name=handed")+" true")
	late.Do("service update -d --no-resolve-image --env-add A=b handed")

	red.Do(fleet.CreateQuiet + "--name relabelled --constraint node.hostname==m1" + sleeping)
	f.Running("m1", "relabelled", 1)
	f.Do("m1", "service update -d --label-rm team --label-add com.docker.stack.namespace=bank relabelled")
	red.Denied("No such container", "exec "+f.Do("m1", "ps -q --filter name=relabelled")+" true")

	shop.Do(fleet.CreateQuiet + onWorker + "--name handed-far" + sleeping)
	task := "handed-far.1." + f.Running("m1", "handed-far", 1)[0].ID
	tenant.Of(f, "w1", "shop").Do("exec " + task + " true")
	f.Do("m1", "service update -d --label-add com.docker.stack.namespace=late handed-far")
	f.Eventually("the former owner cannot enter the task on its worker", func() string {
		if r := tenant.Of(f, "w1", "shop").Try("exec " + task + " true"); !strings.Contains(r.Err, "No such container") {
			return fmt.Sprintf("%+v", r)
		}
		return ""
	})

	shop.Do(fleet.CreateQuiet + "--name front --replicas 0" + sleeping)
	shop.Do(fleet.CreateQuiet + "--name shop_canary --replicas 0 --weight front=90" + sleeping)
	shop.Do("service rm front")
	for _, n := range []string{"1", "2"} { // also the previous spec has another author
		op.Do("service update -d --no-resolve-image --env-add N=" + n + " shop_canary")
	}
	f.Refused(1, "would take connections", "m1", fleet.CreateQuiet+inBank+"--name front --replicas 0"+sleeping)
}

func hostValues(f *fleet.Fleet, shop, op tenant.Client) {
	f.Do("m1", "network create --config-only --subnet 198.51.100.0/24 lan")
	op.Denied("--default-address-pool", "network create --config-from lan bridged")
	shop.Answers(http.StatusForbidden, "POST", "/containers/create", `{"Image": "busybox:1", "HostConfig": {"ReadonlyPaths":
		["/sys/devices/system/cpu/cpu0/thermal_throttle", "/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"]}}`)
	// The paths that are masked by default can be links in a volume.
	shop.Do("run --rm -v shop_sys:/v busybox:1 sh -c", "mkdir -p /v/devices/virtual /v/fs/cgroup; ln -s / /v/firmware; ln -s /proc /v/devices/virtual/powercap")
	shop.Try("run -d --name linked_sys -v shop_sys:/sys busybox:1 sleep 1000")
	if r := shop.Try("exec linked_sys sh -c", "echo 63 >/proc/sys/net/ipv4/ip_default_ttl"); r.Exit == 0 {
		f.T.Error("/proc/sys is writable")
	}
	shop.Denied("the sysctl", "create --sysctl net.netfilter.nf_hooks_lwtunnel=0 busybox:1")
	shop.Denied("the sysctl", fleet.CreateQuiet+"--name shop_tuned --replicas 0 --sysctl net.nf_conntrack_max=1"+sleeping)
	shop.Do("create --sysctl net.core.somaxconn=1024 busybox:1")
	shop.Denied("publishing the port 2377", fleet.CreateQuiet+"--name shop_raft --replicas 0 -p 2377:80"+sleeping)
	shop.Denied("publishing at the address", "create -p [ff05::1]:5515:5515/udp busybox:1")
	shop.Denied("publishing at the address", "network create -o com.docker.network.bridge.host_binding_ipv4=239.1.1.1 shop_group")
	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_git --replicas 0 -p 22:22 --label skep.publish.address=192.0.2.1"+sleeping)
	shop.Do("service update -d --no-resolve-image --env-add A=b shop_git")
	for _, wider := range []string{"--label-rm skep.publish.address", "--publish-add 22:22/udp"} {
		shop.Denied("publishing the port 22", "service update -d --no-resolve-image "+wider+" shop_git")
	}
	shop.Denied("publishing the port 7946", "create -p 7940-7950:80/udp busybox:1")
	f.Do("m1", "run -d --name annotated --annotation a=b busybox:1 sleep 1000")
	op.Denied(needsAdmin, "exec annotated true")
	op.Do("create --name renamed busybox:1")
	op.Denied("looks like the id of", "rename renamed "+strings.Repeat("a", 64))
	shop.Denied("which is no device", "create --device-read-bps /dev/../run/hostonly/mark:1mb busybox:1")

	for _, subnet := range []string{f.IP("m1") + "/24", "198.51.100.0/24", "fd00:1::/64"} {
		shop.Denied("--default-address-pool", "network create --ipv6 --subnet "+subnet+" shop_evil")
		shop.Denied("--default-address-pool", "network create --config-only -d overlay --subnet "+subnet+" shop_conf")
	}
	shop.Do("network create --subnet 172.29.7.0/24 shop_pooled")

	const syslog = "create --log-driver syslog --log-opt syslog-address="
	shop.Denied("--host-path-add /run/hostonly/mark", syslog+"tcp+tls://127.0.0.1:6514 --log-opt syslog-tls-ca-cert=/run/hostonly/mark busybox:1")
	shop.Denied(needsAdmin, syslog+"tcp://127.0.0.1:7777 busybox:1")
	shop.Denied(needsAdmin, syslog+"tcp://[::ffff:127.0.0.1]:7777 busybox:1")
	shop.Denied(needsAdmin, fleet.CreateQuiet+"--name shop_log --replicas 0 --log-driver gelf --log-opt gelf-address=udp://localhost:7946"+sleeping)
	shop.Do("create --log-driver fluentd --log-opt fluentd-address=localhost:24224 busybox:1")
	f.Inside("m1", "echo 127.0.0.1 loopback.test >/run/hosts && mount --bind /run/hosts /etc/hosts")
	shop.Denied("leads to the host", "start "+shop.Do(syslog+"tcp://loopback.test:7777 busybox:1 true"))
	f.Do("m1", "network create --internal "+inBank+"bank_closed")
	f.Do("m1", fleet.CreateQuiet+inBank+"--name bank_open --constraint node.hostname==m1 -p 8123:80"+sleeping)
	for _, c := range []string{
		f.Do("m1", "run -d "+inBank+"busybox:1 sleep 1000"), f.Do("m1", "run -d --network bank_closed "+inBank+"busybox:1 sleep 1000"),
		f.Container(f.Running("m1", "bank_open", 1)[0]), // in the ingress network and on the gateway bridge
	} {
		for addr := range strings.FieldsSeq(f.Do("m1", "exec "+c+" sh -c", `ip -o -4 addr | awk '$2 != "lo" {sub("/.*", "", $4); print $4}'`)) {
			shop.Denied("leads to a container", "start "+shop.Do(syslog+"udp://"+addr+":6379 busybox:1 true"))
		}
	}
	shop.Denied("publishing at the address", "create -p 127.128.0.8:9000:80 busybox:1")
	shop.Denied("publishing at the address", fleet.CreateQuiet+"--name shop_inner --replicas 0 -p 9000:80 --label skep.publish.address=127.128.0.8"+sleeping)
	f.Inside("m1", "umount /etc/hosts; truncate -s 5M /run/hostonly/big")
	f.Refused(1, "is not a file of at most", "m1", syslog+"tcp+tls://127.0.0.1:6514 --log-opt syslog-tls-ca-cert=/run/hostonly/big busybox:1")

	shop.Denied("the mount option rshared", "volume create -o type=tmpfs -o device=tmpfs -o o=rshared shop_shared")
	shop.Denied("the mount option sec=krb5", "volume create -o type=nfs -o device=:/x -o o=addr=files.test,sec=krb5 shop_krb")
	shop.Denied("the mount option addr=127.0.0.1", "volume create -o type=nfs -o device=:/x -o o=addr=127.0.0.1 shop_local")
	shop.Answers(http.StatusForbidden, "POST", "/containers/create",
		`{"Image":"busybox:1","HostConfig":{"MaskedPaths":["/proc/kcore","/proc/keys","/proc/timer_list","/sys/firmware"]}}`)
	const readonly = `{"Image":"busybox:1","HostConfig":{"ReadonlyPaths":[%s"/proc/sys","/proc/bus","/proc/fs","/proc/irq","/proc/sysrq-trigger"]}}`
	shop.Answers(http.StatusForbidden, "POST", "/containers/create", fmt.Sprintf(readonly, `"/",`))
	shop.Answers(http.StatusCreated, "POST", "/containers/create", fmt.Sprintf(readonly, ""))
	shop.Denied("the mount option rbind", "create --tmpfs /x:rbind busybox:1")
	shop.Denied("the mount option tmpcopyup", "create --tmpfs /x:tmpcopyup busybox:1")
	f.Do("m1", fleet.CreateQuiet+inBank+"--name bank_direct --replicas 0 -p mode=host,published=9001,target=80"+sleeping)
	shop.Denied("has in host mode", fleet.CreateQuiet+"--name shop_queued --replicas 0 -p mode=host,published=9001,target=80"+sleeping)
	shop.Do(fleet.CreateQuiet + "--name shop_direct --replicas 0 -p mode=host,published=9001,target=80,protocol=udp" + sleeping)
	shop.Do("run --rm --tmpfs /x:rw,exec,size=1m,mode=1777 busybox:1 true")

	const gpu = fleet.CreateQuiet + "--name shop_gpu --replicas 0 --generic-resource vendor.com/gpu=1" + sleeping
	shop.Denied("--device-add vendor.com/gpu", gpu)
	f.Do("m1", "access update --device-add vendor.com/gpu "+shop.Socket)
	shop.Do(gpu)
	f.Do("m1", "access socket --role operate --device vendor.com/fpga "+tenant.Of(f, "m1", "lab").Socket)
	f.Prints("m1", "access ls", "vendor.com/fpga")
}
