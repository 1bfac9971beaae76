package traefik

import (
	"io/fs"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/route"
)

const usual = "--providers.swarm --entrypoints.web.address=:80 --entrypoints.websecure.address=:443 "

type files map[string]string

func (f files) read(name string) ([]byte, error) {
	if data, has := f[name]; has {
		return []byte(data), nil
	}
	return nil, &fs.PathError{Op: "read", Path: name, Err: fs.ErrNotExist}
}

func (f files) list(dir string) (names []string, err error) {
	for name := range f {
		if strings.HasPrefix(name, dir+"/") {
			names = append(names, name)
		}
	}
	return names, nil
}

// service returns a service in the network "edge". Labels are KEY=VALUE, where T. stands for traefik.http.
func service(name string, labels ...string) *swarm.ServiceSpec {
	spec := &swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name, Labels: map[string]string{}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{}, Networks: []swarm.NetworkAttachmentConfig{{Target: "edge"}}},
	}
	for _, label := range labels {
		key, value, _ := strings.Cut(label, "=")
		spec.Labels[strings.Replace(key, "T.", "traefik.http.", 1)] = value
	}
	return spec
}

// proxy returns a Traefik that publishes ports 80 and 443.
func proxy(args string, labels ...string) *swarm.ServiceSpec {
	spec := service("proxy", labels...)
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "traefik:v3", Args: strings.Fields(args)}
	spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80, PublishedPort: 80}, {TargetPort: 443, PublishedPort: 443}}}
	return spec
}

func read(t *testing.T, spec *swarm.ServiceSpec, f files) *Setup {
	t.Helper()
	s, err := Read(Source{Spec: spec, HTTPPort: 80, HTTPSPort: 443, ReadFile: f.read, List: f.list})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Settings.Validate(); err != nil {
		t.Fatal(err)
	}
	return s
}

func same(t *testing.T, what string, got, want any) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func mentions(t *testing.T, texts []string, want string) {
	t.Helper()
	if !strings.Contains(strings.Join(texts, "\n"), want) {
		t.Errorf("%q lacks %q", texts, want)
	}
}

func TestStaticConfigurationComesFromOnePlace(t *testing.T) {
	yaml := "entryPoints:\n  FromFile: {address: ':80'}\nproviders:\n  swarm: {}\n"
	toml := "[entryPoints.toml]\naddress = ':80'\n[providers.swarm]\n"
	for _, c := range []struct {
		args  string
		files files
		want  string
	}{
		{"", nil, "env"},
		{"traefik --providers.swarm --entryPoints.Flag.address :80", nil, "flag"},
		{usual, files{"/etc/traefik/traefik.yml": yaml}, "fromfile"},
		{usual, files{"/traefik.yaml": yaml}, "fromfile"},
		{"", files{"/etc/traefik/traefik.yml": yaml, "/etc/traefik/traefik.toml": toml}, "toml"},
		{"--configFile=/c.yml", files{"/c.yml": yaml, "/etc/traefik/traefik.toml": toml}, "fromfile"},
	} {
		spec := proxy(c.args)
		spec.TaskTemplate.ContainerSpec.Env = []string{"TRAEFIK_ENTRYPOINTS_ENV_ADDRESS=:80", "TRAEFIK_PROVIDERS_SWARM=true", "TRAEFIK_MY_HOST=a"}
		s := read(t, spec, c.files)
		same(t, c.args, s.Settings.Plain.Names, []string{c.want})
		same(t, c.args, s.Refusals, []Refusal(nil))
	}
}

func TestUnreadableConfigurationIsAnError(t *testing.T) {
	script := proxy("")
	script.TaskTemplate.ContainerSpec.Command = []string{"sh", "-c", "exec traefik --providers.swarm.constraints=$X"}
	dynamic := proxy(usual + "--providers.file.filename=/d.yml")
	for want, source := range map[string]Source{
		"a shell computes":       {Spec: script, ReadFile: files{}.read},
		"/traefik.toml: line 2":  {Spec: proxy(usual), ReadFile: files{"/traefik.toml": "a=1\nb"}.read},
		"line 2 has a template":  {Spec: dynamic, ReadFile: files{"/d.yml": "tls:\n{{ range $i := until 3 }}"}.read},
		"has several documents":  {Spec: dynamic, ReadFile: files{"/d.yml": "http: {}\n---\ntls: {}"}.read},
		"differ only in case":    {Spec: dynamic, ReadFile: files{"/d.yml": "http: {middlewares: {a: {compress: {}}, A: {compress: {}}}}"}.read},
		`the name "a.b" has a d`: {Spec: dynamic, ReadFile: files{"/d.yml": "http: {middlewares: {a.b: {compress: {}}}}"}.read},
		"permission denied":      {Spec: dynamic, ReadFile: func(string) ([]byte, error) { return nil, fs.ErrPermission }},
	} {
		if _, err := Read(source); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOnlyPublishedEntryPointsGetThePorts(t *testing.T) {
	spec := proxy("--providers.swarm --entrypoints.web.address=:80 --entrypoints.public.address=:8000 --entrypoints.websecure.address=:443 " +
		"--entrypoints.mqtt.address=:1883 --entrypoints.quic.address=:8000/udp")
	spec.EndpointSpec.Ports = []swarm.PortConfig{{TargetPort: 8000, PublishedPort: 80}, {TargetPort: 1883, PublishedPort: 1883}}
	s := read(t, spec, nil)
	plain, secure := s.Settings.EntryPoints()
	same(t, "names", slices.Concat(plain, secure), []string{"public", "none-secure"})
	same(t, "remaining", s.Remaining, []string{"mqtt"})
}

func TestUseOfHTTPSFollowsTheEntryPoints(t *testing.T) {
	const redirect, tls = "--entrypoints.web.http.redirections.entrypoint.to=websecure ", "--entrypoints.websecure.http.tls "
	for args, want := range map[string]string{
		"":             "explicit ",
		redirect:       "explicit ",
		tls:            "optional local",
		redirect + tls: "always local",
		redirect + tls + "--entrypoints.web.http.redirections.entrypoint.priority=1": "optional local",
		tls + "--entrypoints.websecure.asdefault":                                    "preferred local",
		"--entrypoints.websecure.http.tls.certresolver=le":                           "optional acme",
	} {
		s := read(t, proxy(usual+args), nil)
		same(t, args, s.Settings.HTTPS+" "+s.Settings.Issuer, want)
		same(t, args+": redirection", s.Labels[routers+"entrypoint-web.entrypoints"] == "web", strings.Contains(args, redirect))
	}
}

func TestProtectionsCarryOver(t *testing.T) {
	spec := proxy(usual + "--providers.swarm.exposedByDefault=false --entrypoints.websecure.http.middlewares=Office@swarm " +
		"--entrypoints.websecure.http.middlewares=sso@file --entrypoints.web.forwardedheaders.trustedips=10.1.0.1,10.2.0.0/16 " +
		"--entrypoints.websecure.forwardedheaders.insecure --entrypoints.web.http.maxheaderbytes=9")
	c := spec.TaskTemplate.ContainerSpec
	c.Args = append(c.Args, "--providers.swarm.constraints=(Label(`zone`, `public`) || Label(\"Tier\",\"edge\"))")
	s := read(t, spec, nil)
	same(t, "expose", s.Settings.Expose, route.ExposeEnabled)
	same(t, "constraints", s.Settings.Constraints, []string{"zone=public", "Tier=edge"})
	same(t, "middlewares", s.Settings.Secure.Middlewares, []string{"office", "sso@file"})
	if want := []netip.Prefix{netip.MustParsePrefix("10.1.0.1/32"), netip.MustParsePrefix("10.2.0.0/16")}; !slices.Equal(s.TrustedProxies, want) {
		t.Errorf("trusted proxies: %v", s.TrustedProxies)
	}
	same(t, "ports without trust", []bool{s.Settings.Plain.Direct, s.Settings.Secure.Direct}, []bool{false, true})
	mentions(t, s.Notes, "believes every client")
	mentions(t, s.Notes, "entrypoints.web.http.maxheaderbytes")
	same(t, "refusals", s.Refusals, []Refusal(nil))
}

func TestWeakerProtectionIsRefused(t *testing.T) {
	f := files{
		"/default.yml": "tls: {options: {default: {clientAuth: {caFiles: [/ca.pem]}}}}",
		"/modern.yml":  "tls: {options: {default: {minVersion: VersionTLS13}}}",
		"/named.yml":   "tls: {options: {staff: {clientAuth: {clientAuthType: RequireAnyClientCert}}}}",
	}
	for args, want := range map[string]string{
		usual + "--providers.swarm.constraints=Label(`a`,`b`)&&Label(`c`,`d`)":                             "not by Label",
		usual + "--providers.swarm.constraints=!(Label(`a`,`b`)||Label(`c`,`d`))":                          "not by !(",
		usual + "--providers.file.filename=/default.yml":                                                   "default ask for client certificates",
		usual + "--providers.file.filename=/modern.yml":                                                    "TLS 1.3",
		usual + "--providers.file.filename=/named.yml --entrypoints.websecure.http.tls.options=staff@file": "and the entry point websecure has them",
		usual + "--entrypoints.websecure.http.tls.options=gone@file":                                       "no file defines",
		usual + "--entrypoints.web.address=10.0.0.1:80":                                                    "listens only at 10.0.0.1",
		usual + "--entrypoints.web.http.tls":                                                               "has TLS on port 80",
		usual + "--entrypoints.inner.address=:81 --entrypoints.inner.asdefault":                            "asDefault",
		"--providers.swarm --entrypoints.web.address=:81":                                                  "no entry point on port 80",
		"--providers.docker --entrypoints.web.address=:80":                                                 "does not read the labels of services",
	} {
		if s := read(t, proxy(args), f); len(s.Refusals) != 1 || !strings.Contains(s.Refusals[0].Reason, want) {
			t.Errorf("%s: got %q, want %q", args, s.Refusals, want)
		}
	}
}

func TestResolverIsTheOneThatRoutersUse(t *testing.T) {
	s := read(t, proxy(usual+"--certificatesresolvers.a.acme.email=a@a.test --certificatesresolvers.Own.acme.caserver=https://ca.test/dir "+
		"--certificatesresolvers.own.acme.cacertificates=/ca.pem --certificatesresolvers.own.acme.dnschallenge.provider=rfc2136"), files{"/ca.pem": "PEM"})
	if r := s.Resolver([]*swarm.ServiceSpec{service("app", "T.routers.app.tls=true")}); r != nil {
		t.Errorf("no router uses %v", r)
	}
	same(t, "resolver", s.Resolver([]*swarm.ServiceSpec{service("app", "T.routers.app.tls.certResolver=Own")}),
		&Resolver{Name: "own", Directory: "https://ca.test/dir", CA: "PEM\n", Storage: "/acme.json", DNSProvider: "rfc2136"})
}

func TestIsFindsTraefikOnly(t *testing.T) {
	for image, want := range map[string]bool{
		"traefik": true, "hub.test:5000/library/traefik:v2@sha256:1": true, "traefik/whoami": false, "a/traefik-certs": false,
	} {
		spec := service("s")
		spec.TaskTemplate.ContainerSpec.Image = image
		same(t, image, Is(spec), want)
	}
}
