package health

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
)

// The kinds of conditions of services, which every manager has. About is the name of the service.
var (
	// Replicas means that a replica has no node, or that its tasks fail. The detail says which, and why.
	Replicas = Kind{"service-replicas", slog.LevelWarn, aboutService + "%[2]s; see 'skep service ps %[1]s'"}
	// Routes means that the gateway cannot serve a route of the service.
	Routes = Kind{"service-routes", slog.LevelWarn, aboutService + "%[2]s"}
	// UnsafeRoutes means that the gateway serves the service as 1.0.0 did, which a new gateway would not.
	UnsafeRoutes = Kind{"service-routes-unsafe", slog.LevelWarn, aboutService + "%[2]s"}
	// Certificate means that the last order for a host name of the service has failed. The detail is the name and the reason.
	Certificate = Kind{"service-certificate", slog.LevelWarn, aboutService + "no new certificate for %[2]s; see 'skep gateway status'"}
	// CertificateExpires is about the gateway's service. The detail names the secrets whose certificates end soon.
	CertificateExpires = Kind{"service-certificate-expires", slog.LevelWarn,
		aboutService + "%[2]s: add a secret with a new certificate, or remove the old secret"}
	// Update means that the last update was paused or rolled back after a failure.
	Update = Kind{"service-update", slog.LevelWarn, aboutService + "%[2]s; see 'skep service ps %[1]s'"}
	// Schedule means that the last scheduled run has failed, waits or was skipped. The detail says which, and why.
	Schedule = Kind{"service-schedule", slog.LevelWarn, aboutService + "%[2]s; see 'skep job history %[1]s'"}
	// Follow means that a registry does not answer for a followed image, or that the update to a new one has failed.
	Follow = Kind{"service-follow", slog.LevelWarn, aboutService + "%[2]s"}
	// Hook means that the command before or after the last update has failed.
	Hook = Kind{"service-hook", slog.LevelWarn, aboutService + "%[2]s; the next update or deploy tries again"}
	// Scale means that the running tasks cannot follow the load. The detail is the reason.
	Scale = Kind{"service-scale", slog.LevelWarn, aboutService + "it cannot scale with the load: %[2]s"}
	// Data means that a task runs without its data, or that its data cannot move.
	Data = Kind{"service-data", slog.LevelWarn, aboutService + "%[2]s"}
	// Backup means that the backups of the service fail, are overdue or are damaged.
	Backup = Kind{"service-backup", slog.LevelWarn, aboutService + "%[2]s; see 'skep backup ls %[1]s'"}
)

// The kinds of conditions of the swarm, which every manager has too.
var (
	// SwarmBackup is about a backup target. The detail is as for Backup.
	SwarmBackup = Kind{"swarm-backup", slog.LevelWarn, aboutTarget + "%[1]s: %[2]s; see 'skep backup ls --all'"}
	// TargetOwner is about a backup target that this swarm should write to. The detail describes its owner.
	TargetOwner = Kind{"target-owner", slog.LevelWarn, aboutTarget + "%[1]s is not backed up, nor is any service there: the target " +
		"belongs to %[2]s; to write to it from this swarm, run 'skep backup target add --take-over %[1]s', or to only read it, use --read-only"}
	// Drill is about the swarm. The detail is the command that ends the drill.
	Drill = Kind{"drill", slog.LevelWarn, "%[1]s is a drill: it makes no backups, runs no schedules, follows no images, sends no alerts " +
		"and orders no certificates; to make it the real swarm, run '%[2]s'"}
	// Receiver is about a receiver of alerts. Its error is for admins only.
	Receiver = Kind{"alert-receiver", slog.LevelWarn, aboutReceiver + "%[1]s: %[2]s; see 'skep alert receivers'"}
	// SwarmPlugin is about a managed plugin. The detail lists nodes.
	SwarmPlugin = Kind{"swarm-plugin", slog.LevelWarn, "plugin %[1]s does not work on %[2]s; see 'skep plugin ls --nodes'"}
	// Recovery is about a swarm that is being restored.
	Recovery = Kind{"recovery", slog.LevelWarn, "%[1]s is being restored: %[2]s; run 'skep backup restore --all' to continue"}
)

// ImageCopy is about an image that no registry has. The detail is why it is on one node only. Only the leader has it.
var ImageCopy = Kind{"image-copy", slog.LevelWarn, aboutImage + "%[1]s, so it is lost with that node: %[2]s"}

const aboutImage = "only one node has the image "

// aboutService begins the text of each of these kinds. ServiceOf relies on it.
const aboutService = "service %[1]s: "

const aboutTarget = "the swarm's state in the backup target "

const aboutReceiver = "alerts do not reach receiver "

// NamesOthers reports whether a warning of `info` is of a kind that may name the images or receivers of any stack.
func NamesOthers(warning string) bool {
	return slices.ContainsFunc([]string{aboutTarget, aboutImage, aboutReceiver}, func(about string) bool {
		return strings.HasPrefix(warning, "WARNING: "+about)
	})
}

// ServiceKinds returns the kinds of conditions of services.
func ServiceKinds() []Kind {
	return []Kind{Replicas, Update, Schedule, Follow, Hook, Scale, Routes, UnsafeRoutes, Certificate, CertificateExpires, Data, Backup}
}

// ServiceOf returns the service that a warning of `info` is about, and the rest of its text. For other warnings the
// name is empty.
func ServiceOf(warning string) (name, text string) {
	rest, found := strings.CutPrefix(warning, "WARNING: service ")
	if name, text, _ = strings.Cut(rest, ": "); !found || strings.Contains(name, " ") {
		return "", ""
	}
	return name, text
}

// DropServices removes the conditions of services and of the swarm when this host stops being a manager. It logs nothing, since they have
// not ended.
func (b *Board) DropServices() {
	b.change(func() []transition {
		maps.DeleteFunc(b.all, func(k key, _ Condition) bool {
			return slices.Contains(ServiceKinds(), k.kind) || slices.Contains([]Kind{SwarmBackup, TargetOwner, Drill, Recovery, Receiver, SwarmPlugin}, k.kind)
		})
		return nil
	})
}
