package dashboard

import (
	"context"
	"net/url"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

var receiverForm = form{
	Title: "Add a receiver", Action: "alerts/receivers/add", About: "It gets one message when a problem begins, and one when it ends.",
	Inputs: []input{
		{Name: "name", Label: "Name", Example: "on-call", Required: true, Half: true},
		{Name: "type", Label: "Type", Options: []string{"webhook", "slack", "ntfy", "mail", "heartbeat"}, Half: true},
		{Name: "url", Label: "URL", Example: "https://HOST/PATH or smtp://USER:PASSWORD@HOST", Required: true,
			Hint: "It is stored like a secret, and not shown again."},
		{Name: "from", Label: "Sender of mail", Half: true},
		{Name: "to", Label: "Recipients of mail", Half: true},
	},
	Advanced: []input{
		{Name: "stacks", Label: "Only the alerts of these stacks", Example: "all"},
		{Name: "logs", Label: "Include the last log lines of a failed task, which may contain secrets", Kind: kindCheckbox},
		{Name: "ca", Label: "Certificate of a private CA", Kind: kindUpload},
	},
}

func addReceiver(ctx context.Context, v *visit) (*change, error) {
	var all []skepapi.ReceiverStatus
	if err := v.get(ctx, pathReceivers, nil, &all); err != nil {
		return nil, err
	}
	spec := cluster.ReceiverSpec{
		Name: v.text("name"), Type: cluster.ReceiverType(v.text("type")), URL: v.text("url"), From: v.text("from"),
		To: wordsOf(v.text("to")), Stacks: wordsOf(v.text("stacks")), Logs: v.text("logs") != "", CACert: v.text("ca"),
	}
	words := slices.Concat([]string{"alert", "receiver", "add"}, option("--type", string(spec.Type)), option("--from", spec.From),
		option("--to", spec.To...), option("--stack", spec.Stacks...), fileOption("--ca-cert", spec.CACert))
	if spec.Logs {
		words = append(words, "--logs")
	}
	c := &change{
		Title: "Add the receiver " + spec.Name, Button: "Add", Said: spec.Name + " was added", URL: Path + "alerts",
		Commands: equivalentCommand(append(words, spec.Name, "URL")...), Notes: []string{"It gets a test message now."},
	}
	if slices.ContainsFunc(all, func(r skepapi.ReceiverStatus) bool { return r.Name == spec.Name }) {
		c.Warning, c.Button = "A receiver with this name exists. This replaces its settings.", "Replace"
	}
	warnOfUnknownStacks(ctx, v.source, spec.Stacks, c)
	c.dryRun = swarmDryRun(skepapi.DryRun{Receiver: &spec})
	c.apply = func(ctx context.Context) ([]string, error) {
		var added skepapi.ReceiverStatus
		if err := v.call(ctx, "POST", pathReceivers, nil, spec, &added); err != nil {
			return nil, err
		}
		if added.Secret != "" {
			c.results = []labelled{{"Messages are signed with this secret, which is not shown again:", added.Secret}}
		}
		if err := sendTest(ctx, v.source, spec.Name); err != nil {
			return []string{"But " + message(err)}, nil
		}
		return []string{"The test message was sent."}, nil
	}
	return c, nil
}

// sendTest sends a test message to a receiver.
func sendTest(ctx context.Context, s *source, name string) error {
	var status skepapi.ReceiverStatus
	err := s.call(ctx, "POST", pathReceivers+"/"+url.PathEscape(name)+"/test", nil, nil, &status)
	if err == nil && status.Err != "" {
		err = errs.Conflictf("the test message to %s failed: %s", name, status.Err)
	}
	return err
}

func testReceiver(_ context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	return &change{
		Title: "Test " + name, Button: "Send", Commands: equivalentCommand("alert", "receiver", "test", name), Said: "Test message sent to " + name,
		Notes: []string{"The receiver gets a message that says that it is a test."},
		apply: func(ctx context.Context) ([]string, error) { return nil, sendTest(ctx, v.source, name) },
	}, nil
}

func removeReceiver(_ context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	return &change{
		Title: "Remove " + name, Button: "Remove", Danger: true, Commands: equivalentCommand("alert", "receiver", "rm", name), Said: name + " is removed",
		Notes: []string{"It gets no more messages. To add it again you need its URL, which the swarm does not show."},
		apply: func(ctx context.Context) ([]string, error) {
			return nil, v.call(ctx, "DELETE", pathReceivers+"/"+url.PathEscape(name), nil, nil, nil)
		},
	}, nil
}
