package dashboard

import (
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/telemetry/health"
)

// explanation is a message of the managers, with its advice for the command line set apart.
type explanation struct{ Text, Commands string }

var (
	mentionOfCommand = regexp.MustCompile("(?:['`]|: )skep [a-z]")
	startOfAdvice    = regexp.MustCompile(`(?s)^.*(\. |\n|[;:] see )`) // the last one
	endOfAdvice      = regexp.MustCompile(`\n|; |$`)                   // a reason on one line has semicolons for its line breaks
)

// explain moves the sentences of a message that name a skep command to Commands, one a line. The first sentence always
// stays in Text.
func explain(message string) (e explanation) {
	e.Text = withoutRuleNumbers(errorPrefixes.ReplaceAllString(message, ""))
	for from := 0; ; {
		at := mentionOfCommand.FindStringIndex(e.Text[from:])
		if at == nil {
			return explanation{strings.ReplaceAll(strings.TrimSpace(e.Text), ".; ", "; "), strings.TrimSpace(e.Commands)}
		}
		before, after := e.Text[:from+at[0]], e.Text[from+at[1]:]
		end := from + at[1] + endOfAdvice.FindStringIndex(after)[0]
		from = end
		if m := startOfAdvice.FindStringSubmatchIndex(before); m != nil {
			if from = m[2]; before[from] == '.' { // m[2] is the start of the separator; a period stays in the text
				from++
			}
			e.Text, e.Commands = e.Text[:from]+e.Text[end:], e.Commands+"\n"+strings.TrimLeft(e.Text[from:end], ";: \n")
		}
	}
}

// Remedy returns the page that helps with a problem. It is zero if the remedy is on a host, or needs the command line.
func (p problemRow) Remedy() link {
	service := Path + "services/" + p.ServiceID
	switch health.Kind(p.Condition) {
	case health.Commit, health.Deploy, health.DeployRisk, health.DeploySlow, health.Repository:
		return link{"See the revisions", stackURL(p.Stack) + "/releases"}
	case health.Replicas, health.Site, health.Update, health.Hook, health.Schedule:
		return link{"See the logs", service + "/logs"}
	case health.TaskHangs, health.TaskMemory, health.Follow, health.Scale:
		return link{"Open the service", service}
	case health.Database:
		if p.Stack != "" {
			return link{"Keep the data", service + "/keep"}
		}
	case health.Routes, health.Gateway, health.Certificate, health.CertificateExpired:
		return link{"See the host names", Path + "hostnames"}
	case health.Backup, health.SwarmBackup:
		return link{"See the backups", Path + "backups"}
	case health.NodeDown:
		return link{"Open the node", Path + "nodes/" + p.NodeID}
	case health.LostWrites:
		return link{"See the volumes", Path + "volumes"}
	case health.Receiver:
		return link{"See the receivers", Path + "alerts"}
	}
	return link{}
}

// Hint returns the advice for a problem. If it has a Remedy, the commands are set apart.
func (p problemRow) Hint() explanation {
	if p.Remedy() == (link{}) {
		return explanation{Text: p.Advice}
	}
	return explain("\n" + p.Advice) // the line break lets explain set the first sentence apart too
}
