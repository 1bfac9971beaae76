package metrics

// The metrics. Those whose names begin with engine_ or swarm_ are Docker's, with its
// names and meanings; process_ and go_ are those of every Go program that Prometheus
// scrapes; the others are skep's. docs/reference/metrics.md is generated from this list, and
// a test compares it with what a manager serves.
var (
	engineInfo = &metric{"engine_daemon_engine_info", gauge,
		[]string{"version", "commit", "architecture", "graphdriver", "kernel", "os", "os_type", "os_version", "daemon_id"},
		"The information related to the engine and the OS it is running on"}
	engineCPUs       = &metric{"engine_daemon_engine_cpus_cpus", gauge, nil, "The number of cpus that the host system of the engine has"}
	engineMemory     = &metric{"engine_daemon_engine_memory_bytes", gauge, nil, "The number of bytes of memory that the host system of the engine has"}
	containerStates  = &metric{"engine_daemon_container_states_containers", gauge, []string{"state"}, "The count of containers in various states"}
	containerActions = &metric{"engine_daemon_container_actions_seconds", histogram, []string{"action"}, "The number of seconds it takes to process each container action"}
	networkActions   = &metric{"engine_daemon_network_actions_seconds", histogram, []string{"action"}, "The number of seconds it takes to process each network action"}
	imageActions     = &metric{"engine_daemon_image_actions_seconds", histogram, []string{"action"}, "The number of seconds it takes to process each image action"}
	healthChecks     = &metric{"engine_daemon_health_checks_total", counter, nil, "The total number of health checks"}
	healthFailed     = &metric{"engine_daemon_health_checks_failed_total", counter, nil, "The total number of failed health checks"}
	eventsLogged     = &metric{"engine_daemon_events_total", counter, nil, "The number of events logged"}
	eventListeners   = &metric{"engine_daemon_events_subscribers_total", gauge, nil, "The number of current subscribers to events"}

	nodeInfo    = &metric{"swarm_node_info", gauge, []string{"swarm_id", "node_id"}, "Information related to the swarm"}
	nodeManager = &metric{"swarm_node_manager", gauge, nil, "Whether this node is a manager or not"}

	isLeader      = &metric{"swarm_manager_leader", gauge, nil, "Indicates if this manager node is a leader"}
	nodes         = &metric{"swarm_manager_nodes", gauge, []string{"state"}, "The number of nodes"}
	tasks         = &metric{"swarm_manager_tasks_total", gauge, []string{"state"}, "The number of tasks in the cluster object store"}
	services      = &metric{"swarm_manager_services_total", gauge, nil, "The number of services in the cluster object store"}
	networks      = &metric{"swarm_manager_networks_total", gauge, nil, "The number of networks in the cluster object store"}
	secrets       = &metric{"swarm_manager_secrets_total", gauge, nil, "The number of secrets in the cluster object store"}
	configs       = &metric{"swarm_manager_configs_total", gauge, nil, "The number of configs in the cluster object store"}
	transactions  = &metric{"swarm_raft_transaction_latency_seconds", histogram, nil, "Raft transaction latency."}
	snapshots     = &metric{"swarm_raft_snapshot_latency_seconds", histogram, nil, "Raft snapshot create latency."}
	schedulingLag = &metric{"swarm_dispatcher_scheduling_delay_seconds", histogram, nil, "Scheduling delay is the time a task takes to go from NEW to RUNNING state."}

	condition = &metric{"skep_condition", gauge, []string{"condition", "level", "about"},
		"1 for each problem that this host has found"}
	problems = &metric{"skep_problems", gauge, []string{"condition", "severity", "name"},
		"Number of problems of the swarm, as in skep status; the same on every manager"}
	certificateExpiry = &metric{"skep_node_certificate_expiry_timestamp_seconds", gauge, nil, "Expiry of this node's certificate, which is renewed before"}
	managers          = &metric{"skep_managers", gauge, []string{"reachable"}, "Number of managers in the Raft group, as seen by this one"}
	logIndex          = &metric{"skep_state_index", counter, nil, "Index of the last log entry that this manager has applied"}
	tasksWanted       = &metric{"skep_service_tasks_wanted", gauge, []string{"service"}, "Number of tasks that the service should have"}
	tasksRunning      = &metric{"skep_service_tasks_running", gauge, []string{"service"},
		"Number of tasks of the service that should run, and run on a node that is ready; absent without a leader"}

	processCPU    = &metric{"process_cpu_seconds_total", counter, nil, "Total user and system CPU time spent in seconds."}
	processMemory = &metric{"process_resident_memory_bytes", gauge, nil, "Resident memory size in bytes."}
	processFiles  = &metric{"process_open_fds", gauge, nil, "Number of open file descriptors."}
	processStart  = &metric{"process_start_time_seconds", gauge, nil, "Start time of the process since unix epoch in seconds."}
	goroutines    = &metric{"go_goroutines", gauge, nil, "Number of goroutines that currently exist."}
	goHeap        = &metric{"go_memstats_heap_alloc_bytes", gauge, nil, "Number of heap bytes allocated and currently in use."}
)

// all is every metric, in the order of the reference.
var all = []*metric{
	engineInfo, engineCPUs, engineMemory, containerStates, containerActions, networkActions, imageActions,
	healthChecks, healthFailed, eventsLogged, eventListeners, nodeInfo, nodeManager, isLeader, nodes, tasks,
	services, networks, secrets, configs, transactions, snapshots, schedulingLag, condition, problems, certificateExpiry,
	managers, logIndex, tasksWanted, tasksRunning, processCPU, processMemory, processFiles, processStart,
	goroutines, goHeap,
}

// Metric describes a metric for the reference.
type Metric struct {
	Name, Kind string
	Labels     []string
	Help       string
}

// Metrics returns every metric.
func Metrics() (out []Metric) {
	for _, m := range all {
		out = append(out, Metric{m.name, string(m.kind), m.labels, m.help})
	}
	return out
}
