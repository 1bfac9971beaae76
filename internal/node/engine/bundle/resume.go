package bundle

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/runtime/stdio"
	"github.com/skep-dev/skep/internal/statustext"
)

// The files of a bundle from which the next daemon continues a start, if this one crashes before it has
// recorded the start.
const (
	// shimFile has the name of the shim that creates the process.
	shimFile = "shim"
	// StartedFile has the container's record as it is once the process runs.
	StartedFile = "started.json"
)

// Exists reports whether a container has a bundle. If its record says that it does not run, the
// last daemon began to start it.
func (b *Builder) Exists(id string) bool {
	_, err := os.Stat(b.Dir(id))
	return err == nil
}

// SaveShim notes which shim is going to create a container's process.
func SaveShim(rec record.Record, name string) error {
	return os.WriteFile(filepath.Join(rec.RunDir, shimFile), []byte(name), 0o600)
}

// Shim returns the name that SaveShim noted, or "".
func (b *Builder) Shim(id string) string {
	name, err := os.ReadFile(filepath.Join(b.Dir(id), shimFile))
	if err != nil {
		return ""
	}
	return string(name)
}

// SaveStarted notes the record of a container whose process is about to run.
func SaveStarted(rec record.Record) error {
	data, err := json.Marshal(rec)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(rec.RunDir, StartedFile), data, 0o600)
}

// Started returns the record that SaveStarted noted.
func (b *Builder) Started(id string) (rec record.Record, err error) {
	data, err := os.ReadFile(filepath.Join(b.Dir(id), StartedFile))
	if err != nil {
		return rec, err
	}
	if err := json.Unmarshal(data, &rec); err != nil {
		return rec, err
	}
	if rec.ID != id {
		return rec, fmt.Errorf("%s is the record of another container", StartedFile)
	}
	return rec, nil
}

// Exit returns how a container exited whose shim is gone: from the file that the shim left, or
// else as if it was killed now, with the reason.
func (b *Builder) Exit(rec record.Record) stdio.Exit {
	// 137 is 128 + SIGKILL.
	killed := stdio.Exit{Code: 137, At: time.Now().UTC(), Reason: "killed because its shim, the parent process, has died"}
	if !b.Exists(rec.ID) { // bundles do not survive a boot
		killed.Reason = statustext.HostWentDown
	}
	data, err := os.ReadFile(b.Output(rec).Exit)
	if err != nil {
		return killed
	}
	var exit stdio.Exit
	if err := json.Unmarshal(data, &exit); err != nil || exit.At.Before(rec.State.Started) { // damaged, or of an earlier run
		return killed
	}
	return exit
}
