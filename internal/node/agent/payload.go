package agent

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/template"
)

// payloadDir returns the directory with the files of a task's secrets and configs.
func (a *Agent) payloadDir(task string) string { return filepath.Join(a.cfg.RunDir, "payloads", task) }

// payload is a secret or config that is mounted as a file in a task's container.
type payload struct {
	target   string
	secret   string // the name of its file, if it is a secret
	uid, gid string
	mode     os.FileMode
	data     []byte
}

// payloads writes a task's secrets and configs, and returns their mounts. env is the file with the secrets
// that are passed as environment variables, or "" if there are none.
func (a *Agent) payloads(ctx context.Context, t *nodeapi.WantedTask) (mounts []mount.Mount, env string, err error) {
	provided, err := a.fetchProvided(ctx, t)
	if err != nil {
		return nil, "", err
	}
	files, err := a.payloadsOf(t, provided)
	if err != nil || len(files) == 0 {
		return nil, "", err
	}
	vars, err := variables(t.SecretEnv, files)
	if err != nil {
		return nil, "", err
	}
	if err := a.chargePayloads(t, files, vars); err != nil {
		return nil, "", err
	}
	dir := a.payloadDir(t.ID)
	if err := os.RemoveAll(dir); err != nil { // left by an interrupted attempt
		return nil, "", err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, "", err
	}
	for i, f := range files {
		file := filepath.Join(dir, strconv.Itoa(i))
		if err := f.write(file, a.cfg.Chown); err != nil {
			return nil, "", fmt.Errorf("%s: %w", f.target, err)
		}
		mounts = append(mounts, mount.Mount{Type: mount.TypeBind, Source: file, Target: f.target, ReadOnly: true})
	}
	if len(vars) > 0 {
		env = filepath.Join(dir, "env")
		if err := os.WriteFile(env, vars, 0o600); err != nil {
			return nil, "", err
		}
	}
	return mounts, env, os.WriteFile(filepath.Join(dir, payloadsComplete), nil, 0o600)
}

// payloadsComplete is the last file that is written to the directory of a task's payloads.
const payloadsComplete = "complete"

// restorePayloads writes the files of a prepared task again if a reboot has cleared them.
func (a *Agent) restorePayloads(ctx context.Context, t *nodeapi.WantedTask) error {
	_, err := os.Stat(filepath.Join(a.payloadDir(t.ID), payloadsComplete))
	if os.IsNotExist(err) {
		_, _, err = a.payloads(ctx, t)
	}
	return err
}

// maxVariable is Linux's limit for one environment variable, including its name and the final NUL.
const maxVariable = 128 << 10

// variables returns the engine's environment file for the secrets that are passed as variables. Trailing
// newlines are removed, as in a shell's command substitution.
func variables(wanted []labels.SecretVar, files []payload) (all []byte, err error) {
	for _, v := range wanted {
		i := slices.IndexFunc(files, func(f payload) bool { return f.secret == v.Target })
		if i < 0 {
			return nil, errs.Invalidf("the variable %s refers to the secret %s, which the task does not have", v.Name, v.Target)
		}
		value := bytes.TrimRight(files[i].data, "\r\n")
		if bytes.IndexByte(value, 0) >= 0 {
			return nil, errs.Invalidf("the secret %s holds a zero byte, which no variable can (%s)", v.Target, labels.SecretEnv)
		}
		if len(v.Name)+len(value)+2 > maxVariable { // 2: the "=" and the final NUL
			return nil, errs.Invalidf("the secret %s is longer than a variable can be, %d bytes (%s)", v.Target, maxVariable, labels.SecretEnv)
		}
		all = append(append(append(all, v.Name+"="...), value...), 0)
	}
	return all, nil
}

func (f payload) write(file string, chown func(string, int, int) error) error {
	uid, err := ownerID(f.uid)
	if err != nil {
		return err
	}
	gid, err := ownerID(f.gid)
	if err != nil {
		return err
	}
	if err := os.WriteFile(file, f.data, 0o600); err != nil {
		return err
	}
	if err := chown(file, uid, gid); err != nil {
		return err
	}
	return os.Chmod(file, f.mode.Perm())
}

func ownerID(s string) (int, error) {
	if s == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(s, 10, 31)
	if err != nil {
		return 0, errs.Invalidf("owner %q is not a number", s)
	}
	return int(n), nil
}

// providedKey is the cache key of a plugin's secret. The tasks of a service share the value until an update
// changes their spec, as a forced update does too.
type providedKey struct {
	secret, service string
	spec            [sha256.Size]byte
}

// fetchProvided returns the values of the task's secrets that plugins provide, by secret ID. A value is not
// cached if the plugin forbids its reuse.
func (a *Agent) fetchProvided(ctx context.Context, t *nodeapi.WantedTask) (map[string][]byte, error) {
	provided := map[string][]byte{}
	for _, ref := range t.Spec.ContainerSpec.Secrets {
		a.mu.Lock()
		s := a.secrets[ref.SecretID]
		a.mu.Unlock()
		if s == nil || s.Spec.Driver == nil {
			continue
		}
		spec, err := json.Marshal(t.Spec)
		if err != nil {
			return nil, fmt.Errorf("secret %s: %w", ref.SecretName, err)
		}
		key := providedKey{ref.SecretID, t.ServiceID, sha256.Sum256(spec)}
		a.mu.Lock()
		value := a.provided[key]
		a.mu.Unlock()
		if value == nil {
			if a.cfg.Provided == nil {
				return nil, errs.Unavailablef("secret %s: no manager is available to provide it", ref.SecretName)
			}
			answer, err := a.cfg.Provided(ctx, t.ID, ref.SecretID)
			if err != nil {
				return nil, fmt.Errorf("secret %s: %w", ref.SecretName, err)
			}
			if value = answer.Data; !answer.Once {
				a.mu.Lock()
				maps.DeleteFunc(a.provided, func(p providedKey, _ []byte) bool { // values of earlier updates
					return p.secret == key.secret && p.service == key.service
				})
				a.provided[key] = value
				a.mu.Unlock()
			}
		}
		provided[ref.SecretID] = value
	}
	return provided, nil
}

// payloadsOf returns the secrets and configs that the task refers to. provided has the values from plugins. A
// missing secret is a temporary error, because it may still arrive.
func (a *Agent) payloadsOf(t *nodeapi.WantedTask, provided map[string][]byte) ([]payload, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	expand := func(driver *swarm.Driver, data []byte) ([]byte, error) {
		if driver == nil {
			return data, nil
		}
		return a.expandPayload(t, provided, data)
	}
	var all []payload
	for _, ref := range t.Spec.ContainerSpec.Secrets {
		s := a.secrets[ref.SecretID]
		if s == nil {
			return nil, errs.Unavailablef("secret %s has not reached this node yet", ref.SecretName)
		}
		if ref.File == nil {
			return nil, errs.Invalidf("secret %s: target file is missing", ref.SecretName)
		}
		data, err := expand(s.Spec.Templating, dataOf(s, provided))
		if err != nil {
			return nil, errs.Invalidf("failed to expand templated secret %s: %s", ref.SecretName, err)
		}
		f := payloadFile(swarm.ConfigReferenceFileTarget(*ref.File), "/run/secrets", data)
		f.secret = ref.File.Name
		all = append(all, f)
	}
	for _, ref := range t.Spec.ContainerSpec.Configs {
		c := a.configs[ref.ConfigID]
		if c == nil {
			return nil, errs.Unavailablef("config %s has not reached this node yet", ref.ConfigName)
		}
		if ref.File == nil {
			return nil, errs.NotImplementedf("config %s: only configs that are files are supported", ref.ConfigName)
		}
		data, err := expand(c.Spec.Templating, c.Spec.Data)
		if err != nil {
			return nil, errs.Invalidf("failed to expand templated config %s: %s", ref.ConfigName, err)
		}
		all = append(all, payloadFile(*ref.File, "/", data))
	}
	return all, nil
}

// expandPayload expands a templated secret or config. The template can refer to the task's variables and to
// its other secrets and configs, which are inserted unexpanded. a.mu must be held.
func (a *Agent) expandPayload(t *nodeapi.WantedTask, provided map[string][]byte, data []byte) ([]byte, error) {
	node := a.cfg.Describe()
	f, cs := templateDataOf(t, &node), t.Spec.ContainerSpec
	text, err := template.ForPayload(string(data), template.Sources{
		Secret: func(target string) (string, error) {
			for _, ref := range cs.Secrets {
				if s := a.secrets[ref.SecretID]; s != nil && ref.File != nil && ref.File.Name == target {
					return string(dataOf(s, provided)), nil
				}
			}
			return "", errs.NotFoundf("secret target %s not found", target)
		},
		Config: func(target string) (string, error) {
			for _, ref := range cs.Configs {
				if c := a.configs[ref.ConfigID]; c != nil && ref.File != nil && ref.File.Name == target {
					return string(c.Spec.Data), nil
				}
			}
			return "", errs.NotFoundf("config target %s not found", target)
		},
		Env: func(name string) (string, error) {
			for _, e := range cs.Env {
				if value, ok := strings.CutPrefix(e, name+"="); ok {
					return f.expand(value)
				}
			}
			return "", nil
		},
	})
	if err != nil {
		return nil, err
	}
	out, err := text.Expand(&f.task)
	return []byte(out), err
}

// dataOf returns a secret's value, from its plugin or its spec.
func dataOf(s *cluster.Secret, provided map[string][]byte) []byte {
	if s.Spec.Driver != nil {
		return provided[s.ID]
	}
	return s.Spec.Data
}

// payloadFile returns the payload for a file target. A relative name is below dir.
func payloadFile(f swarm.ConfigReferenceFileTarget, dir string, data []byte) payload {
	target := f.Name
	if !path.IsAbs(target) {
		target = path.Join(dir, target)
	}
	return payload{target: target, uid: f.UID, gid: f.GID, mode: f.Mode, data: data}
}
