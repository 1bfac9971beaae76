package reader

import (
	"strings"

	"github.com/compose-spec/compose-go/v2/tree"
)

// honoured lists the fields that a swarm supports, and those that do not affect a swarm (profiles,
// expose). Users are warned of all others, including new fields of the Compose specification.
var honoured = patterns(`
name version include

services.*.cap_add services.*.cap_drop services.*.command services.*.entrypoint services.*.dns services.*.dns_opt
services.*.dns_search services.*.env_file services.*.env_file.*.path services.*.env_file.*.required services.*.env_file.*.format services.*.environment.* services.*.expose services.*.extends.*
services.*.extra_hosts.* services.*.group_add services.*.hostname services.*.image services.*.init services.*.labels.*
services.*.label_file services.*.oom_score_adj services.*.profiles services.*.read_only services.*.scale
services.*.stdin_open services.*.stop_grace_period services.*.stop_signal services.*.sysctls.* services.*.tmpfs
services.*.tty services.*.user services.*.working_dir services.*.cpus services.*.mem_limit services.*.mem_reservation services.*.memswap_limit
services.*.pids_limit services.*.security_opt services.*.attach services.*.restart

services.*.configs.*.source services.*.configs.*.target services.*.configs.*.uid services.*.configs.*.gid services.*.configs.*.mode
services.*.secrets.*.source services.*.secrets.*.target services.*.secrets.*.uid services.*.secrets.*.gid services.*.secrets.*.mode
services.*.depends_on.*.condition services.*.depends_on.*.required services.*.depends_on.*.restart
services.*.healthcheck.disable services.*.healthcheck.interval services.*.healthcheck.retries services.*.healthcheck.start_interval
services.*.healthcheck.start_period services.*.healthcheck.test services.*.healthcheck.timeout
services.*.logging.driver services.*.logging.options.*
services.*.networks.*.aliases services.*.networks.*.driver_opts.* services.*.networks.*.use_service_name_alias
services.*.networks.*.ipv4_address services.*.networks.*.ipv6_address
services.*.ports.*.mode services.*.ports.*.name services.*.ports.*.protocol services.*.ports.*.published
services.*.ports.*.target services.*.ports.*.app_protocol services.*.ports.*.host_ip
services.*.ulimits.*.hard services.*.ulimits.*.soft services.*.ulimits.*.single

services.*.volumes.*.type services.*.volumes.*.source services.*.volumes.*.target services.*.volumes.*.read_only
services.*.volumes.*.consistency services.*.volumes.*.bind.create_host_path services.*.volumes.*.bind.propagation
services.*.volumes.*.tmpfs.mode services.*.volumes.*.tmpfs.size services.*.volumes.*.image.subpath
services.*.volumes.*.volume.labels.* services.*.volumes.*.volume.nocopy services.*.volumes.*.volume.subpath

services.*.build.context services.*.build.dockerfile services.*.build.dockerfile_inline services.*.build.target
services.*.build.args.* services.*.build.labels.* services.*.build.additional_contexts.* services.*.build.extra_hosts.*
services.*.build.network services.*.build.shm_size services.*.build.ssh.* services.*.build.tags services.*.build.platforms
services.*.build.cache_from services.*.build.cache_to services.*.build.no_cache services.*.build.no_cache_filter
services.*.build.pull services.*.build.provenance services.*.build.sbom
services.*.build.secrets.*.source services.*.build.secrets.*.target
services.*.build.ulimits.*.hard services.*.build.ulimits.*.soft services.*.build.ulimits.*.single

services.*.deploy.endpoint_mode services.*.deploy.labels.* services.*.deploy.mode services.*.deploy.replicas
services.*.deploy.placement.constraints services.*.deploy.placement.max_replicas_per_node services.*.deploy.placement.preferences.*.spread
services.*.deploy.resources.limits.cpus services.*.deploy.resources.limits.memory services.*.deploy.resources.limits.pids
services.*.deploy.resources.reservations.cpus services.*.deploy.resources.reservations.memory
services.*.deploy.resources.reservations.generic_resources.*.discrete_resource_spec.kind
services.*.deploy.resources.reservations.generic_resources.*.discrete_resource_spec.value
services.*.deploy.restart_policy.condition services.*.deploy.restart_policy.delay
services.*.deploy.restart_policy.max_attempts services.*.deploy.restart_policy.window
services.*.deploy.rollback_config.delay services.*.deploy.rollback_config.failure_action services.*.deploy.rollback_config.max_failure_ratio
services.*.deploy.rollback_config.monitor services.*.deploy.rollback_config.order services.*.deploy.rollback_config.parallelism
services.*.deploy.update_config.delay services.*.deploy.update_config.failure_action services.*.deploy.update_config.max_failure_ratio
services.*.deploy.update_config.monitor services.*.deploy.update_config.order services.*.deploy.update_config.parallelism

networks.*.attachable networks.*.driver networks.*.driver_opts.* networks.*.enable_ipv4 networks.*.enable_ipv6 networks.*.external
networks.*.internal networks.*.ipam.config.*.gateway networks.*.ipam.config.*.ip_range networks.*.ipam.config.*.subnet
networks.*.ipam.config.*.aux_addresses.* networks.*.ipam.driver networks.*.ipam.options.* networks.*.labels.* networks.*.name
volumes.*.driver volumes.*.driver_opts.* volumes.*.external volumes.*.labels.* volumes.*.name
secrets.*.driver secrets.*.driver_opts.* secrets.*.environment secrets.*.external secrets.*.file secrets.*.labels.*
secrets.*.name secrets.*.template_driver secrets.*.x-#value secrets.*.x-command
configs.*.content configs.*.environment configs.*.external configs.*.file configs.*.labels.* configs.*.name configs.*.template_driver
`)

func patterns(list string) (all []tree.Path) {
	for _, p := range strings.Fields(list) {
		all = append(all, tree.Path(p))
	}
	return all
}
