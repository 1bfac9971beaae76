package volume

// ServerOf returns the kind of server that is recognised by an entry of a directory with the name dir, or "". If inParent is
// set, the server's files begin in the parent of that directory.
func ServerOf(dir, entry string) (kind string, inParent bool) {
	for _, file := range databaseFiles {
		if file.name == entry && (file.dir == "" || file.dir == dir) {
			return file.kind, file.dir != ""
		}
	}

	return "", false
}
