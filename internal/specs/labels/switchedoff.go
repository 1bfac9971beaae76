package labels

// SwitchedOff returns a warning for each protection that a service loses when its labels change from old to next.
func SwitchedOff(old, next map[string]string) (warnings []string) {
	for _, l := range []struct{ name, effect string }{
		{Backup, "its backups are switched off"},
		{HTTPLogin, "its login is switched off, and the gateway admits every client"},
	} {
		if old[l.name] != "" && next[l.name] == "" {
			warnings = append(warnings, l.effect+", because the label "+l.name+" is removed")
		}
	}
	return warnings
}
