package stack

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const maintenanceLong = `Answer the visitors of a stack with a maintenance page

With "on", the gateway answers the requests for all sites of the stack with
status 503 and a page, until "off". The services keep running. Deploys,
rollbacks and jobs work as usual, and do not end it. Without either word, the
command shows the state.`

func maintenanceCommand(docker command.Cli) *cobra.Command {
	var pageFile string
	cmd := &cobra.Command{
		Use: "maintenance [OPTIONS] STACK [on|off]", Short: "Answer the visitors of a stack with a maintenance page",
		Long: maintenanceLong, Args: dockercli.RequiresRangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			stack := args[0]
			if err := checkName(stack); err != nil {
				return err
			}

			method, body, err := maintenanceRequest(args[1:], pageFile)
			if err != nil {
				return err
			}

			var status skepapi.MaintenanceStatus
			if err := rawapi.CallJSON(cmd.Context(), docker.Client(), method, pathOf(stack, "maintenance"), body, &status); err != nil {
				return err
			}

			printMaintenance(docker.Out(), stack, status.Maintenance)
			for _, warning := range MaintenanceWarnings(status) {
				fmt.Fprintln(docker.Err(), "WARNING:", sanitize.Line(warning))
			}

			return nil
		},
	}
	cmd.Flags().StringVar(&pageFile, "page", "", "HTML file to show in place of the plain page; its scripts do not run")

	return cmd
}

// maintenanceRequest returns the request for the arguments after the stack's name.
func maintenanceRequest(args []string, pageFile string) (method string, body any, err error) {
	switch state := strings.Join(args, ""); {
	case state == "on":
		page, err := readPage(pageFile)
		return http.MethodPost, skepapi.MaintenanceRequest{Page: page}, err
	case len(args) > 0 && state != "off":
		return "", nil, errs.Invalidf("invalid state %q: write on or off", state)
	case pageFile != "":
		return "", nil, errs.Invalidf("--page needs the state on")
	case state == "off":
		return http.MethodDelete, nil, nil
	}

	return http.MethodGet, nil, nil
}

// readPage returns the content of the file of --page. If name is empty, it returns nil.
func readPage(name string) ([]byte, error) {
	if name == "" {
		return nil, nil
	}

	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	page, err := io.ReadAll(io.LimitReader(file, cluster.MaxMaintenancePage+1))
	switch {
	case err != nil:
		return nil, err
	case len(page) > cluster.MaxMaintenancePage:
		return nil, errs.Invalidf("the page %s has more than %d KiB", name, cluster.MaxMaintenancePage>>10)
	case len(bytes.TrimSpace(page)) == 0:
		return nil, errs.Invalidf("the page %s is empty", name)
	}

	return page, nil
}

// printMaintenance prints the state of a stack. m is nil unless it is in maintenance.
func printMaintenance(w io.Writer, stack string, m *skepapi.Maintenance) {
	if m == nil {
		fmt.Fprintf(w, "Stack %s is not in maintenance.\n", stack)
		return
	}

	page := "a plain page"
	if m.OwnPage {
		page = "its own page"
	}

	fmt.Fprintf(w, "Stack %s is in maintenance since %s, by %s.\n", stack, m.Since.Local().Format(timeLayout), sanitize.Line(m.Who))
	fmt.Fprintf(w, "Visitors get status 503 and %s until: skep stack maintenance %s off\n", page, stack)
}

// MaintenanceWarnings returns how visitors get something other than the state says.
func MaintenanceWarnings(status skepapi.MaintenanceStatus) (warnings []string) {
	on := status.Maintenance != nil

	if on && len(status.Sites) == 0 {
		warnings = append(warnings, "the stack has no site at the gateway, so no visitor gets the page")
	}
	if on && len(status.Ports) > 0 {
		warnings = append(warnings, "published ports do not pass the gateway, and stay open: "+strings.Join(status.Ports, ", "))
	}
	if !on && len(status.Stopped) > 0 {
		warnings = append(warnings, "sites that are scaled to 0 cannot answer visitors: "+strings.Join(status.Stopped, ", "))
	}
	if len(status.Unconfirmed) > 0 {
		warnings = append(warnings, "the change has not yet reached the gateway of node "+strings.Join(status.Unconfirmed, ", ")+
			": see 'skep gateway status'")
	}

	return warnings
}
