package csi

// WithMountCheck replaces the check for mounts by f, for tests without the privilege to mount.
func (m *Mounts) WithMountCheck(f func(path string) (is, readOnly bool)) *Mounts {
	m.mounted = f
	return m
}
