package dashboard

import (
	"context"
	"slices"
)

// section is an entry of the menu.
type section struct {
	Name, Title string
	Key         string // the keyboard shortcut is g followed by this key
	Needs       string // one of the words of abilities.Missing, or empty
}

// menu has the entries that are always shown, and engineMenu those behind the entry Engine.
var (
	menu = []section{
		{Name: "stacks", Title: "Stacks", Key: "k"},
		{Name: "nodes", Title: "Nodes", Key: "n"},
		{Name: "hostnames", Title: "Host names", Key: "h"},
		{Name: "backups", Title: "Backups", Key: "b"},
		{Name: "alerts", Title: "Alerts", Key: "a"},
		{Name: "access", Title: "Access", Key: "x", Needs: "administer"},
	}
	engineMenu = []section{
		{Name: "services", Title: "Services", Key: "s"},
		{Name: "tasks", Title: "Tasks", Key: "t"},
		{Name: "containers", Title: "Containers", Key: "c"},
		{Name: "images", Title: "Images", Key: "i"},
		{Name: "volumes", Title: "Volumes", Key: "v"},
		{Name: "networks", Title: "Networks", Key: "w"},
		{Name: "secrets", Title: "Secrets", Key: "r"},
		{Name: "configs", Title: "Configs", Key: "f"},
		{Name: "events", Title: "Events", Key: "e"},
		{Name: "audit", Title: "Audit log", Key: "l", Needs: "administer"},
	}
)

// InEngine reports whether the page belongs to an entry of engineMenu.
func (v *view) InEngine() bool {
	return slices.ContainsFunc(engineMenu, func(s section) bool { return s.Name == v.Section })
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
