package plugin

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"io"
	"path"
	"strings"

	api "github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/image"
)

// splitArchive reads a tar with config.json and the directory rootfs, which may be compressed. It writes the contents of
// that directory to rootfs as a tar, and returns the valid configuration.
func splitArchive(archive io.Reader, rootfs io.Writer) (config *api.Config, err error) {
	plain, err := image.Decompress(archive)
	if err != nil {
		return nil, errs.Invalidf("the plugin's archive: %v", err)
	}
	defer plain.Close()
	in, out, files := tar.NewReader(plain), tar.NewWriter(rootfs), 0
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, errs.Invalidf("the plugin's archive: %v", err)
		}
		if path.Join("/", h.Name) == "/config.json" {
			config, err = readConfig(in)
		} else if name, inside := inRootfs(h.Name); inside {
			files++
			err = copyEntry(out, in, h, name)
		}
		if err != nil {
			return nil, err
		}
	}
	switch {
	case config == nil:
		return nil, errs.Invalidf("the plugin's archive has no config.json")
	case files == 0:
		return nil, errs.Invalidf("the plugin's archive has no files in rootfs")
	}
	return config, out.Close()
}

func inRootfs(name string) (rest string, inside bool) {
	return strings.CutPrefix(path.Join("/", name), "/rootfs/")
}

func readConfig(r io.Reader) (*api.Config, error) {
	var c api.Config
	if err := json.NewDecoder(io.LimitReader(r, image.MaxPluginConfig)).Decode(&c); err != nil {
		return nil, errs.Invalidf("config.json is invalid, or has more than %d bytes: %v", image.MaxPluginConfig, err)
	}
	return &c, validate(&c)
}

// copyEntry copies the current entry of an archive under another name.
func copyEntry(out *tar.Writer, in io.Reader, h *tar.Header, name string) error {
	h.Name, h.Format = name, tar.FormatPAX
	switch h.Typeflag {
	case tar.TypeDir:
		h.Name += "/"
	case tar.TypeGNUSparse: // the reader fills the holes
		h.Typeflag = tar.TypeReg
	case tar.TypeLink:
		target, inside := inRootfs(h.Linkname)
		if !inside {
			return errs.Invalidf("the hard link %s leads out of rootfs", name)
		}
		h.Linkname = target
	}
	if err := out.WriteHeader(h); err != nil {
		return err
	}
	_, err := io.Copy(out, in)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errs.Invalidf("the plugin's archive ends within %s", name)
	}
	return err
}
