// Package builder implements `skep build`: a client of BuildKit with the flags of Docker's buildx. It uses
// the BuildKit of the daemon through the Engine API.
package builder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/opts"
	"github.com/moby/buildkit/client"
	buildflags "github.com/moby/buildkit/cmd/buildctl/build"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/auth/authprovider"
	"github.com/moby/buildkit/session/secrets/secretsprovider"
	"github.com/moby/buildkit/session/sshforward/sshprovider"
	kiterrors "github.com/moby/buildkit/solver/errdefs"
	"github.com/moby/buildkit/util/progress/progressui"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/filebatch"
	"github.com/skep-dev/skep/internal/skepapi"
)

// buildOptions are the flags of build, which are those of buildx.
type buildOptions struct {
	forSwarm bool // the build is part of a deploy

	file, target, network, iidFile, progress, platform, cgroupParent string
	tags, args, labels, hosts, secrets, ssh, outputs                 []string
	cacheFrom, cacheTo, contexts, noCacheOf                          []string
	attests, annotations                                             []string
	provenance, sbom, metadataFile                                   string
	noCache, pull, quiet, push, load                                 bool
	shm, memory                                                      opts.MemBytes
	swap                                                             opts.MemSwapBytes
	ulimits                                                          *opts.UlimitOpt

	node         string            // id of the node that builds instead of the daemon, or ""; see httpapi
	excludes     []string          // patterns that apply to the context after those of .dockerignore
	secretValues map[string][]byte // contents of secrets by id, for callers that have no --secret flags
}

func defaultProgress() string { return cmp.Or(os.Getenv("BUILDKIT_PROGRESS"), "auto") }

// Command returns `skep build`.
func Command(docker command.Cli) *cobra.Command {
	o := buildOptions{ulimits: opts.NewUlimitOpt(nil)}
	cmd := &cobra.Command{
		Use: "build [OPTIONS] PATH | URL | -", Short: "Build an image from a Dockerfile", Args: dockercli.ExactArgs(1),
		Annotations: map[string]string{"category-top": "4", "aliases": "docker image build, docker build, docker builder build"},
		RunE: func(cmd *cobra.Command, args []string) error {
			return o.run(cmd.Context(), docker, args[0])
		},
		DisableFlagsInUseLine: true,
	}
	o.addFlags(cmd.Flags())
	return cmd
}

func (o *buildOptions) addFlags(f *pflag.FlagSet) {
	f.StringArrayVarP(&o.tags, "tag", "t", nil, `Name and optionally a tag (format: "name:tag")`)
	f.StringVarP(&o.file, "file", "f", "", `Name of the Dockerfile (default: "PATH/Dockerfile")`)
	f.StringArrayVar(&o.args, "build-arg", nil, "Set build-time variables")
	f.StringArrayVar(&o.contexts, "build-context", nil, "Additional build contexts (e.g., name=path)")
	f.StringArrayVar(&o.labels, "label", nil, "Set metadata for an image")
	f.StringVar(&o.target, "target", "", "Set the target build stage to build")
	f.BoolVar(&o.noCache, "no-cache", false, "Do not use cache when building the image")
	f.StringArrayVar(&o.noCacheOf, "no-cache-filter", nil, "Do not cache specified stages")
	f.BoolVar(&o.pull, "pull", false, "Always attempt to pull all referenced images")
	f.BoolVarP(&o.quiet, "quiet", "q", false, "Suppress the build output and print image ID on success")
	f.StringVar(&o.progress, "progress", defaultProgress(),
		`Set type of progress output ("auto", "plain", "tty", "quiet", "rawjson"). Use plain to show container output`)
	f.StringVar(&o.iidFile, "iidfile", "", "Write the image ID to a file")
	f.StringVar(&o.network, "network", "default", `Set the networking mode for the "RUN" instructions during build`)
	f.StringArrayVar(&o.hosts, "add-host", nil, `Add a custom host-to-IP mapping (format: "host:ip")`)
	f.Var(&o.shm, "shm-size", `Shared memory size for build containers`)
	f.VarP(&o.memory, "memory", "m", "Memory limit")
	f.Var(&o.swap, "memory-swap", "Swap limit equal to memory plus swap: -1 to enable unlimited swap")
	f.Var(o.ulimits, "ulimit", "Ulimit options")
	f.StringVar(&o.cgroupParent, "cgroup-parent", "", `Set the parent cgroup for the "RUN" instructions during build`)
	f.StringVar(&o.platform, "platform", os.Getenv("DOCKER_DEFAULT_PLATFORM"), "Set target platform for build")
	f.StringArrayVar(&o.secrets, "secret", nil, `Secret to expose to the build (format: "id=mysecret[,src=/local/secret]")`)
	f.StringArrayVar(&o.ssh, "ssh", nil, `SSH agent socket or keys to expose to the build (format: "default|<id>[=<socket>|<key>[,<key>]]")`)
	f.StringArrayVarP(&o.outputs, "output", "o", nil, `Output destination (format: "type=local,dest=path")`)
	f.BoolVar(&o.push, "push", false, `Shorthand for "--output=type=image,push=true"`)
	f.BoolVar(&o.load, "load", false, `Shorthand for "--output=type=docker"`)
	f.StringArrayVar(&o.cacheFrom, "cache-from", nil, `External cache sources (e.g., "user/app:cache", "type=local,src=path/to/dir")`)
	f.StringArrayVar(&o.cacheTo, "cache-to", nil, `Cache export destinations (e.g., "user/app:cache", "type=local,dest=path/to/dir")`)
	f.StringArrayVar(&o.attests, "attest", nil, `Attestation parameters (format: "type=sbom,generator=image")`)
	f.StringVar(&o.provenance, "provenance", "", `Shorthand for "--attest=type=provenance"`)
	f.StringVar(&o.sbom, "sbom", "", `Shorthand for "--attest=type=sbom"`)
	f.StringArrayVar(&o.annotations, "annotation", nil, "Add annotation to the image")
	f.StringVar(&o.metadataFile, "metadata-file", "", "Write build result metadata to a file")
	// These have no effect: BuildKit has no intermediate containers, and requests only the files that it needs.
	for _, name := range []string{"rm", "force-rm", "compress"} {
		f.Bool(name, true, "")
		f.MarkHidden(name)
	}
}

// run builds the image, and writes the files about it.
func (o *buildOptions) run(ctx context.Context, docker command.Cli, from string) error {
	result, err := o.build(ctx, docker, from, docker.In())
	if err != nil {
		return err
	}
	id := imageID(result)
	if o.quiet && id != "" {
		fmt.Fprintln(docker.Out(), id)
	}
	if o.iidFile != "" {
		if err := os.WriteFile(o.iidFile, []byte(id), 0o666); err != nil {
			return err
		}
	}
	if o.metadataFile != "" {
		return os.WriteFile(o.metadataFile, metadata(result), 0o666)
	}
	return nil
}

// build builds the image and returns what the exporters say of it. It prints the lines of the Dockerfile that caused an error.
func (o *buildOptions) build(ctx context.Context, docker command.Cli, from string, stdin io.ReadCloser) (map[string]string, error) {
	opt, cleanup, err := o.solveOpt(docker, from, stdin)
	defer cleanup()
	if err != nil {
		return nil, err
	}
	kit, err := dialKit(ctx, docker, o.node)
	if err != nil {
		return nil, err
	}
	defer kit.Close()
	if err := fillGateway(ctx, kit, opt.FrontendAttrs); err != nil {
		return nil, err
	}
	display, err := o.display(docker)
	if err != nil {
		return nil, err
	}
	statuses, displayErr := make(chan *client.SolveStatus), make(chan error, 1)
	var warnings []client.VertexWarning
	go func() {
		var err error
		warnings, err = display.UpdateFrom(context.WithoutCancel(ctx), statuses)
		for range statuses { // the display has failed; the build continues
		}
		displayErr <- err
	}()
	res, err := kit.Solve(ctx, nil, opt, statuses)
	if err = errors.Join(err, <-displayErr); err != nil && strings.Contains(err.Error(), errNotAdmin.Error()) { // gRPC keeps only the text
		return nil, errNotAdmin
	}
	if !o.quiet && o.progress != string(progressui.RawJSONMode) {
		printWarnings(docker.Err(), warnings)
	}
	if err != nil {
		for _, s := range kiterrors.Sources(err) {
			s.Print(docker.Err())
		}
		return nil, fmt.Errorf("ERROR: failed to build: %w", err)
	}
	return res.ExporterResponse, nil
}

func imageID(result map[string]string) string {
	return cmp.Or(result[exptypes.ExporterImageDigestKey], result[exptypes.ExporterImageConfigDigestKey])
}

var errNotAdmin = errors.New("building needs the role admin, except by 'skep stack deploy' of a sealed stack. " +
	"If yours is not sealed yet, an admin can seal it: skep stack seal STACK")

// dialKit connects to BuildKit through the daemon. If node is not empty, it is the BuildKit of that node.
func dialKit(ctx context.Context, docker command.Cli, node string) (*client.Client, error) {
	api := docker.Client()
	dial := func(ctx context.Context, path, proto string, meta map[string][]string) (net.Conn, error) {
		all := map[string][]string{}
		if maps.Copy(all, meta); node != "" {
			all[skepapi.BuildNodeHeader] = []string{node}
		}
		conn, err := api.DialHijack(ctx, path, proto, all)
		if errdefs.IsPermissionDenied(err) {
			err = errNotAdmin
		}
		return conn, err
	}
	return client.New(ctx, "", client.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		return dial(ctx, "/grpc", "h2c", nil)
	}), client.WithSessionDialer(func(ctx context.Context, proto string, meta map[string][]string) (net.Conn, error) {
		return dial(ctx, "/session", proto, meta)
	}))
}

// fillGateway replaces host-gateway in --add-host by the address of the host for containers.
func fillGateway(ctx context.Context, kit *client.Client, attrs map[string]string) error {
	const placeholder = "=host-gateway"
	if !strings.Contains(attrs["add-hosts"], placeholder) {
		return nil
	}
	workers, err := kit.ListWorkers(ctx)
	if err != nil {
		return err
	}
	for _, w := range workers {
		if addr := w.Labels["org.mobyproject.buildkit.worker.moby.host-gateway-ip"]; addr != "" {
			attrs["add-hosts"] = strings.ReplaceAll(attrs["add-hosts"], placeholder, "="+addr)
			return nil
		}
	}
	return errors.New("unable to derive the IP value for host-gateway")
}

func (o *buildOptions) display(docker command.Cli) (progressui.Display, error) {
	mode := progressui.DisplayMode(o.progress)
	if o.quiet {
		mode = progressui.QuietMode
	}
	var out io.Writer = docker.Err()
	if docker.Err().IsTerminal() {
		out = os.Stderr // the display needs the size of the terminal
	}
	return progressui.NewDisplay(out, mode)
}

// solveOpt converts the flags to BuildKit's options. cleanup removes its temporary files.
func (o *buildOptions) solveOpt(docker command.Cli, from string, stdin io.ReadCloser) (opt client.SolveOpt, cleanup func(), err error) {
	cleanup = func() {}
	opt = client.SolveOpt{Frontend: "dockerfile.v0", Session: []session.Attachable{
		filebatch.Credentials(authprovider.LoadAuthConfig(docker.ConfigFile())),
	}}
	if opt.FrontendAttrs, err = o.attrs(docker); err != nil {
		return opt, cleanup, err
	}
	if o.network == "host" {
		opt.AllowedEntitlements = []string{"network.host"}
	}
	if opt.Exports, err = o.exports(); err != nil {
		return opt, cleanup, err
	}
	if opt.CacheImports, err = buildflags.ParseImportCache(o.cacheFrom); err != nil {
		return opt, cleanup, err
	}
	if opt.CacheExports, err = buildflags.ParseExportCache(o.cacheTo); err != nil {
		return opt, cleanup, err
	}
	if len(o.secrets) > 0 {
		s, err := buildflags.ParseSecret(o.secrets)
		if err != nil {
			return opt, cleanup, err
		}
		opt.Session = append(opt.Session, s)
	}
	if len(o.secretValues) > 0 {
		opt.Session = append(opt.Session, secretsprovider.FromMap(o.secretValues))
	}
	if len(o.ssh) > 0 {
		agents, err := buildflags.ParseSSH(o.ssh)
		if err != nil {
			return opt, cleanup, err
		}
		s, err := sshprovider.NewSSHAgentProvider(agents)
		if err != nil {
			return opt, cleanup, err
		}
		opt.Session = append(opt.Session, s)
	}
	if cleanup, err = o.addContext(&opt, stdin, from); err != nil {
		return opt, cleanup, err
	}
	files, err := filebatch.NewProvider(opt.LocalMounts)
	opt.Session = append(opt.Session, files)
	return opt, cleanup, err
}

// attrs returns the attributes for BuildKit's Dockerfile frontend.
func (o *buildOptions) attrs(docker command.Cli) (map[string]string, error) {
	all := map[string]string{
		"target": o.target, "platform": o.platform, "cgroup-parent": o.cgroupParent, "image-resolve-mode": "local",
		"no-cache": strings.Join(o.noCacheOf, ","),
	}
	if o.pull {
		all["image-resolve-mode"] = "pull"
	}
	if o.forSwarm {
		all[skepapi.BuildForSwarm] = "true"
	}
	switch o.network {
	case "host", "none":
		all["force-network-mode"] = o.network
	case "", "default":
	default:
		return nil, fmt.Errorf("network mode %q not supported by buildkit", o.network)
	}
	for name, size := range map[string]int64{"shm-size": o.shm.Value(), "memory": o.memory.Value(), "memswap": o.swap.Value()} {
		if size != 0 {
			all[name] = fmt.Sprint(size)
		}
	}
	var hosts, limits []string
	for _, h := range o.hosts {
		name, addr, ok := strings.Cut(strings.Replace(h, "=", ":", 1), ":")
		if !ok || name == "" || addr == "" {
			return nil, fmt.Errorf("invalid host %s", h)
		}
		hosts = append(hosts, name+"="+strings.Trim(addr, "[]"))
	}
	for _, u := range o.ulimits.GetList() {
		limits = append(limits, u.String())
	}
	all["add-hosts"], all["ulimit"] = strings.Join(hosts, ","), strings.Join(limits, ",")
	for k, v := range all {
		if v == "" {
			delete(all, k)
		}
	}
	if o.noCache {
		all["no-cache"] = "" // an empty list stands for all stages
	}
	args := docker.ConfigFile().ParseProxyConfig(docker.Client().DaemonHost(), opts.ConvertKVStringsToMapWithNil(o.args))
	for k, v := range args {
		if v == nil { // --build-arg NAME uses the value of the environment
			if env, ok := os.LookupEnv(k); ok {
				v = &env
			}
		}
		if v != nil {
			all["build-arg:"+k] = *v
		}
	}
	for k, v := range opts.ConvertKVStringsToMap(o.labels) {
		all["label:"+k] = v
	}
	return all, o.addAttests(all)
}

// exports returns the exporters of the result. The default is the image store of the daemon.
func (o *buildOptions) exports() ([]client.ExportEntry, error) {
	for _, t := range o.tags {
		if _, err := reference.ParseNormalizedNamed(t); err != nil {
			return nil, fmt.Errorf("invalid tag %q: %w", t, err)
		}
	}
	var outputs []string
	for _, s := range o.outputs {
		switch {
		case s == "-":
			s = "type=tar"
		case !strings.Contains(s, "="):
			s = "type=local,dest=" + s
		}
		outputs = append(outputs, s)
	}
	if o.push {
		outputs = append(outputs, "type=image,push=true")
	}
	if len(outputs) == 0 {
		outputs = []string{"type=moby"}
	}
	for i, s := range outputs {
		if s == "type=docker" { // without a dest, the image goes into the daemon's store: the exporter "moby"
			outputs[i] = "type=moby"
		}
	}
	all, err := buildflags.ParseOutput(outputs)
	if err != nil {
		return nil, err
	}
	if o.load && !slices.ContainsFunc(all, inImageStore) {
		all = append(all, client.ExportEntry{Type: "moby", Attrs: map[string]string{}})
	}
	for i := range all {
		// The exporters local and tar write files, not an image that could have a name.
		if _, named := all[i].Attrs["name"]; !named && len(o.tags) > 0 && all[i].Type != "local" && all[i].Type != "tar" {
			all[i].Attrs["name"] = strings.Join(o.tags, ",")
		}
		for _, a := range o.annotations {
			k, v, ok := annotate(a)
			if !ok {
				return nil, fmt.Errorf("invalid annotation %q, expected key=value", a)
			}
			all[i].Attrs[k] = v
		}
	}
	return all, nil
}

// inImageStore reports whether an exporter adds the image to the image store of the daemon.
func inImageStore(e client.ExportEntry) bool {
	return e.Type == "moby" || e.Type == client.ExporterImage && e.Attrs["store"] != "false"
}
