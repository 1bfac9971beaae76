package certstatus

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"time"
)

// Queues is the number of queues for orders. All nodes must agree on the queue of a name, so it is part of the format
// of the storage.
const Queues = 8

// QueueOf returns the queue that orders a name. A wildcard shares that of its domain, because their challenges have the
// same DNS record.
func QueueOf(name string) int {
	return int(sha256.Sum256([]byte(strings.TrimPrefix(name, "*.")))[0] % Queues)
}

// QueueLock returns the name of the lock of a queue.
func QueueLock(queue int) string { return fmt.Sprintf("queue-%d", queue) }

// AccountLock is held while an Account is registered or changed.
const AccountLock = "account"

// AuthorityID returns the id of the CA with a directory.
func AuthorityID(directory string) string {
	sum := sha256.Sum256([]byte(directory))
	return hex.EncodeToString(sum[:6])
}

// Account is the file of the swarm's account at a CA.
type Account struct {
	URL     string
	Key     []byte // SEC 1
	Email   string `json:",omitempty"`
	Binding string `json:",omitempty"` // key id of the external account
}

// AccountKey returns the key of the Account at an authority.
func AccountKey(authority string) string { return AccountPrefix + authority + "/account" }

// The leader's calls for the holder of a lock. Each takes a Request.
const (
	CallBinding = "certs.binding" // returns a Binding to the holder of AccountLock
	CallDNS     = "certs.dns"     // returns a DNS to the holder of the name's queue
	CallDNSJob  = "certs.dnsjob"  // starts, watches or removes the Request.Job, and returns a JobState
)

// Request is the request of such a call.
type Request struct {
	Holder string
	Name   string `json:",omitempty"` // host name or wildcard
	Job    Job    `json:",omitzero"`
}

// Binding is the external account that a CA has assigned (RFC 8555, section 7.3.4).
type Binding struct {
	Directory, KeyID string
	Key              string // base64url
}

// Providers of DNS.
const (
	ProviderRFC2136    = "rfc2136"
	ProviderCloudflare = "cloudflare"
	ProviderImage      = "image"
)

// DNS says how the DNS challenge for a name is answered.
type DNS struct {
	// If Provider is empty, the name must use the HTTP challenge, and Reason says why.
	Provider, Reason string
	Server           string
	Credentials      string // empty for ProviderImage
	Resolvers        []string
	Timeout          time.Duration
}

// Job is a run of the image of ProviderImage. The zero Job removes the last one.
type Job struct {
	Action      string // JobPresent or JobCleanup
	FQDN, Value string
}

// Actions of a Job.
const (
	JobPresent = "present"
	JobCleanup = "cleanup"
)

// JobState is the state of a Job.
type JobState struct {
	Ended bool
	// Message is the failure of a job that has ended, or else what it waits for.
	Message string `json:",omitempty"`
}
