package daemon

import (
	"io"

	"github.com/spf13/pflag"
)

// Setting describes a flag of `skep daemon` and its key in daemon.json, for the reference.
type Setting struct {
	Flag    string // "" if the setting is only in the file
	Short   string // one-letter form of the flag, or ""
	Key     string // "" if the setting is only a flag
	Default string
	Usage   string   // "" if the setting is not supported
	Note    string   // a restriction, or why the setting is not supported
	Support string   // works, idle, ignored or refused
	Allowed []string // values of an ignored or refused setting that match what skep does anyway
	Reloads bool     // SIGHUP applies a change
}

// Settings returns every setting that the daemon knows.
func Settings() (all []Setting) {
	c := Default()
	fs := pflag.NewFlagSet("daemon", pflag.ContinueOnError)
	fs.SetOutput(io.Discard)
	addFlags(fs, &c)
	for _, s := range settings {
		out := Setting{Flag: s.flag, Note: s.note, Support: s.support.String(), Allowed: s.allowed, Reloads: s.reloads}
		if s.inFile() {
			out.Key = s.name()
		}
		if proxies[s.flag] {
			out.Key = "proxies." + out.Key
		}
		if f := fs.Lookup(s.flag); f != nil {
			out.Short = f.Shorthand
			if s.support == works {
				out.Usage, out.Default = f.Usage, f.DefValue
			}
		}
		all = append(all, out)
	}
	return all
}
