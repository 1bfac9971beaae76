package compose

// Build is how the image of a service is built. Lists have the format of the flags of `skep build`.
type Build struct {
	Context    string // a directory or a URL
	Dockerfile string // a path, or a name in a remote context; "" for the default
	Inline     string // the text of the Dockerfile, instead of a file
	Target     string
	Network    string
	Provenance string
	SBOM       string
	ShmSize    int64

	Args, Labels, Contexts, Hosts, SSH, Ulimits []string
	CacheFrom, CacheTo, NoCacheStages           []string
	NoCache, Pull                               bool

	Image     string   // the name of the result in the service
	Tags      []string // the names that it gets on its node
	Platforms []string // those that the file allows; empty for all
	// Named means that the file also names an image, so that the service can be deployed without a build.
	Named bool
	// Preferred means that the build is used even if a registry has the image (pull_policy: build).
	Preferred bool
	// Excludes returns patterns that apply after those of .dockerignore. It may be nil.
	Excludes func() []string `json:"-"`
	// Secrets returns the content of each secret by its id. It may run a command.
	Secrets map[string]func() ([]byte, error) `json:"-"`
}
