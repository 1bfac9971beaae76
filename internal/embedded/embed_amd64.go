package embedded

import "embed"

var (
	//go:embed all:amd64/runtime
	programs embed.FS
	//go:embed all:amd64/whoami
	whoami embed.FS
	//go:embed all:amd64/servers
	servers embed.FS
	//go:embed all:amd64/restic
	restic embed.FS
)
