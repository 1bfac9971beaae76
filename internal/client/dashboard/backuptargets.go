package dashboard

import (
	"context"
	"net/url"
	"slices"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

const pathTargets = "/skep/backup-targets"

var targetForm = form{
	Title: "Add a backup target", Action: "backups/targets/add",
	Inputs: []input{
		{Name: "name", Label: "Name", Example: "offsite", Required: true},
		{Name: "url", Label: "URL", Required: true,
			Hint: "s3:https://HOST/BUCKET, sftp:USER@HOST:/PATH, or the path of a share that is mounted on all nodes."},
		{Name: "passphrase", Label: "Passphrase", Kind: kindPassword, Required: true, Half: true, Hint: "It encrypts the backups."},
		{Name: "again", Label: "Passphrase again", Kind: kindPassword, Required: true, Half: true},
		{Name: "access-key", Label: "S3: access key ID", Half: true},
		{Name: "secret-key", Label: "S3: secret access key", Kind: kindPassword, Half: true},
		{Name: "ssh-key", Label: "SFTP: private key without a passphrase", Kind: kindUpload},
	},
	Advanced: []input{
		{Name: "region", Label: "S3: region"},
		{Name: "ca", Label: "S3: certificate of a private CA", Kind: kindUpload},
		{Name: "host-key", Label: "SFTP: public key of the server", Example: "trust on first use"},
	},
}

func addTarget(ctx context.Context, v *visit) (*change, error) {
	var all []skepapi.TargetStatus
	if err := v.get(ctx, pathTargets, nil, &all); err != nil {
		return nil, err
	}
	req := skepapi.TargetRequest{Name: v.text("name"), Passphrase: v.content("passphrase"), TargetAccess: cluster.TargetAccess{
		URL: v.text("url"), AccessKey: v.text("access-key"), SecretKey: v.text("secret-key"), Region: v.text("region"),
		CACert: v.text("ca"), SSHKey: v.text("ssh-key"), HostKey: v.text("host-key"),
	}}
	if req.Passphrase != v.content("again") {
		return nil, errs.Invalidf("the two passphrases differ")
	}
	c := &change{
		Title: "Add the backup target " + req.Name, Button: "Add", Said: req.Name + " was added", URL: Path + "backups",
		Warning: "Keep the passphrase and the credentials outside of the swarm: nothing can be restored without them.",
		Notes:   []string{"The swarm's state and the images that are in no registry are backed up there."},
		Commands: equivalentCommand(slices.Concat([]string{"backup", "target", "add"}, option("--access-key", req.AccessKey),
			fileOption("--secret-key-file", req.SecretKey), option("--region", req.Region), fileOption("--ca-cert", req.CACert),
			fileOption("--ssh-key", req.SSHKey), option("--host-key", req.HostKey), []string{req.Name, req.URL})...),
	}
	if at := slices.IndexFunc(all, func(t skepapi.TargetStatus) bool { return t.Name == req.Name }); at >= 0 {
		c.Warning, c.Button = "A target with this name exists, at "+all[at].URL+". This changes it. "+c.Warning, "Change"
	}
	c.dryRun = swarmDryRun(skepapi.DryRun{Target: &req})
	c.apply = func(ctx context.Context) ([]string, error) {
		var added skepapi.TargetStatus
		err := v.call(ctx, "POST", pathTargets, nil, req, &added)
		if added.HostKey != "" && req.HostKey == "" {
			c.results = append(c.results, labelled{"From now on, only this key of the server is accepted:", added.HostKey})
		}
		if added.Owner != "" {
			c.results = append(c.results, labelled{
				"It belongs to " + added.Owner + ", so this swarm makes no backups there. To take it over:", advice.TakeOverCommand(req.Name),
			})
		}
		return nil, err
	}
	return c, nil
}

func removeTarget(_ context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	return &change{
		Title: "Remove the backup target " + name, Button: "Remove", Danger: true, Said: name + " was removed",
		Warning:  "No more backups are made there. The existing ones stay, but to restore one you must add the target again, with its passphrase.",
		Commands: equivalentCommand("backup", "target", "rm", name), apply: v.request("DELETE", pathTargets+"/"+url.PathEscape(name), nil),
	}, nil
}
