package skepapi

import (
	"encoding/json"
	"time"

	"github.com/moby/moby/api/types/registry"
)

// BuildForSwarm is an option of BuildKit's frontend and image exporter. It marks the build of a deploy, whose image the node may
// remove when the swarm no longer needs it.
const BuildForSwarm = "skep.for-swarm"

// BuildNodeHeader has the id of the node to which a manager forwards the requests of a build.
const BuildNodeHeader = "Skep-Build-Node"

// Limits of the builds of a sealed stack.
const (
	MaxBuildRequest = 4 << 20 // bytes of a BuildRequest, and of a BuildMessage
	MaxContextSize  = 2 << 30
	MaxContextFiles = 200_000
	MaxBuildTime    = time.Hour        // with the upload of the context
	MaxBuildWait    = 15 * time.Minute // for the stack's other builds on the node
)

// BuildRequest is the first line of the body of POST /skep/stacks/{name}/build. The context follows it as a tar.
type BuildRequest struct {
	Dockerfile    string            // its text
	Target        string            `json:",omitempty"`
	Args, Labels  map[string]string `json:",omitempty"`
	Secrets       map[string][]byte `json:",omitempty"`
	NoCache, Pull bool              `json:",omitempty"`
	// Auth has the client's credentials, by registry.
	Auth map[string]registry.AuthConfig `json:",omitempty"`
}

// BuildMessage is a line of the answer to a BuildRequest. The last one has Image or Error.
type BuildMessage struct {
	Status json.RawMessage `json:",omitempty"` // a SolveStatus of BuildKit's client
	Image  string          `json:",omitempty"` // the digest of the result
	Error  string          `json:",omitempty"`
}
