package labels

// SwitchedOff returns a warning for each protection that a service loses when its labels change from old to next.
func SwitchedOff(old, next map[string]string) (warnings []string) {
	switch before, after := Parse(old), Parse(next); {
	case after.NoBackup() && !before.NoBackup():
		warnings = append(warnings, "its backups are switched off by the label "+Backup+"=false")
	case before.Backup != "" && after.Backup == "":
		warnings = append(warnings, "its schedule of backups ends, because the label "+Backup+" is removed. Only kept volumes are backed up without it")
	}

	if old[HTTPLogin] != "" && next[HTTPLogin] == "" {
		warnings = append(warnings, "its login is switched off, and the gateway admits every client, because the label "+HTTPLogin+" is removed")
	}

	return warnings
}
