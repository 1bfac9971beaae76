package control

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/test/surface"
)

// TestLabelsOfReleasesAreAccepted creates services, secrets and configs with each label of the last
// release, and a value that was valid there.
func TestLabelsOfReleasesAreAccepted(t *testing.T) {
	for _, line := range surface.Promised(t, "label") {
		s := newSwarm(t)
		a := s.apis["m1"]
		node := *s.store.View().Node("m1")
		node.Description = &swarm.NodeDescription{Hostname: "manager1", Engine: swarm.EngineDescription{Labels: map[string]string{labels.Allow: "privileged,devices,host"}}}
		s.propose(t, store.Nodes.Update(&node), store.Networks.Create(&cluster.Network{
			ID: "app", Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: "app"}}, Subnet: netip.MustParsePrefix("10.0.1.0/24"),
		}))
		noun, label, _ := strings.Cut(line, " ")
		name, value, _ := strings.Cut(label, "=")
		labels := map[string]string{name: value}
		spec := published(webSpec("x"), swarm.PortConfig{TargetPort: 80, PublishedPort: 8080, Protocol: network.TCP})
		spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "app"}}
		db, err := a.Secrets.Create(t.Context(), swarm.SecretSpec{Annotations: swarm.Annotations{Name: "db"}, Data: []byte("x")})
		if err != nil {
			t.Fatal(err)
		}
		spec.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: db, SecretName: "db", File: &swarm.SecretReferenceFileTarget{Name: "db", UID: "0", GID: "0", Mode: 0o444}}}
		switch noun {
		case "service":
			addWhatLabelNeeds(&spec, name)
			spec.Labels[name] = value
			if name == "skep.http.login" { // the changelog says that no published port may bypass it
				spec.EndpointSpec = nil
			}
			_, err = a.Services.Create(t.Context(), spec, ServiceOptions{})
		case "task":
			spec.TaskTemplate.ContainerSpec.Labels = labels
			_, err = a.Services.Create(t.Context(), spec, ServiceOptions{})
		case "secret":
			_, err = a.Secrets.Create(t.Context(), swarm.SecretSpec{Annotations: swarm.Annotations{Name: "x", Labels: labels}, Data: certificateWithKey(t)})
		case "config":
			_, err = a.Configs.Create(t.Context(), swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "x", Labels: labels}, Data: []byte("x")})
		}
		if err != nil {
			t.Errorf("the last release accepted %s on a %s, but it is now refused: %v", label, noun, err)
		}
	}
}

// addWhatLabelNeeds gives a service the other labels and fields without which the releases refused a label, too.
func addWhatLabelNeeds(spec *swarm.ServiceSpec, label string) {
	spec.Labels = map[string]string{}
	switch strings.Split(label, ".")[1] {
	case "backup":
		spec.Labels[labels.Backup] = "@daily"
		if label == labels.BackupLoadCommand {
			spec.Labels[labels.BackupCommand] = "pg_dump"
		}
		fallthrough
	case "keep-data", "link", "standby", "auto-recover":
		spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/data"}}
	case "follow":
		spec.Labels["skep.follow"] = "true"
	case "gateway":
		*spec = *editedSpec(asGateway(80))
	case "hook":
		spec.Labels["skep.hook.pre-update"] = "true"
	case "one-node":
		spec.Labels[cluster.LabelStack] = "shop"
	case "update":
		spec.Labels[cluster.LabelStack] = "shop"
		fallthrough
	case "http":
		spec.Labels["skep.http.host"] = "shop.example.com"
	case "scale":
		withLabels("skep.scale", "0..10", "skep.scale.requests", "1", "skep.http.host", "example.com")(spec)
		spec.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: 1e8, MemoryBytes: 1 << 26}}
	case "schedule", "job", "timezone":
		spec.Labels["skep.schedule"] = "@daily"
		spec.Mode, spec.EndpointSpec = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}, nil
	}
}

// certificateWithKey returns data that suits a secret with any of the labels.
func certificateWithKey(t *testing.T) []byte {
	t.Helper()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{DNSNames: []string{"example.com"}, NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...)
}
