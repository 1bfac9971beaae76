package httpapi

import (
	"fmt"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/errs"
)

// Route describes a route for the reference.
type Route struct {
	Pattern string // as http.ServeMux has it, without the version
	Access  string // read or write
	Role    string // the least role that may use it
	Scoped  string // whether clients that are limited to a part of the swarm may use it
	Class   string // decides which limits apply: quick, list, slow, stream
	MaxJSON string // the largest JSON body; "" if none is read
	Note    string // the difference from Docker; "" if there is none
}

// notes has the routes that Docker does not have, and those that answer with an error.
var notes = map[string]string{
	"GET /skep/stacks/{name}/maintenance":    "skep only. Whether a stack is in maintenance, with its sites and published ports.",
	"POST /skep/stacks/{name}/maintenance":   "skep only. Begins it, or replaces its page: `skep stack maintenance`.",
	"DELETE /skep/stacks/{name}/maintenance": "skep only. Ends it.",

	"POST /skep/dry-run": "skep only. Answers with the error that a `NewClient`, the `Rights` or `Password` of a `Client`, a backup `Target` " +
		"or a `Receiver` would get, or with 204. It changes nothing.",
	"POST /skep/stacks/{name}/dry-run": "skep only. The same for `Seal`, `Values`, `Settings`, `Draft` and `Follow`, in this order. " +
		"Each needs the role of its own route.",

	"GET /skep/seals":                 "skep only. Lists the sealed stacks.",
	"POST /skep/stacks/{name}/seal":   "skep only. Seals a stack or changes its seal: `skep stack seal`.",
	"DELETE /skep/stacks/{name}/seal": "skep only. Removes the seal of a stack.",

	"GET /skep/stacks/{name}/values":    "skep only. What `skep stack set` has stored. `reveal=1` adds the secrets; `previews=1` selects those of previews.",
	"POST /skep/stacks/{name}/values":   "skep only. Changes them. Without a seal it needs admin.",
	"GET /skep/stacks/{name}/settings":  "skep only. The host names of a stack with their services, its main name, and the replicas that it keeps.",
	"POST /skep/stacks/{name}/settings": "skep only. Adds and removes host names, and sets the main name. Without a seal it needs admin.",
	"POST /skep/stacks/{name}/expiry":   "skep only. `skep stack deploy --expires`. Without a seal it needs admin.",
	"GET /skep/follows":                 "skep only. Lists the stacks that follow git and their previews, with their commits.",

	"GET /skep/removals":                      "skep only. Lists the stacks that are removed and keep data or settings, or are being purged.",
	"POST /skep/stacks/{name}/remove":         "skep only. Stops the deploys of a stack, as `skep stack rm` does around the removal of its objects, and says what stays.",
	"POST /skep/stacks/{name}/purge":          "skep only. Has the leader back up the values and remove everything else: `skep stack rm --purge`.",
	"POST /skep/stacks/{name}/restore-values": "skep only. Gets the values of a purged stack back: `skep stack restore-values`.",

	"POST /skep/stacks/{name}/draft":     "skep only. Sets the git source of a new stack, whose commits are read but not yet deployed.",
	"POST /skep/stacks/{name}/follow":    "skep only. Sets the git source of a stack: `skep stack follow`.",
	"DELETE /skep/stacks/{name}/follow":  "skep only. Removes it, and the previews. `keys=1` also deletes the age keys.",
	"POST /skep/stacks/{name}/poll":      "skep only. The webhook: asks the repository now, and ignores the body. `token=TOKEN` authenticates it.",
	"GET /skep/stacks/{name}/revisions":  "skep only. The history of a stack. `from=N` begins at revision N, and adds the state of the services.",
	"POST /skep/stacks/{name}/revisions": "skep only. Plans or submits a revision, which the leader carries out with the client's rights.",
	"POST /skep/stacks/{name}/deploy":    "skep only. Tells a client of 1.3 that it is too old to deploy.",
	"POST /skep/stacks/{name}/cancel":    "skep only. Cancels a build or deploy. Without a seal, only an admin cancels those of others.",
	"POST /skep/stacks/{name}/check":     "skep only. Asks for the restore check, whose result appears in `GET /skep/stacks`.",
	"POST /skep/stacks/{name}/accept":    "skep only. Accepts the risks of a blocked revision. Without a seal, only an admin accepts those of others.",
	"POST /skep/stacks/{name}/commit":    "skep only. Deploys a tag, a commit, or the one that should run. Without a seal it needs admin.",
	"POST /skep/stacks/{name}/pause":     "skep only. Stops deploying new commits. Without a seal it needs admin.",
	"DELETE /skep/stacks/{name}/pause":   "skep only. Deploys new commits again. Without a seal it needs admin.",
	"POST /skep/stacks/{name}/redeploy": "skep only. Deploys the newest commit again, and rebuilds with `build=1`. " +
		"Without a seal it needs admin.",
	"GET /skep/stacks/{name}/runs/{run}/log": "skep only. The log of a commit's build and deploy.",

	"GET /skep/access":         "skep only. Lists who has limited access to the API: `skep access ls`.",
	"POST /skep/access/create": "skep only. Creates access over the network and returns its secrets once.",
	"POST /skep/access/update": "skep only. Changes the rights of the access or socket in `Name`, and returns them. " +
		"`Expires` sets the end of an access.",
	"POST /skep/access/{id}/rotate":         "skep only. Replaces the secrets.",
	"POST /skep/access/{id}/password":       "skep only. Sets the password for the dashboard. An empty one removes it.",
	"POST /skep/access/oidc":                "skep only. Sets or removes the OpenID provider of the dashboard.",
	"POST /skep/access/oidc/update":         "skep only. Replaces the settings of the provider. Without a client secret, it keeps the stored one.",
	"DELETE /skep/access/{id}":              "skep only.",
	"POST /skep/access/remote":              "skep only. Says whether and how managers serve the API on the network.",
	"POST /skep/access/sockets/create":      "skep only. Creates a unix socket on this host whose clients have limited rights.",
	"DELETE /skep/access/sockets/{name...}": "skep only.",
	"GET /skep/access/self":                 "skep only. Returns the role and the limits of the client itself.",
	"GET /skep/access/log":                  "skep only. Streams the audit log as lines of JSON.",

	"POST /skep/access/{id}/remove-second-factor": "skep only. Lets the password alone sign in again. Only through the daemon's own socket.",
	"POST /exec/{id}/start":                       "With `kill=1`, which only skep has, the process and its children are killed when the client's input ends.",

	"GET /doctor":         "skep only. Checks this host and its part in the swarm, as `skep doctor` does.",
	"GET /doctor/network": "skep only. Checks the networks between all nodes, as `skep network doctor` does.",
	"POST /skep/images/pushed": "skep only. `image=NAME[:TAG]`: services that " +
		"[follow](../apps/git-and-ci.md#update-right-after-a-push) the image look for a new version now. `token=TOKEN` authenticates the role " +
		"`webhook`; `operate` includes that role.",
	"POST /skep/services/{id}/run": "skep only. Creates the job of a [one-off command](../apps/jobs.md#run-a-one-off-command). " +
		"Without `Detach`, the client attaches to its container and starts it.",
	"POST /skep/services/{id}/renew":           "skep only. Lets the job of an attached one-off command run for another minute.",
	"GET /skep/stacks":                         "skep only. Lists the stacks that have revisions, each with its newest one. It also answers without a leader.",
	"GET /skep/losses":                         "skep only. Lists the kept volumes with the `Source` of their newest copy, and the `Seconds` of writes that it lacks.",
	"POST /skep/nodes/{id}/recover":            "skep only. Starts the services of a lost node from the newest copies of their volumes. `DryRun` only returns the `Losses`.",
	"GET /skep/risks":                          "skep only. Lists what the loss of one server would cost, each with `Kind`, `Text` and `Advice`.",
	"GET /skep/reboots":                        "skep only. Lists the nodes with the `Phase` of their reboot, and whether one is `Needed`.",
	"POST /skep/reboots":                       "skep only. Queues the reboots of `Nodes`, or of `All`, and returns their `Outages`. `DryRun` changes nothing.",
	"POST /skep/reboots/cancel":                "skep only. Cancels the reboots that have not begun, and clears failed ones.",
	"GET /skep/problems":                       "skep only. Lists [what is wrong](problems.md#the-list-in-the-api) with the swarm. It also answers without a leader.",
	"GET /skep/alerts":                         "skep only. Lists the present problems, the [alerts](problems.md) of the last week and the mutes.",
	"GET /skep/timeline":                       "skep only. Lists [what has happened](status.md#skep-timeline) between `since` and `until`, to all or one `stack`.",
	"POST /skep/alerts/mute":                   "skep only. Mutes `Target` for `For` nanoseconds; 0 ends the mute.",
	"GET /skep/alert-receivers":                "skep only. Lists the receivers of alerts, without their URLs.",
	"POST /skep/alert-receivers":               "skep only. Adds a receiver, or replaces the settings of the one with that name.",
	"POST /skep/alert-receivers/{name}/test":   "skep only. Sends a test message. `Err` in the answer is its result.",
	"POST /skep/alert-receivers/{name}/update": "skep only. Changes the settings that the body has, and keeps the others.",
	"DELETE /skep/alert-receivers/{name}":      "skep only.",
	"GET /skep/jobs":                           "skep only. Lists jobs and scheduled services with their runs, as `skep job ls` does.",
	"GET /skep/jobs/{id}":                      "skep only. Returns one of them, as `skep job history` does.",
	"GET /skep/services/{id}/scaling":          "skep only. Returns the last ten changes of the number of replicas with the load, with their reasons.",
	"GET /skep/gateway": "skep only. Returns the gateway's settings, its state on each node, " +
		"and the URLs of services with their certificates, as `skep gateway status` does.",
	"GET /skep/gateway/ca":              "skep only. Returns the root certificate of the gateway's local CA.",
	"POST /skep/gateway/retry":          "skep only. Ends the wait after failed orders of certificates: for each `name`, or for all of the client.",
	"POST /skep/gateway/rotate":         "skep only. Renews all certificates with new keys and a new ACME account. `local-ca=1` also replaces the local CA.",
	"POST /skep/gateway/certificates":   "skep only. Stores certificates that another ACME client has ordered, which the gateway then serves and renews.",
	"DELETE /skep/gateway/certificates": "skep only. Deletes the certificates, accounts and local CA of a gateway that is disabled.",
	"GET /tasks/{id}/trace":             "skep only. Returns the steps of a task with their times, as `skep task trace` does.",
	"POST /swarm/backup":                "skep only. Streams the state of the swarm, not encrypted: `skep swarm backup` encrypts it.",
	"POST /swarm/restore":               "skep only. Creates a swarm from such a state, with this host as its only manager.",
	"GET /skep/ingress":                 "skep only. Returns the subnet of the ingress network, its `Services`, and those that are `Pending`.",
	"POST /skep/ingress/renumber":       "skep only. Gives the ingress network the `Subnet`, or a free one, and restarts its tasks. `DryRun` changes nothing.",
	"POST /swarm/check":                 "skep only. Validates networks, secrets, configs and services, and creates nothing. `MissingVolumes` lists the named volumes that no node has.",
	"GET /plugins/{name...}/json":       "Below the role `admin`, the values of variables and the arguments are hidden, also in the list.",
	"POST /plugins/{name...}/enable":    "`timeout` is the time in seconds that the plugin has to listen on its socket.",
	"GET /skep/plugins":                 "skep only. Returns the state of each [managed plugin](../operate/plugins.md) on each node.",
	"POST /skep/plugins":                "skep only. Changes a plugin on all nodes. `Action` is `install`, `upgrade`, `set`, `enable`, `disable` or `remove`.",
	"GET /skep/requests": "skep only. Returns failed and slow requests, and takes `stack`, `id`, `path`, `since` and `until`. " +
		"See [failed requests](../operate/requests.md).",
	"GET /skep/figures": "skep only. Returns the requests, errors, response time, CPU and memory of the last week, by service and node. " +
		"See [the last week](metrics.md#the-last-week).",
	"GET /skep/usage": "skep only. Returns the CPU, memory and network traffic of nodes, tasks and containers in the last hour. " +
		"See [resource usage](metrics.md#resource-usage).",
	"GET /skep/services/{id}/logs": "skep only. Is `GET /services/{id}/logs` with the lines that match the regular expression `grep`. " +
		"A manager that cannot search answers 404.",
	"GET /skep/tasks/{id}/logs": "skep only. The same for a task.",
	"POST /skep/borrowed-volumes": "skep only. Creates the volume `Name` with `Labels`, whose data stays in the directory `Path` of the host. " +
		"`skep migrate` uses these three routes.",
	"DELETE /skep/borrowed-volumes": "skep only. Removes all such volumes of the host, and leaves their data.",
	"POST /skep/borrowed-volumes/take-over": "skep only. Renames their directories into the data root, or into the directory `fallback` " +
		"if they are on another file system. They are ordinary volumes then.",
	"GET /skep/files/{name}": "skep only. Answers 204 if the swarm has the stack's shipped files whose tar has the digest `layer` " +
		"and `size` bytes, and otherwise 404. For files with several layers, both are repeated, the lowest layer first.",
	"GET /skep/files/{name}/list": "skep only. Returns the layers of the stack's shipped files with the id `image`, and the checksums " +
		"of `groups` of the files in its first `keep` layers, by which a deploy finds what has changed.",
	"PUT /skep/files/{name}": "skep only. Stores a tar with the digest `layer` and `size` bytes as shipped files of the stack. If both " +
		"are repeated, the tar is the last layer, and the others must be the lowest of the stack's image with the id `base`.",
	"POST /skep/stacks/{name}/build": "skep only. Builds an image for a sealed stack, which may then run it. The body is a line of JSON with the text " +
		"`Dockerfile`, and `Target`, `Args`, `Labels`, `Secrets`, `NoCache`, `Pull` and `Auth`, followed by the context as a tar. " +
		"The answer has lines with BuildKit's `Status`, and ends with `Image` or `Error`.",
	"GET /distribution/{name...}/json": "`stack=NAME` answers with the image that this sealed stack would get.",
	"POST /skep/paths": "skep only. Returns for each of `Paths` the host names of the nodes on which it exists, " +
		"and under an empty key the nodes that did not answer.",
	"GET /skep/disks": "skep only. Returns the size and free space of each node's disk, or why the node has not answered. " +
		"`details=1` adds what takes the space, as `skep system df --nodes` does.",
	"POST /skep/containers/{id}/connect": "skep only. Connects to the TCP port `port` in the container, as `skep port-forward` does.",

	"GET /containers/{id}/checkpoints":  "Answers 501: there are no checkpoints.",
	"POST /containers/{id}/checkpoints": "Answers 501: there are no checkpoints.",

	"DELETE /containers/{id}/checkpoints/{checkpoint}": "Answers 501: there are no checkpoints.",
}

// Routes returns every route of the API. An error names a note without a route.
func Routes() (all []Route, err error) {
	noted := 0
	for _, r := range (&Server{}).routes() {
		note, has := notes[r.pattern]
		if has {
			noted++
		}
		need := access.RightOf(r.pattern)
		all = append(all, Route{r.pattern, r.effect.String(), string(need.Role), need.On.String(), r.class.String(), size(r.maxJSON), note})
	}
	if noted != len(notes) {
		err = errs.Invalidf("%d of %d notes are about a route", noted, len(notes))
	}
	return all, err
}

// Limit is a bound of the API for the reference.
type Limit struct{ What, Value string }

// Limits returns the limits that hold for all routes.
func Limits() []Limit {
	return []Limit{
		{"Path of a request", size(maxPath)},
		{"Request line and headers together", size(maxHead)},
		{"Values in filters", fmt.Sprint(maxFilters)},
		{"Values in a JSON body", fmt.Sprint(maxValues)},
		{"Time to send the headers", fmt.Sprintf("%.0f s", headTime.Seconds())},
		{"Time to send a JSON body, or to read an answer", fmt.Sprintf("%.0f s, and 1 s more for each 64 KB", bodyTime.Seconds())},
		{"Idle connections", fmt.Sprintf("%d; then the oldest is closed", maxIdle)},
		{"Memory for request bodies that are not complete", size(newLimiter().sending.Max) + "; then the slowest client is dropped"},
		{"Memory for answers that clients have not read", size(newLimiter().unread.Max) + "; then the slowest client is dropped"},
		{"Open quick requests", fmt.Sprint(maxOpen[quick])},
		{"Open lists", fmt.Sprintf("%d; of each list %d are processed at a time", maxOpen[listing], listsAtOnce)},
		{"Open slow requests", fmt.Sprint(maxOpen[slow])},
		{"Open streams", fmt.Sprint(maxOpen[streaming])},
	}
}

// size formats a number of bytes; 0 is "".
func size(n int64) string {
	switch {
	case n == 0:
		return ""
	case n%(1<<20) == 0:
		return fmt.Sprint(n>>20, " MB")
	}
	return fmt.Sprint(n>>10, " KB")
}
