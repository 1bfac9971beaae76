package cluster

// Survey is what a job has read in the newest commit of a draft, without building or changing anything.
type Survey struct {
	Commit, Subject string
	// File is the text of the project's first Compose file, which FileName names. For a folder without one it
	// is the implied file, and Implied is set. It is empty if it has more than MaxSurveyFile bytes.
	File, FileName string `json:",omitempty"`
	Implied        bool   `json:",omitempty"`
	// Evidence says what was recognised and why, if skep generates the Dockerfile.
	Evidence []string `json:",omitempty"`

	Services []SurveyedService `json:",omitempty"`
	// Site is the service and port that a host name would lead to. Its HostName is the swarm's default for the stack, or
	// "" if there is none. Its Service is empty if the files do not say which service it is.
	Site StackSite `json:",omitzero"`
	// Variables are those of .env.example in its order, and then the others that the files use and nothing sets.
	// Generated ones are left out.
	Variables []SurveyedVariable `json:",omitempty"`
	// Obstacles would keep the commit from being deployed with the stack's present values and seal. Host names that the
	// seal lacks are not among them.
	Obstacles []Obstacle `json:",omitempty"`
}

// MaxSurveyFile limits Survey.File.
const MaxSurveyFile = 32 << 10

// MaxObstacles limits the obstacles of a Survey or a GitRun.
const MaxObstacles = 50

// SurveyedService is a service in a Survey.
type SurveyedService struct {
	Name  string // as in the files
	Image string `json:",omitempty"` // empty if it is built
	// Ports are the TCP ports of its tasks that the files publish or expose.
	Ports []uint16 `json:",omitempty"`
	// HostNames are those that the files give it.
	HostNames []string `json:",omitempty"`
	// HasData means that it writes to a volume. Backup is the schedule that the files give it.
	HasData bool   `json:",omitempty"`
	Backup  string `json:",omitempty"`
}

// SurveyedVariable is a variable that a user may want to set.
type SurveyedVariable struct {
	Name string
	// Example is its value in .env.example, and Comment the comment above it.
	Example, Comment string `json:",omitempty"`
	// Required means that the commit is refused or held without a value.
	Required bool `json:",omitempty"`
}

// Obstacle is a reason why a commit cannot be deployed.
type Obstacle struct {
	// Text says what is wrong. If Needs is set, it does not say what to do.
	Text string
	// If Needs is empty, the managers know no setting that removes the obstacle.
	Needs   Need   `json:",omitempty"`
	Subject string `json:",omitempty"`
	// With NeedsPort, Service is the one that publishes the port, and Target is the port of its tasks.
	Service string `json:",omitempty"`
	Target  uint16 `json:",omitempty"`
}

// Need is the kind of setting that removes an Obstacle.
type Need string

// The kinds, each with its Obstacle.Subject.
const (
	NeedsVariable Need = "variable" // its name; empty if the project's .env is missing, which any variable replaces
	NeedsSecret   Need = "secret"   // its key in the files
	NeedsPort     Need = "port"     // the published port that the seal lacks; a host name for it helps too
	NeedsSite     Need = "site"     // none: the stack's host name needs its service
)
