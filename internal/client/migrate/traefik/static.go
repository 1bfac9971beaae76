package traefik

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// static returns the static configuration. Traefik takes all of it from one place: a file if it finds one, or else
// its arguments, or else its variables.
func (r *reader) static() (options, error) {
	c := r.Spec.TaskTemplate.ContainerSpec
	flags, err := r.parseFlags(slices.Concat(c.Command, c.Args))
	if err != nil {
		return nil, err
	}
	candidates := []string{flags.take("configfile")}
	for _, dir := range []string{"/etc/traefik", r.env["XDG_CONFIG_HOME"] + "/", r.home() + "/.config", "."} {
		for _, extension := range []string{".toml", ".yaml", ".yml"} {
			candidates = append(candidates, path.Join(dir, "traefik"+extension))
		}
	}
	for _, name := range candidates {
		if name == "" {
			continue
		}
		data, err := r.readFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		if r.Origin = r.abs(name); len(flags) > 0 {
			r.note("Traefik ignores its arguments, because it has the file %s", r.Origin)
		}
		return parseFile(name, data)
	}
	if len(flags) > 0 {
		r.Origin = "its arguments"
		return flags, nil
	}
	r.Origin = "its variables"
	return parseVariables(r.env), nil
}

func (r *reader) home() string {
	if home, has := r.env["HOME"]; has {
		return home
	}
	return "/root"
}

// parseFlags returns the options in a command line.
func (r *reader) parseFlags(words []string) (options, error) {
	program := slices.IndexFunc(words, func(w string) bool { return path.Base(w) == "traefik" || strings.HasPrefix(w, "--") })
	for _, word := range words {
		if strings.HasPrefix(word, "--") {
			break
		}
		if strings.Contains(word, " --") || strings.Contains(word, "\n--") {
			return nil, errors.New("a shell computes its arguments, so they are not known: write them as a list under command")
		}
	}
	if words = words[max(program, 0):]; len(words) > 0 && !strings.HasPrefix(words[0], "-") {
		words = words[1:]
	}
	o := options{}
	for i := 0; i < len(words); i++ {
		if !strings.HasPrefix(words[i], "-") {
			r.note("Traefik ignores its arguments from number %d on, which is no option", i+1)
			break
		}
		name, value, has := strings.Cut(strings.TrimLeft(words[i], "-"), "=")
		name = strings.ToLower(name)
		if !has && i+1 < len(words) && words[i+1] != "" && !strings.HasPrefix(words[i+1], "-") {
			i, value = i+1, words[i+1]
		} else if !has {
			value = "true"
		}
		last := name[strings.LastIndex(name, ".")+1:]
		// An option that is a list may be repeated.
		if before, twice := o[name]; twice && slices.Contains([]string{"middlewares", "trustedips", "sans", "resolvers", "cacertificates"}, last) {
			value = before + "," + value
		}
		o[name] = value
	}
	return o, nil
}

// parseVariables returns the options in variables TRAEFIK_…. Stack files often have others with that prefix.
func parseVariables(env map[string]string) options {
	roots := []string{
		"accesslog", "api", "certificatesresolvers", "core", "entrypoints", "experimental", "global", "hostresolver", "log", "metrics", "ocsp",
		"ping", "providers", "serverstransport", "spiffe", "tcpserverstransport", "tracing",
	}
	o := options{}
	for name, value := range env {
		rest, is := strings.CutPrefix(name, "TRAEFIK_")
		parts := strings.Split(strings.ToLower(rest), "_")
		if !is || !slices.Contains(roots, parts[0]) {
			continue
		}
		key := parts[0]
		for i, part := range parts[1:] {
			if parts[i] == "domains" { // parts[i] is the previous part, so this one is an index
				key += fmt.Sprintf("[%s]", part)
			} else {
				key += "." + part
			}
		}
		o[key] = value
	}
	return o
}
