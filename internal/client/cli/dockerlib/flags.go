package dockerlib

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/specs/days"
)

// HideDefaults removes the defaults from the help of an update, which keeps the settings that it is not given.
func HideDefaults(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		f.Usage, _, _ = strings.Cut(f.Usage, " (default")
		switch f.Value.Type() {
		case "string":
			f.DefValue = ""
		case "stringSlice":
			f.DefValue = "[]"
		case "duration", "uint16":
			f.DefValue = "0"
		}
	})
}

// AcceptDays makes the flags of a command that take a duration also accept days and weeks.
func AcceptDays(cmd *cobra.Command) {
	if cmd.RunE == nil {
		return
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if own := f.Value; own.Type() == "duration" || f.Name == "since" || f.Name == "until" {
			InterceptFlag(cmd, f.Name, setter{own, func(text string) error { return own.Set(days.ToHours(text)) }})
			if f.DefValue == "0s" {
				f.DefValue = "0" // pflag would show 0s as the default of a type that it does not know
			}
		}
	})
}

// setter is the value of a flag with another Set.
type setter struct {
	pflag.Value
	set func(string) error
}

// Set implements pflag.Value.
func (s setter) Set(text string) error { return s.set(text) }
