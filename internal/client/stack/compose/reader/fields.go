package reader

import (
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/tree"
)

// Treatment says what a deploy does with a field.
type Treatment string

// The treatments of fields.
const (
	Honoured   Treatment = "honoured"
	Translated Treatment = "translated"
	Harmless   Treatment = "harmless"
	Ignored    Treatment = "ignored"
	Refused    Treatment = "refused"
)

// Fields is a row of the table of fields. The reference is generated from that table.
type Fields struct {
	Treatment Treatment
	Of        string // the section whose objects have the fields, or "" for the top of the file
	patterns  string // paths in such an object; a.{b,c} stands for a.b and a.c
	// Effect is for the reference. For ignored fields it is also the consequence that the warning names.
	Effect string
}

// FieldTable returns what a deploy does with each field. A field that it lacks is ignored with a warning, so new fields
// of the Compose specification are reported too.
func FieldTable() []Fields { return slices.Clone(fieldTable) }

var fieldTable = []Fields{
	{Honoured, "", "name include", ""},
	{Honoured, "services", `cap_add cap_drop command entrypoint dns dns_opt dns_search extends.* extra_hosts.* group_add image init
		label_file oom_score_adj profiles read_only scale stdin_open stop_grace_period stop_signal sysctls.* tty user working_dir
		cpus mem_limit mem_reservation memswap_limit pids_limit shm_size logging.{driver,options.*} ulimits.*.{hard,soft,single}
		configs.*.{source,target,uid,gid,mode} secrets.*.{source,target,uid,gid,mode}`, ""},
	{Honoured, "services", `build.{context,dockerfile,dockerfile_inline,target,args.*,labels.*,additional_contexts.*,extra_hosts.*}
		build.{network,shm_size,ssh.*,tags,platforms,cache_from,cache_to,no_cache,no_cache_filter,pull,provenance,sbom}
		build.secrets.*.{source,target} build.ulimits.*.{hard,soft,single}`,
		"[Built on the swarm](../apps/deploy.md#builds), without `privileged`, `entitlements`, `isolation` and contexts of the form `service:NAME`"},
	{Honoured, "services", "container_name hostname links",
		"The names resolve on all nodes. The name of a link resolves for all services in its target's networks"},
	{Honoured, "services", "depends_on.*.{condition,required,restart}", "Except for undefined services and those without replicas"},
	{Honoured, "services", `deploy.{endpoint_mode,labels.*,mode,replicas} deploy.restart_policy.{condition,delay,max_attempts,window}
		deploy.placement.{constraints,max_replicas_per_node,preferences.*.spread} deploy.resources.limits.{cpus,memory,pids}
		deploy.resources.reservations.{cpus,memory} deploy.resources.reservations.generic_resources.*.discrete_resource_spec.{kind,value}
		deploy.rollback_config.{delay,failure_action,max_failure_ratio,monitor,order,parallelism}
		deploy.update_config.{delay,failure_action,max_failure_ratio,monitor,order,parallelism}`,
		"`deploy.labels` are the labels of the service, among them most of [skep's](labels.md)"},
	{Honoured, "services", "env_file env_file.*.{path,required,format}", "Variables are expanded, except in single quotes or with `format: raw`"},
	{Honoured, "services", "environment.*",
		"`{{ … }}` stays text, unless it names `.Service`, `.Node` or `.Task` and is no stored value"},
	{Honoured, "services", "healthcheck.{disable,interval,retries,start_interval,start_period,test,timeout}",
		"An unhealthy task is replaced, so a slow start needs `start_period`, unless the service has data"},
	{Honoured, "services", "labels.*", "The labels of the containers"},
	{Honoured, "services", "networks.*.{aliases,driver_opts.*,use_service_name_alias,ipv4_address,ipv6_address}",
		"A fixed address is the service's virtual IP (`skep.ip`)"},
	{Honoured, "services", "ports.*.{mode,name,protocol,published,target,app_protocol,host_ip}",
		"Published on every node. `host_ip` sets `skep.publish.address`, and `[::1]` becomes 127.0.0.1. A range for one target is " +
			"published completely. A later file replaces the port of an earlier one"},
	{Honoured, "services", "security_opt", "`no-new-privileges`, `seccomp`, `label` and `apparmor:unconfined`"},
	{Honoured, "services", "tmpfs", "With `size`, `mode`, `ro` and `exec`"},
	{Honoured, "services", "volumes_from", "The named volumes and paths that the file lists for the other service, but not its anonymous volumes"},
	{Honoured, "networks", `attachable enable_ipv4 enable_ipv6 external internal labels.* name
		ipam.{driver,options.*} ipam.config.*.{gateway,ip_range,subnet,aux_addresses.*}`, ""},
	{Honoured, "volumes", "driver driver_opts.* external labels.* name",
		"An external volume that no node has causes a warning, or an error with `--strict`"},
	{Honoured, "secrets", "driver driver_opts.* environment external file labels.* name template_driver x-#value x-command",
		"`x-command` [prints the secret](../apps/compose.md#secrets-from-a-command)"},
	{Honoured, "configs", "content environment external file labels.* name template_driver", ""},

	{Translated, "services", `volumes.*.{type,source,target,read_only,consistency,image.subpath,tmpfs.mode,tmpfs.size}
		volumes.*.bind.{create_host_path,propagation,selinux} volumes.*.volume.{labels.*,nocopy,subpath}`,
		"[Paths of the project](#mounted-paths) are uploaded or become volumes. `:z` and `:Z` relabel nothing"},
	{Translated, "services", "restart", "The restart policy, if `deploy` has none. See [Services that end](#services-that-end)"},
	{Translated, "services", "network_mode", "`none` and `host` work; with `host`, `ports` only keep two tasks off one node. `bridge` is " +
		"the stack's default network. `service:NAME` and `container:NAME` are ignored"},
	{Translated, "services", "privileged devices.*.{source,target,permissions} pid ipc uts",
		"They work for admins if all nodes that can run the service [allow them](labels.md) with `skep.allow`, and are ignored " +
			"otherwise. Only the host's namespaces can be shared"},
	{Translated, "networks", "driver driver_opts.*", "A `bridge` becomes an [overlay network](../operate/networks.md#overlay-networks), " +
		"without the bridge's options. The drivers of one host, such as `macvlan`, are refused"},

	{Harmless, "", "version", ""},
	{Harmless, "services", "annotations attach develop expose isolation networks.*.priority", ""},
	{Harmless, "services", "platform pull_policy pull_refresh_after",
		"`platform` and `pull_policy: build` apply to builds, and `always` lets a deploy update the image of a database. " +
			"Otherwise nodes pull what `--resolve-image` pins, for their own platform"},

	{Ignored, "services", "gpus deploy.resources.reservations.devices", "its tasks get no GPU; the label skep.devices gives them one"},
	{Ignored, "services", "device_cgroup_rules", "its tasks cannot open these devices"},
	{Ignored, "services", `blkio_config cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpuset
		mem_swappiness oom_kill_disable storage_opt`, "its tasks have only the limits of cpus, mem_limit and deploy.resources"},
	{Ignored, "services", "pre_start post_start pre_stop", "the command does not run"},
	{Ignored, "services", "external_links", "these names do not resolve"},
	{Ignored, "services", "domainname", "its host name has no domain; write the whole name under hostname"},
	{Ignored, "services", "mac_address networks.*.mac_address", "each task gets a MAC address of its own"},
	{Ignored, "services", "cgroup cgroup_parent runtime userns_mode", "its tasks run with the default of their node"},

	{Refused, "", "jobs models", ""},
	{Refused, "services", "provider", ""},
}

// Names returns the names of the fields. Fields that work are named without their parts.
func (f Fields) Names() (names []string) {
	for _, p := range patterns(f.patterns) {
		name := strings.ReplaceAll(string(p), "*", "NAME")
		if f.Treatment == Honoured || f.Treatment == Translated {
			name = p.Parts()[0]
		}
		if name != "x-#value" { // compose-go keeps the value of a variable there
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Paths returns the patterns from the top of the file.
func (f Fields) Paths() []tree.Path {
	all := patterns(f.patterns)
	if f.Of != "" {
		for i := range all {
			all[i] = tree.Path(f.Of+".*.") + all[i]
		}
	}
	return all
}

// supportedFields returns the patterns of the fields that the converter reads.
func supportedFields() (all []tree.Path) {
	for _, f := range fieldTable {
		if f.Treatment == Honoured || f.Treatment == Translated {
			all = append(all, f.Paths()...)
		}
	}
	return all
}

// rowOf returns the row of a field that the converter does not read.
func rowOf(field tree.Path) Fields {
	for _, f := range fieldTable {
		if slices.ContainsFunc(f.Paths(), field.Matches) {
			return f
		}
	}
	return Fields{Treatment: Ignored, Effect: "a swarm has no such setting"}
}

func patterns(list string) (all []tree.Path) {
	for _, pattern := range strings.Fields(list) {
		prefix, endings, _ := strings.Cut(strings.TrimSuffix(pattern, "}"), "{")
		for _, ending := range strings.Split(endings, ",") {
			all = append(all, tree.Path(prefix+ending))
		}
	}
	return all
}
