package skepapi

import "time"

// Credentials are what a client needs to use a grant. They are shown once.
type Credentials struct {
	Name  string
	Token string
	Cert  []byte // client certificate in PEM
	Key   []byte
	CA    []byte   // verifies the managers; nil if their certificates are files of the operator
	Hosts []string // addresses of the managers with the port, this one first
	// Gateway is the address at which the gateways serve webhooks. It is empty if they do not.
	Gateway string `json:",omitempty"`
}

// Audited is a record of the audit log: a request that changed something, or that was refused.
type Audited struct {
	Time   time.Time
	Node   string // host name
	Client string // name of the access; "" for a client with all rights
	From   string // address, or the user of a unix socket
	Method string
	Path   string
	Object string `json:",omitempty"` // name of a new object
	Status int    // of the answer
	Error  string `json:",omitempty"`
	// Omitted is set if the record stands for that many requests that have none of their own: repetitions, or, if
	// Status is zero, requests whose records were dropped from a full log. Error says the same in words.
	Omitted int `json:",omitempty"`
}
