package dbpassword

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// RedisVariable has the password of Redis, for the server and for redis-cli.
const RedisVariable = "REDISCLI_AUTH"

// RedisScript starts Redis with the password on its standard input. Its arguments are the server's. It is part of the
// spec, since Redis would accept every client on a node that did not add it.
const RedisScript = `# Keeps the password out of all arguments. More options can follow the name of the server below.
password=$(printf %s "$REDISCLI_AUTH" | sed 's/[\\"]/\\&/g')
: "${password:?REDISCLI_AUTH is empty}"
exec docker-entrypoint.sh redis-server - --appendonly yes "$@" <<END
requirepass "$password"
END
`

// IsRedis reports whether a container is a Redis from `skep stack add`. c may be nil.
func IsRedis(c *swarm.ContainerSpec) bool {
	return c != nil && slices.Contains(WithoutArgument(c).Args, RedisScript)
}

// WithoutArgument returns a copy of a container with RedisScript, if it has the command of release 1.3, in which the
// password is an argument. Otherwise it returns c, which may be nil.
func WithoutArgument(c *swarm.ContainerSpec) *swarm.ContainerSpec {
	if c == nil || len(c.Command) > 0 {
		return c
	}

	password, found := Lookup(c.Env, RedisVariable)
	former := []string{"redis-server", "--appendonly", "yes", "--requirepass", password}
	if !found || len(c.Args) < len(former) || !slices.Equal(c.Args[:len(former)], former) {
		return c
	}

	isData := func(m mount.Mount) bool { return strings.HasSuffix(m.Source, "_redis-data") }
	if !slices.ContainsFunc(c.Mounts, isData) {
		return c
	}

	// Further options keep their positions, by which the values in them are masked.
	out := *c
	out.Args = slices.Concat([]string{"sh", "-e", "-c", RedisScript, "redis-server"}, c.Args[len(former):])

	return &out
}
