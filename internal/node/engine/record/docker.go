package record

import (
	"crypto/sha256"
	"encoding/json"
	"os"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// dockerFile is dockerd's description of a container, beside its log. Log collectors read the
// container's name, image and labels from it.
const dockerFile = "config.v2.json"

// dockerDriver is the storage driver in dockerFile. A dockerd on the same directory ignores containers
// with another driver than its own.
const dockerDriver = "skep"

// dockerConfig is the content of dockerFile: what does not change while a container runs.
type dockerConfig struct {
	ID, Name, Path string
	Args           []string
	Created        time.Time
	Config         *container.Config
	Image          string
	LogPath        string
	Driver         string
}

// writeDockerFile writes dockerFile if it has changed. Errors are ignored: the container works without it.
func (e *Entry) writeDockerFile() {
	rec := e.View()
	text, err := json.Marshal(dockerConfig{
		ID: rec.ID, Name: "/" + rec.Name, Path: rec.Path, Args: rec.Args, Created: rec.Created, Config: rec.Config,
		Image: rec.ImageID, LogPath: e.log, Driver: dockerDriver,
	})
	sum := sha256.Sum256(text)
	if err != nil || sum == e.dockerSum {
		return
	}
	if faultfs.WriteFile(e.docker+"~", text, 0o600) == nil && faultfs.Rename(e.docker+"~", e.docker) == nil {
		e.dockerSum = sum
	}
}

// OfDocker reports whether a container's directory belongs to a dockerd on the same data root.
func OfDocker(dir string) bool {
	text, err := os.ReadFile(dir + "/" + dockerFile)
	var d dockerConfig
	return err == nil && json.Unmarshal(text, &d) == nil && d.Driver != dockerDriver
}
