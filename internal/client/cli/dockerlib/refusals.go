package dockerlib

import (
	"strings"

	"github.com/spf13/cobra"
)

// Refusal is a command of docker, a flag, or a value of a flag that the daemon refuses.
type Refusal struct {
	Name string // without "docker", such as "service create --credential-spec"
	Why  string
}

// Refused returns everything in docker's command line that the daemon refuses. The tests in test/transcripts
// compare the list with the daemon.
func Refused() []Refusal {
	const windows = "Windows only"
	return []Refusal{
		{"build --network NAME", "`default`, `host` and `none` work. Other networks need `DOCKER_BUILDKIT=0 docker build`, and `container:NAME` does not work"},
		{"build --security-opt", "Not built yet"},
		{"build --squash", "Not built yet"},
		{"checkpoint", "Not built yet"},
		{"run --gpus options=OPTIONS", "Not built yet"},
		{"run --isolation hyperv", windows},
		{"run --log-driver awslogs", "Needs the AWS SDK"},
		{"run --log-driver etwlogs", windows},
		{"run --log-driver gcplogs", "Needs the libraries of Google Cloud"},
		{"run --log-driver splunk", "Use a driver that Splunk can receive, such as syslog"},
		{"run --storage-opt", "containerd's overlayfs snapshotter has no options"},
		{"service create --credential-spec", windows},
		{"service create --isolation hyperv", windows},
		{"service create --mount type=npipe", windows},
		{"service update --credential-spec", windows},
		{"service update --isolation hyperv", windows},
		{"volume create --opt size=SIZE", "The local driver has no quotas"},
	}
}

// markRefused marks commands and flags in the help that the daemon refuses with any value.
func markRefused(root *cobra.Command) {
	const mark = " (not built yet)"
	for _, r := range Refused() {
		path, flag, isFlag := strings.Cut(r.Name, " --")
		if strings.Contains(flag, " ") {
			continue // a value of the flag
		}
		words := strings.Fields(path)
		if Child(root, words[0]) == nil {
			continue // not created for these arguments
		}
		cmd, rest, err := root.Find(words)
		if err != nil || len(rest) > 0 {
			continue // a command that skep omits
		}
		if !isFlag {
			cmd.Short += mark
		} else if f := cmd.Flags().Lookup(flag); f != nil {
			f.Usage += mark
		}
	}
}
