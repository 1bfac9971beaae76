package health

import "time"

// The kinds about the gateway and its sites. Each comment gives Detail, and About if that is not a service's name.
const (
	Gateway            Kind = "gateway"                     // a node's id; why its gateway does not work
	Entry              Kind = "entry"                       // a DNS name or a floating address; what has failed
	Routes             Kind = "service-routes"              // why the gateway cannot serve a route
	Site               Kind = "site"                        // how many requests fail
	Maintenance        Kind = "stack-maintenance"           // a stack's name; since when, and by whom
	TaskHangs          Kind = "task-hangs"                  // the task and its node
	Certificate        Kind = "service-certificate"         // a host name, and why its order failed
	CertificateExpires Kind = "service-certificate-expires" // the secrets; the service is the gateway's
	CertificateExpired Kind = "service-certificate-expired" // a host name, and the date
)

var siteRules = []Rule{
	{
		Kind: Gateway, Scope: Node, Check: "services", Severe: true, MinDelay: causeTime,
		Causes: []Kind{NodeDown, DiskReadOnly, DiskFull, DiskFilling, PortTaken, RulesGone, DataPath, Path},
		Title:  "The gateway of node NAME does not answer",
		When:   "Its task fails, it reaches no tasks, or other nodes no longer reach one of its ports or published addresses.",
		Remedy: "See 'skep gateway status'. Check the links of NAME, and that its firewalls allow the gateway's ports.",
		text:   "the gateway of node %[1]s does not work: %[2]s",
	},
	{
		Kind: Entry, Scope: Swarm, Check: "services", Severe: true, MinDelay: causeTime, Private: true,
		Title:  "The gateway cannot update NAME",
		When:   "The DNS provider refuses a change of records, a floating address does not answer, or the swarm is a restored copy.",
		Remedy: "Correct the cause that 'skep gateway status' names. 'skep gateway update' then tries again at once.",
		text:   "the gateway cannot update %[1]s: %[2]s",
	},
	{
		Kind: Routes, Scope: Service, Check: "services", Alert: "routes", MinDelay: causeTime + 5*time.Second, // Replicas takes causeTime
		Causes: outageCauses(),
		Title:  "The gateway cannot serve service NAME",
		When:   "Its labels are refused, it has no task, or its port or its forwardauth server does not answer.",
		Remedy: "See 'skep gateway status'.",
		text:   "service %[1]s: %[2]s",
	},
	{
		Kind: Site, Scope: Service, Check: "services", Severe: true, MinDelay: blipTime,
		Causes: append(outageCauses(), Routes, CertificateExpired),
		Title:  "Requests to service NAME fail",
		When:   "A fifth of its recent requests got a status of 5xx or no answer, or a page that has worked [now fails](site-checks.md#when-a-site-counts-as-failing).",
		Remedy: "See 'skep service logs NAME'.",
		text:   "service %[1]s: %[2]s",
	},
	{
		Kind: Maintenance, Scope: Stack, Silent: "A user has asked for it.",
		Title: "Stack NAME is in maintenance",
		text:  "visitors of stack %[1]s get status 503 %[2]s; end that with 'skep stack maintenance %[1]s off'",
	},
	{
		Kind: TaskHangs, Scope: Service, Check: "services", MinDelay: DefaultDelay, // a health check may replace it first
		Causes: append(outageCauses(), Site),
		Title:  "A task of service NAME hangs",
		When:   "It answers no request, so the gateway uses the other tasks.",
		Remedy: "Replace it with 'skep service update --force NAME'. With a health check, skep does that itself.",
		text:   "service %[1]s: %[2]s",
	},
	{
		Kind: Certificate, Scope: Service, Check: "services", Alert: "certificate", Delay: Patient,
		Causes: []Kind{NodeDown, Gateway, CertificateExpired},
		Title:  "Service NAME gets no certificate",
		Remedy: "Correct the cause that 'skep gateway status' names, and run 'skep gateway retry'.",
		text:   "service %[1]s: no new certificate for %[2]s; see 'skep gateway status'",
	},
	{
		Kind: CertificateExpires, Scope: Service, Check: "services", Alert: "certificate-expires",
		Title:  "A certificate of the gateway expires",
		When:   "A certificate in a secret expires within 14 days.",
		Remedy: "Add a secret with a new certificate, or remove the old one.",
		text:   "service %[1]s: %[2]s: add a secret with a new certificate, or remove the old secret",
	},
	{
		Kind: CertificateExpired, Scope: Service, Check: "services", Alert: "certificate-expired", Severe: true,
		Title:  "A certificate of service NAME has expired",
		Remedy: "See 'skep gateway status'. Correct the cause and run 'skep gateway retry', or add a secret with a new certificate.",
		text:   "service %[1]s: %[2]s",
	},
}

// causeTime is how long the cause of failing requests may take to be found.
const causeTime = 30 * time.Second

// blipTime is how long a site may count as failing for an outage of a few seconds. Gateways report every ten seconds, and
// only 16 seconds without a failure end that.
const blipTime = 45 * time.Second

// outageCauses returns the kinds that can keep a site from answering.
func outageCauses() []Kind {
	return []Kind{
		NodeDown, DiskReadOnly, DiskFull, DiskFilling, TaskPaused, TaskDiskFull, TaskLogStalled, TaskMemory, SealRefused,
		Path, DataPath, RulesGone, ForwardingOff, EncryptionUnavailable, Update, Deploy, Replicas, MemoryShort,
	}
}
