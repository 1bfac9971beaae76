package servicecmd

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// labelFlags returns the labels with a flag that docker does not have. Each flag sets its label, which other
// clients can set as well.
func labelFlags() []labels.Label {
	return slices.DeleteFunc(labels.All(), func(l labels.Label) bool { return l.Usage == "" })
}

// addLabelFlags adds the flags to docker's `service create` and `service update`. With a schedule, a new service
// is a job unless --mode says something else.
func addLabelFlags(service *cobra.Command) {
	for _, name := range []string{"create", "update"} {
		cmd := dockerlib.Child(service, name)
		add, remove, publish := "label", "", "publish"
		if name == "update" {
			add, remove, publish = "label-add", "label-rm", "publish-add"
		}
		dockerlib.TakeAddresses(cmd.Flags().Lookup(publish))
		for _, f := range labelFlags() {
			usage := f.Usage
			if remove != "" {
				usage += `; "" removes it`
			}
			cmd.Flags().String(f.Flag, "", usage)
			if slices.Contains([]string{labels.Follow, labels.HookOnCreate, labels.KeepData, labels.ShareData}, f.Name) { // the value is optional
				cmd.Flags().Lookup(f.Flag).NoOptDefVal = "true"
			}
		}
		dockerlib.Wrap(cmd, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
			if mode := cmd.Flags().Lookup("mode"); mode != nil && !mode.Changed && cmd.Flags().Changed("schedule") {
				if err := mode.Value.Set("replicated-job"); err != nil {
					return err
				}
			}
			for _, f := range labelFlags() {
				flag := cmd.Flags().Lookup(f.Flag)
				to, value := add, f.Name+"="+flag.Value.String()
				if remove != "" && flag.Value.String() == "" {
					to, value = remove, f.Name
				}
				if !flag.Changed {
					continue
				}
				if err := cmd.Flags().Set(to, value); err != nil {
					return err
				}
			}
			return run(cmd, args)
		})
	}
}
