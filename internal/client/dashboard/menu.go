package dashboard

import "context"

// section is an entry of the menu.
type section struct {
	Name, Title string
	Key         string // the keyboard shortcut is g followed by this key
	First       string // heading before the entry
	Needs       string // one of the words of abilities.Missing, or empty
}

var menu = []section{
	{Name: "services", Title: "Services", Key: "s"},
	{Name: "stacks", Title: "Stacks", Key: "k"},
	{Name: "nodes", Title: "Nodes", Key: "n"},
	{Name: "tasks", Title: "Tasks", Key: "t"},
	{Name: "events", Title: "Events", Key: "e"},
	{Name: "alerts", Title: "Alerts", Key: "a"},
	{Name: "hostnames", Title: "Host names", Key: "h", First: "Gateway"},
	{Name: "requests", Title: "Requests", Key: "q"},
	{Name: "networks", Title: "Networks", Key: "w", First: "Resources"},
	{Name: "volumes", Title: "Volumes", Key: "v"},
	{Name: "backups", Title: "Backups", Key: "b"},
	{Name: "secrets", Title: "Secrets", Key: "r"},
	{Name: "configs", Title: "Configs", Key: "f"},
	{Name: "containers", Title: "Containers", Key: "c"},
	{Name: "images", Title: "Images", Key: "i"},
	{Name: "access", Title: "Access", Key: "x", First: "Administration", Needs: "administer"},
	{Name: "audit", Title: "Audit log", Key: "l", Needs: "administer"},
}

// lists are the sections whose objects have no pages of their own.
var lists = map[string]struct {
	table
	read func(context.Context, *visit) ([]tableRow, error)
}{
	"networks": {table{Title: "Networks", Columns: []string{"Driver", "Scope", "Subnet", "Services"}, Empty: "No networks."}, readNetworks},
	"secrets": {table{
		Title: "Secrets", About: "Their content is never shown.", Columns: []string{"Services"}, Empty: "No secrets.",
		Add: link{"Add a secret", Path + "secrets/add"}, Actions: true,
	}, readSecrets},
	"configs": {table{
		Title: "Configs", About: "Their content is not shown.", Columns: []string{"Services"}, Empty: "No configs.",
		Add: link{"Add a config", Path + "configs/add"}, Actions: true,
	}, readConfigs},
	"containers": {table{
		Title: "Containers", About: "(those of this manager, and of tasks on other nodes)",
		Columns: []string{"Node", "State", "Image"}, Empty: "No containers.", Actions: true,
	}, readContainers},
	"images": {table{
		Title: "Images", About: "(those of this manager, and of tasks on other nodes)", Columns: []string{"Nodes", "ID", "Size"}, Empty: "No images.",
	}, readImages},
}
