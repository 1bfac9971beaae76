package traefik

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/route"
)

// Prefixes of labels.
const (
	routers     = "traefik.http.routers."
	middlewares = "traefik.http.middlewares."
)

const (
	fromFile  = "@file"
	noService = "noop@internal"
	// ownService stands for the tasks of Traefik itself, which users name only because a router needs a service.
	ownService = "traefik@internal"
	maxFiles   = 200
)

// FromFile reports whether a label of the gateway's service stands for something in a file of Traefik's.
func FromFile(label string) bool {
	for _, prefix := range []string{routers, middlewares} {
		if rest, is := strings.CutPrefix(strings.ToLower(label), prefix); is {
			name, _, _ := strings.Cut(rest, ".")
			return strings.HasSuffix(name, fromFile)
		}
	}
	return false
}

// ReadDynamic converts files with dynamic configuration. readFile also reads the files that they name.
func ReadDynamic(names []string, readFile func(path string) ([]byte, error)) (*Setup, error) {
	r := newReader(Source{ReadFile: readFile})
	for _, name := range names {
		if err := r.readDynamic(name); err != nil {
			return nil, err
		}
	}
	r.addRouters()
	for _, s := range r.streams {
		r.lose("%s", s)
	}
	r.finish()
	return r.Setup, nil
}

// readFileProvider converts the files of the provider. o is nil if Traefik has none.
func (r *reader) readFileProvider(o options) (err error) {
	var names []string
	dir, file := o.take("directory"), o.take("filename")
	if dir != "" {
		if names, err = r.List(r.abs(dir)); errors.Is(err, fs.ErrNotExist) {
			r.note("the directory %s of the file provider does not exist", dir)
		} else if err != nil {
			return err
		}
		names = slices.DeleteFunc(names, func(name string) bool {
			return !slices.Contains([]string{".toml", ".yml", ".yaml"}, strings.ToLower(path.Ext(name)))
		})
	} else if file != "" {
		names = []string{file}
	}
	if slices.Sort(names); len(names) > maxFiles {
		return fmt.Errorf("%s: the directory has more than %d files", dir, maxFiles)
	}
	for _, name := range names {
		if err := r.readDynamic(name); errors.Is(err, fs.ErrNotExist) {
			r.note("the file %s of the file provider does not exist", name)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// envTemplate matches the one use of templates in files that is understood.
var envTemplate = regexp.MustCompile("{{\\s*env\\s+[\"`](\\w+)[\"`]\\s*}}")

// readDynamic converts a file. As in Traefik, the first file that defines a name counts.
func (r *reader) readDynamic(file string) error {
	data, err := r.readFile(file)
	if err != nil {
		return err
	}
	if r.Spec != nil && len(data) <= MaxFile { // only a service has variables; parseFile refuses a larger file
		data = envTemplate.ReplaceAllFunc(data, func(t []byte) []byte { return []byte(r.env[string(envTemplate.FindSubmatch(t)[1])]) })
	}
	for i, line := range bytes.Split(data, []byte("\n")) {
		if before, _, has := bytes.Cut(line, []byte("{{")); has && !bytes.HasPrefix(bytes.TrimSpace(before), []byte("#")) {
			return fmt.Errorf("%s: line %d has a template: write its value instead", file, i+1)
		}
	}
	o, err := parseFile(file, data)
	if err != nil {
		return err
	}
	if len(o) == 0 {
		r.note("the file %s defines nothing", file)
	}
	for name, m := range o.sections("http.middlewares") {
		qualify(m, "chain.middlewares")
		r.addMiddleware(name+fromFile, m)
	}
	for name, router := range o.sections("http.routers") {
		qualify(router, "middlewares")
		qualify(router, "service")
		r.routers = append(r.routers, namedOptions{name + fromFile, router})
	}
	for _, protocol := range []string{"tcp", "udp"} {
		for name, router := range o.sections(protocol + ".routers") {
			r.streams = append(r.streams, stream{protocol, name + fromFile, router.list("entrypoints")})
		}
		o.section(protocol) // removes the other options of the protocol, so that they are not reported as ignored
	}
	for name := range o.sections("http.services") {
		r.ignored = append(r.ignored, "http.services."+name)
	}
	r.readTLS(o)
	if r.Origin != r.abs(file) { // in the file of the static configuration, the other options are static ones
		r.ignored = append(r.ignored, o.names("")...)
	}
	return nil
}

// qualify marks the names in a list that have no provider as those of a file.
func qualify(o options, key string) {
	names := o.list(key)
	for i, name := range names {
		if !strings.Contains(name, "@") {
			names[i] += fromFile
		}
	}
	if len(names) > 0 {
		o[key] = strings.Join(names, ",")
	}
}

// localName returns a name in lower case, without the suffix of the providers that read labels.
func localName(name string) string {
	return strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(name), "@docker"), "@swarm")
}

// add sets the labels of a router or middleware, unless one with that name is defined already.
func (r *reader) add(prefix, name string, o options) {
	if r.defined[prefix+name] {
		r.note("%s%s is defined twice, and the first definition counts", strings.TrimPrefix(prefix, "traefik."), name)
		return
	}
	r.defined[prefix+name] = true
	for key, value := range o {
		r.Labels[prefix+name+"."+key] = value
	}
}

// addMiddleware adds a middleware with the content of the files that it names. If a file cannot be read, routers that
// use the middleware refuse their requests.
func (r *reader) addMiddleware(name string, o options) {
	if file := o["basicauth.usersfile"]; file != "" {
		if data, err := r.readFile(file); err != nil {
			r.note("the middleware %s lacks its users: %v", name, err)
		} else {
			var users []string
			for line := range strings.Lines(string(data)) {
				if line = strings.TrimSpace(line); strings.Contains(line, ":") && line[0] != '#' {
					users = append(users, line)
				}
			}
			delete(o, "basicauth.usersfile")
			o["basicauth.users"] = strings.Join(append(users, o.list("basicauth.users")...), ",")
		}
	}
	if file := o["forwardauth.tls.ca"]; file != "" && !strings.Contains(file, "-----BEGIN") {
		if data, err := r.readFile(file); err != nil {
			r.note("the middleware %s lacks its CA: %v", name, err)
		} else if !bytes.Contains(data, []byte("PRIVATE KEY")) {
			o["forwardauth.tls.ca"] = string(data)
		}
	}
	r.add(middlewares, name, o)
}

// addRouters adds the routers that were read. A router whose servers are not tasks of the swarm is added too and refuses
// its requests, because a broader router would otherwise get them without its middlewares. A router that leads to
// Traefik itself is added only if it has a rule and redirects.
func (r *reader) addRouters() {
	gateway := route.Parse("", r.Labels)
	for _, router := range r.routers {
		o := router.options
		if o["tls.certresolver"] != "" {
			r.addWildcards(maps.Clone(o), "tls.domains")
		}
		if service := strings.ToLower(o["service"]); service != noService && strings.HasSuffix(service, "@internal") {
			if o["rule"] == "" || !redirects(gateway, o["middlewares"], service == ownService) {
				r.note("the router %s leads to Traefik itself, and is left out", router.name)
				continue
			}
			o["service"] = noService
		} else if plain, _ := r.Settings.EntryPoints(); slices.Contains(plain, strings.ToLower(o["entrypoints"])) &&
			strings.HasSuffix(service, fromFile) && redirects(gateway, o["middlewares"], false) {
			o["service"] = noService // Traefik needs a service, which gets no request
		}
		r.add(routers, router.name, o)
	}
}

// readTLS converts the options and certificates of a file.
func (r *reader) readTLS(o options) {
	for name, t := range o.sections("tls.options") {
		var refusal Refusal
		version, clientAuth := t.take("minversion"), t.section("clientauth")
		if kind := clientAuth["clientauthtype"]; kind != "NoClientCert" && (kind != "" || clientAuth["cafiles"] != "") {
			refusal.Reason = fmt.Sprintf("the TLS options %s ask for client certificates, which the gateway does not check", name)
		} else if version == "VersionTLS13" {
			refusal = Refusal{fmt.Sprintf("the TLS options %s ask for TLS 1.3, and the gateway also accepts 1.2", name), "ignore-tls-options"}
		}
		if r.tlsOptions[name].Reason == "" {
			r.tlsOptions[name] = refusal
		}
		r.ignored = append(r.ignored, t.names("tls.options."+name+".")...)
	}
	for _, pair := range o.sections("tls.certificates") {
		r.addCertificate(pair)
	}
	if pair := o.section("tls.stores.default.defaultcertificate"); pair != nil {
		r.addCertificate(pair)
	}
}

func (r *reader) addCertificate(pair options) {
	c := Certificate{File: pair["certfile"]}
	for _, value := range []string{pair["certfile"], pair["keyfile"]} {
		data, err := []byte(value), error(nil)
		if strings.Contains(value, "-----BEGIN") {
			c.File = "the file provider"
		} else if data, err = r.readFile(value); err != nil {
			r.note("a certificate is left out: %v", err)
			return
		}
		c.PEM = append(append(c.PEM, bytes.TrimSpace(data)...), '\n')
	}
	if !slices.ContainsFunc(r.Certificates, func(other Certificate) bool { return bytes.Equal(other.PEM, c.PEM) }) {
		r.Certificates = append(r.Certificates, c)
	}
}

// labelOptions returns the labels of a service as options.
func labelOptions(all map[string]string) options {
	o := options{}
	for name, value := range all {
		o[strings.ToLower(name)] = strings.TrimSpace(value)
	}
	return o
}

// visible reports whether Traefik reads the labels of a service.
func (s *Setup) visible(all map[string]string) bool {
	return labelOptions(all).boolean("traefik.enable", s.Settings.Expose == route.ExposeAll) &&
		(len(s.Settings.Constraints) == 0 || slices.ContainsFunc(s.Settings.Constraints, func(constraint string) bool {
			key, want, _ := strings.Cut(constraint, "=")
			value, has := all[key]
			return constraint == route.AnyConstraint || has && value == want
		}))
}

// readOwnLabels converts the middlewares of Traefik's own service, and reads its routers.
func (r *reader) readOwnLabels() {
	if !r.visible(r.spec.Labels) {
		return
	}
	o, own := labelOptions(r.spec.Labels), map[string]options{}
	for name, m := range o.sections("traefik.http.middlewares") {
		r.addMiddleware(name, m)
	}
	maps.Insert(own, o.sections("traefik.http.services"))
	for name, router := range o.sections("traefik.http.routers") {
		service := localName(router["service"])
		if service == "" && len(own) == 1 {
			service = slices.Collect(maps.Keys(own))[0]
		}
		// A server with a URL is no task, so the router gets a service name that the gateway does not serve.
		if servers, defined := own[service]; servers["loadbalancer.server.url"] != "" {
			router["service"] = service + "@traefik"
		} else if defined || service == "" {
			router["service"] = ownService
		}
		r.routers = append(r.routers, namedOptions{name, router})
	}
}

// redirects reports whether a list of middlewares has a redirection. If lenient is set, redirectregex counts too, and
// so does a middleware that the gateway's service does not define.
func redirects(gateway *route.Config, names string, lenient bool) bool {
	pending, seen := splitList(names), map[string]bool{}
	for i := 0; i < len(pending); i++ {
		name := localName(pending[i])
		definition, defined := gateway.Middlewares[name]
		if !defined && lenient {
			return true
		} else if seen[name] {
			continue
		}
		seen[name] = true
		for _, m := range definition {
			_, scheme := m.(*route.RedirectScheme)
			if _, regex := m.(*route.RedirectRegex); scheme || regex && lenient {
				return true
			} else if chain, is := m.(*route.Chain); is {
				pending = append(pending, chain.Names...)
			}
		}
	}
	return false
}

// Merge adds labels to those of the gateway's service. A router or middleware replaces all labels of the one with its name.
func Merge(gateway, labels map[string]string) {
	object := func(label string) string {
		parts := strings.SplitN(strings.ToLower(label), ".", 5)
		return strings.Join(parts[:min(len(parts), 4)], ".")
	}
	replaced := map[string]bool{}
	for label := range labels {
		replaced[object(label)] = true
	}
	maps.DeleteFunc(gateway, func(label, _ string) bool { return replaced[object(label)] })
	maps.Copy(gateway, labels)
}
