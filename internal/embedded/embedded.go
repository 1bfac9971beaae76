// Package embedded holds the programs and images that ship inside skep: runc, the shim, its
// logger, containers' init, restic, and the images skep/whoami, skep/registry and skep/gateway. There
// is a directory for each architecture, which scripts/build-runtime.sh, build-restic.sh, build-whoami.sh
// and build-servers.sh fill, and a program embeds only the one of the architecture that it is compiled
// for. The package never unpacks them.
package embedded

import (
	"embed"
	"errors"
	"io"
	"io/fs"
	"runtime"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
)

// Runtime returns what containers are run with: runc.gz, shim.gz, logger.gz, init.gz and
// init.version. It is empty in a program that was built without them.
func Runtime() fs.FS { return directory(programs, "runtime") }

// Restic returns restic.xz, the program that stores backups, and restic.sum, its checksum and size as at
// the end of a gzip file. It is empty in a program that was built without them.
func Restic() fs.FS { return directory(restic, "restic") }

// Whoami returns whoami.tar.gz, the image skep/whoami, and its version, or nothing.
func Whoami() fs.FS { return directory(whoami, "whoami") }

// Images that Image returns.
const (
	Registry = "registry"
	Gateway  = "gateway"
)

// Image returns an image as an archive for `docker load`, and the digest of its only layer. The images share that
// layer, so an archive consists of two xz streams: the layer, and the rest.
func Image(name string) (archive io.Reader, layer string, err error) {
	files := directory(servers, "servers")
	first, err1 := files.Open("layer.xz")
	rest, err2 := files.Open(name + ".xz")
	digest, err3 := fs.ReadFile(files, "digest")
	if errors.Join(err1, err2, err3) != nil {
		return nil, "", errs.NotImplementedf("this build of skep has no %s inside: use a released skep, or build it with `make build` in a clone", name)
	}
	return io.MultiReader(first, rest), strings.TrimSpace(string(digest)), nil
}

// directory returns one directory of this architecture. Each has an embed.FS of its own, so that
// the linker leaves out of a program what it does not use.
func directory(files embed.FS, name string) fs.FS {
	dir, err := fs.Sub(files, runtime.GOARCH+"/"+name)
	if err != nil {
		panic(err) // the name is no valid path
	}
	return dir
}
