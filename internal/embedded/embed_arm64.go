package embedded

import "embed"

var (
	//go:embed all:arm64/runtime
	programs embed.FS
	//go:embed all:arm64/whoami
	whoami embed.FS
	//go:embed all:arm64/servers
	servers embed.FS
	//go:embed all:arm64/restic
	restic embed.FS
)
